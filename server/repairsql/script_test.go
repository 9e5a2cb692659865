package repairsql

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/internal/rowdiff"
	"github.com/qiao-tx/qiao/server/operator"
)

func TestMalformedValuesYieldNoSQL(t *testing.T) {
	one := rowdiff.ColumnValue{Type: rowdiff.Number, Text: "1"}
	for _, bad := range []rowdiff.ColumnValue{
		{}, {Type: "new", Text: "1"}, {Type: rowdiff.Number, Text: "1 OR 1"}, {Type: rowdiff.Float, Text: "1e999999999"},
		{Type: rowdiff.Bytes, Text: "0'"}, {Type: rowdiff.Number, Text: "2", Cut: true},
	} {
		for place := range 4 {
			values := []rowdiff.ColumnValue{one, one, one, one}
			values[place] = bad
			report := Report{XID: "a:1:7"}
			report.Dialect = "MySQL"
			report.Rows = []rowdiff.ChangedRow{{
				Table: "stock", Change: rowdiff.Updated, Key: []rowdiff.KeyColumn{{Name: "id", Value: values[0]}},
				Columns: []rowdiff.ChangedColumn{{Name: "n", Before: values[1], After: values[2], Found: values[3]}},
			}}
			require.Equal(t, operator.Repair{Dialect: "MySQL", Manual: []string{"a:1:7"}},
				Script([]Report{report}, operator.RepairOptions{Amounts: []string{"n"}}), "%v at %d", bad, place)
		}
	}
}

func TestAmountsAreSubtractedExactly(t *testing.T) {
	require.Equal(t, "0.2", difference("0.3", "1e-1"))
	require.Equal(t, "-1", difference("18446744073709551614", "18446744073709551615"))
}
