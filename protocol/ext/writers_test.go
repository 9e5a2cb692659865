package ext

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func FuzzParseWriters(f *testing.F) {
	for _, seed := range []string{"o7 0 h:1:5\nu8 1000 h:1:6\n", "\n", "x1 1 a\n", "o1 1", "c1 99999999999999999 a\n"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, text string) {
		if writers, ok := parseWriters(text); ok {
			again, ok := parseWriters(string(appendWriters(nil, writers)))
			require.True(t, ok)
			require.Equal(t, writers, again)
		}
	})
}

func TestChangedColumnsAreKnownOnlyIfTheyFit(t *testing.T) {
	stock := ChangedColumns{Table: "stock", Updated: []string{"n", "updated_at"}}
	orders := ChangedColumns{Table: "orders", Updated: []string{}, Inserts: true, Inserted: ValueFilter{0x9e3f, 1 << 63}}
	data := WithChangedColumns(originPrefix+`"go"}`, []ChangedColumns{
		stock, {Table: "quoted", Updated: []string{`a"b`}}, {Table: "wide", Updated: []string{strings.Repeat("c", maxColumnsBytes)}}, orders,
	})
	assert.True(t, json.Valid([]byte(data)), data)
	for table, want := range map[string]ChangedColumns{"stock": stock, "orders": orders, "quoted": {}, "wide": {}, "other": {}} {
		got, known := ChangedColumnsOf(data, table)
		assert.Equal(t, want, got)
		assert.Equal(t, want.Table != "", known, table)
	}
}
