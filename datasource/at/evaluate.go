package at

import (
	"context"
	"database/sql/driver"
	"encoding/hex"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
)

// expressionsPerQuery bounds the result columns of one query; SQLite takes 2,000.
const expressionsPerQuery = 500

// place is an expression in the rows of an INSERT.
type place struct{ row, column int }

// evaluate lets the database compute the expressions of an INSERT by which its rows are found:
// those of key columns, and of unique indexes if it may meet rows. It returns the statement with
// their values, and the text to run instead, which is "" if there are none. An expression that
// cannot be computed by itself, because it names other columns, is left as it is.
func (t *localTx) evaluate(ctx context.Context, table *schema.Table, st *sqlparse.Statement, args []driver.NamedValue) (*sqlparse.Statement, string, error) {
	all := expressions(table, st)
	if len(all) == 0 {
		return st, "", nil
	}
	evaluated := *st
	evaluated.Rows = slices.Clone(st.Rows)
	var text strings.Builder
	done := 0
	for chunk := range slices.Chunk(all, expressionsPerQuery) {
		list := make([]string, len(chunk))
		var values []any
		for i, p := range chunk {
			e := st.Rows[p.row][p.column].Expr
			list[i] = "(" + e.SQL + ")"
			if t.dialect() == schema.MySQL { // CONCAT makes a text of what is one to other columns, such as MariaDB's UUID()
				list[i] = "(SELECT IF(CHARSET(v) = 'binary', CONCAT('b', HEX(v)), CONCAT('t', HEX(CONVERT(v USING utf8mb4)))) FROM (SELECT CONCAT(" + e.SQL + ") AS v) AS e)"
			}
			values = append(values, argsOf(e, args)...)
		}
		// The lock is on no table: it keeps proxies from asking a replica.
		rows, err := t.session().Query(ctx, "SELECT "+strings.Join(list, ", ")+locking(t.dialect()), values...)
		if err != nil && t.conn.res.db.statementOnly(err) {
			return st, "", nil // which refuses the statement, and says why
		}
		if err != nil {
			return nil, "", fmt.Errorf("compute the values for table %s: %w", table.Name, err)
		}
		for i, p := range chunk {
			v := &st.Rows[p.row][p.column]
			if t.dialect() == schema.MySQL && isBits(table, st, p.column) && isLetters(rows[0][i]) {
				return nil, "", sqlparse.Refuse("table "+table.Name+": the value "+v.Expr.SQL+" for a column of bits, which takes a number and its text for different bits",
					"compute it first, and pass it as an argument")
			}
			value, literal, err := evaluatedValue(t.dialect(), rows[0][i])
			if err != nil {
				return nil, "", fmt.Errorf("table %s: %s: %w", table.Name, v.Expr.SQL, err)
			}
			// The expression stays in the text, because the placeholders are counted.
			text.WriteString(st.Text[done:v.From] + "CASE WHEN 1 = 1 THEN " + literal + " ELSE " + st.Text[v.From:v.To] + " END")
			done = v.To
			if p.column == 0 || i == 0 || chunk[i-1].row != p.row {
				evaluated.Rows[p.row] = slices.Clone(evaluated.Rows[p.row])
			}
			evaluated.Rows[p.row][p.column] = value
		}
	}
	return &evaluated, text.String() + st.Text[done:], nil
}

// isLetters tells that the query for an expression of MySQL found a text, or a number, which it cannot tell from one.
func isLetters(v any) bool { return strings.HasPrefix(text(v), "t") }

// isBits tells that an INSERT writes a value into a column of MySQL's type BIT.
func isBits(table *schema.Table, st *sqlparse.Statement, column int) bool {
	c, _ := table.Column(insertColumns(table, st)[column])
	return strings.HasPrefix(c.DatabaseType, "bit")
}

// expressions lists those by whose values the rows of an INSERT are found.
func expressions(table *schema.Table, st *sqlparse.Statement) (all []place) {
	columns := insertColumns(table, st)
	finds := make([]bool, len(columns))
	for i, name := range columns {
		finds[i] = table.IsKey(name) || st.Conflict != 0 && table.IsUnique(name)
	}
	for i, row := range st.Rows {
		for j, v := range row {
			if j < len(finds) && finds[j] && v.Expr.SQL != "" {
				all = append(all, place{i, j})
			}
		}
	}
	return all
}

// evaluatedValue is the value of an expression, and the text that stands for it.
func evaluatedValue(d schema.Dialect, v any) (value sqlparse.Value, literal string, err error) {
	if v == nil {
		return sqlparse.Value{Kind: sqlparse.ValueNull}, "NULL", nil
	}
	if d == schema.MySQL {
		kind, digits := text(v)[:1], text(v)[1:]
		raw, err := hex.DecodeString(digits)
		if kind == "b" {
			return sqlparse.Value{Kind: sqlparse.ValueLiteral, Literal: raw}, "CAST(X'" + digits + "' AS BINARY)", err // else it might be taken for a number
		}
		return sqlparse.Value{Kind: sqlparse.ValueLiteral, Literal: string(raw)}, "CONVERT(X'" + digits + "' USING utf8mb4)", err
	}
	switch v := v.(type) {
	case int64:
		literal = strconv.FormatInt(v, 10)
	case float64:
		literal = strconv.FormatFloat(v, 'e', -1, 64)
	case string:
		literal = "CAST(X'" + hex.EncodeToString([]byte(v)) + "' AS TEXT)"
	case []byte:
		literal = "X'" + hex.EncodeToString(v) + "'"
	default:
		return value, "", fmt.Errorf("the database gave a %T", v)
	}
	return sqlparse.Value{Kind: sqlparse.ValueLiteral, Literal: v}, literal, nil
}
