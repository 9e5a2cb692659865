package dialect

import (
	"context"
	"fmt"
	"math"
	"slices"
	"strings"

	"github.com/qiao-tx/qiao/datasource/schema"
)

// RowPredictor is implemented by a dialect whose INSERT may not support RETURNING. In a table without a key, only a
// table scan could then read a new row back. So AT predicts the row's stored values before the INSERT instead.
type RowPredictor interface {
	// PredictRows replaces each argument in rows with the value that the column's select list would return once the
	// argument is stored. It returns an error for a value that it cannot predict with certainty. strict is true if the
	// session rejects values that do not fit their column, rather than adjusting them.
	PredictRows(ctx context.Context, s Session, table *schema.Table, columns []schema.Column, rows [][]any) (strict bool, err error)
	// SelectArgs runs the query of an INSERT … SELECT. It returns the rows as arguments that would write the same
	// values into the given columns.
	SelectArgs(ctx context.Context, s Session, query Statement, table *schema.Table, columns []string) ([][]any, error)
	// Adjusted returns the warning with which the last statement reported adjusting a value that did not fit, or "" if
	// there is none.
	Adjusted(ctx context.Context, s Session) (string, error)
}

// Literal marks a value for PredictRows that is written in the statement's text. The server may convert a literal
// differently from an argument with the same value.
type Literal struct{ Value any }

// SelectIntegers runs the application's query for a RowPredictor, and works around drivers that return every non-zero
// TINYINT(1) as true.
//
// If the result contains true, it runs the query again within a UNION that widens those columns. If that reveals a
// value other than 0 or 1, it returns the rows of the UNION and ordered is false, because a UNION does not keep the
// query's order.
func SelectIntegers(ctx context.Context, s Session, query Statement) (rows [][]any, ordered bool, err error) {
	rows, err = s.Query(ctx, query.SQL, query.Args...)
	if err != nil {
		return nil, true, err
	}
	if len(rows) == 0 {
		return nil, true, nil
	}

	// Build the select list of the UNION's second operand, which returns no rows. A number too large for a TINYINT
	// widens its column, and NULL leaves the column's type unchanged.
	const wideNumber = "1000"
	selectList := slices.Repeat([]string{"NULL"}, len(rows[0]))
	for _, row := range rows {
		for i, v := range row {
			if v == true {
				selectList[i] = wideNumber
			}
		}
	}
	if !slices.Contains(selectList, wideNumber) {
		return rows, true, nil
	}

	widenedQuery := fmt.Sprintf("(%s) UNION ALL (SELECT %s LIMIT 0) LIMIT %d", query.SQL, strings.Join(selectList, ", "), math.MaxInt32)
	exactRows, err := s.Query(ctx, widenedQuery, query.Args...)
	for _, row := range exactRows {
		for i, v := range row {
			n, _ := Int(v)
			if selectList[i] == wideNumber && n != 0 && n != 1 {
				return exactRows, false, nil
			}
		}
	}
	return rows, true, err
}
