package dialect

import (
	"context"
	"fmt"
	"math"
	"slices"
	"strings"

	"github.com/qiao-tx/qiao/datasource/schema"
)

// RowPredictor is a database that may lack InsertReturns. Only a scan could then read a new row without a key, so AT
// works out its values beforehand.
type RowPredictor interface {
	// PredictRows replaces each argument in rows with what the select list of its column would read once it is stored.
	// It refuses values for which that is not certain. strict reports that the session rejects values that do not fit.
	PredictRows(ctx context.Context, s Session, table *schema.Table, columns []schema.Column, rows [][]any) (strict bool, err error)
	// SelectArgs returns the rows of an INSERT's query as arguments that write the same values into its columns.
	SelectArgs(ctx context.Context, s Session, query Statement, table *schema.Table, columns []string) ([][]any, error)
	// Adjusted returns the warning, if any, with which the last statement changed a value that did not fit.
	Adjusted(ctx context.Context, s Session) (string, error)
}

// Literal marks a value for PredictRows that stands in the statement's text, where it may mean something else.
type Literal struct{ Value any }

// SelectIntegers runs the application's query for a RowPredictor, whose driver may turn every TINYINT(1) but 0 into true.
// If that has lost a value, the rows are those of a wider query, which has no order.
func SelectIntegers(ctx context.Context, s Session, query Statement) (rows [][]any, ordered bool, err error) {
	if rows, err = s.Query(ctx, query.SQL, query.Args...); err != nil || len(rows) == 0 {
		return nil, true, err
	}
	const wide = "1000"
	types := slices.Repeat([]string{"NULL"}, len(rows[0]))
	for _, row := range rows {
		for i, v := range row {
			if v == true {
				types[i] = wide
			}
		}
	}
	if !slices.Contains(types, wide) {
		return rows, true, nil
	}
	wider := fmt.Sprintf("(%s) UNION ALL (SELECT %s LIMIT 0) LIMIT %d", query.SQL, strings.Join(types, ", "), math.MaxInt32)
	exact, err := s.Query(ctx, wider, query.Args...)
	for _, row := range exact {
		for i, v := range row {
			if n, _ := Int(v); types[i] == wide && n != 0 && n != 1 {
				return exact, false, nil
			}
		}
	}
	return rows, true, err
}
