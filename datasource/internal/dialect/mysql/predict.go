package mysql

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/qiao-tx/qiao/datasource/image"
	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
)

var _ dialect.RowPredictor = (*Dialect)(nil)

// castsPerQuery limits the number of result columns in one query of resolveCasts.
const castsPerQuery = 500

// PredictRows replaces each argument in rows with the value that its column will
// hold after an INSERT. AT needs that for a table without a key, where it cannot
// read the new rows back. strict is true if the session rejects values that do not
// fit, instead of adjusting them.
//
// It converts most values itself, and asks the server to convert the values whose
// syntax or rounding depends on the session. A serverCast stands in for each such
// value until resolveCasts replaces it.
func (d *Dialect) PredictRows(ctx context.Context, s dialect.Session, table *schema.Table, columns []schema.Column, rows [][]any) (strict bool, err error) {
	// pending points to the values that the server must compute. Two of the session's settings are read in the same
	// query.
	var mode, charset any = serverCast{sql: "@@sql_mode"}, serverCast{sql: "@@character_set_client"}
	pending := []*any{&mode, &charset}
	allASCII := true
	for _, row := range rows {
		for i, c := range columns {
			if row[i] == nil {
				switch base := baseType(c); {
				case !c.Nullable && base == "enum":
					row[i] = int64(1) // the implicit default of a NOT NULL ENUM is its first member
				case !c.Nullable && base == "timestamp":
					// The column may replace NULL with the current time, so the value is refused below.
				default:
					continue
				}
			}
			allASCII = allASCII && (image.IsBinary(c) || isASCII(dialect.Text(row[i])))
			row[i] = predictValue(table, c, row[i])
			if row[i] == nil {
				return false, refuseUnpredictable(table, c.Name)
			}
			if conversion, ok := row[i].(serverCast); ok {
				conversion.column = c.Name
				row[i] = conversion
				pending = append(pending, &row[i])
			}
		}
	}

	for chunk := range slices.Chunk(pending, castsPerQuery) {
		if err := d.resolveCasts(ctx, s, table, chunk); err != nil {
			return false, err
		}
	}
	if !allASCII && !strings.HasPrefix(dialect.Text(charset), "utf8") {
		return false, sqlparse.Refuse("table "+table.Name+" has no key, and the connection's character set changes the texts by which a new row is found",
			"use charset=utf8mb4, or give the table a primary key")
	}
	return strings.Contains(dialect.Text(mode), "STRICT_"), nil
}

// resolveCasts has the server compute the casts, and replaces each cast with its result.
func (d *Dialect) resolveCasts(ctx context.Context, s dialect.Session, table *schema.Table, casts []*any) error {
	var list []string
	var args []any
	for _, v := range casts {
		conversion := (*v).(serverCast)
		list = append(list, conversion.sql)
		args = append(args, slices.Repeat([]any{conversion.arg}, conversion.placeholders)...)
	}
	// FOR UPDATE locks nothing here. It only keeps proxies from sending the query to a replica.
	result, err := s.Query(ctx, "SELECT "+strings.Join(list, ", ")+" LIMIT 1 FOR UPDATE", args...)
	if err != nil {
		return fmt.Errorf("convert the values for table %s: %w", table.Name, err)
	}
	for i, v := range casts {
		if result[0][i] == nil {
			return refuseUnpredictable(table, (*v).(serverCast).column)
		}
		*v = result[0][i]
	}
	return nil
}

// SelectArgs runs the query of an INSERT … SELECT, and returns its rows as arguments
// that would write the same values into the given columns. It refuses the statement
// if a value may have changed on its way to the client.
func (*Dialect) SelectArgs(ctx context.Context, s dialect.Session, query dialect.Statement, table *schema.Table, columns []string) ([][]any, error) {
	refuse := func(obstacle string) error {
		return sqlparse.Refuse("an INSERT … SELECT into table "+table.Name+" that gives no primary key, with "+obstacle, sqlparse.RemedyValues)
	}
	if !strings.HasSuffix(query.SQL, " LOCK IN SHARE MODE") {
		// Without a locking clause, the query might read the transaction's snapshot when it runs on its own.
		return nil, refuse("a query that is no plain SELECT")
	}
	rows, ordered, err := dialect.SelectIntegers(ctx, s, query)
	if err != nil {
		return nil, err
	}
	if !ordered {
		return nil, refuse("a TINYINT(1) that is neither 0 nor 1, and tinyInt1IsBool in the DSN")
	}
	for _, row := range rows {
		for i, v := range row[:min(len(row), len(columns))] {
			c, _ := table.Column(columns[i])
			switch v := v.(type) {
			case float32:
				return nil, refuse("a FLOAT, of which the server may send only six digits")
			case []byte:
				if !image.IsBinary(c) && baseType(c) != "bit" {
					row[i] = string(v)
				}
			}
		}
	}
	isUTF8, err := dialect.QueryText(ctx, s, "SELECT @@character_set_results = 'utf8mb4'")
	if err != nil {
		return rows, err
	}
	if isUTF8 != "1" {
		return rows, refuse("a session whose character set may change the result")
	}
	return rows, nil
}

// Adjusted returns the warning with which the last statement reported adjusting a
// value that did not fit, or "". It ignores notes, which only concern rounding and
// trailing spaces, unless there are so many that the server may have dropped a
// warning.
func (*Dialect) Adjusted(ctx context.Context, s dialect.Session) (string, error) {
	const keptWarnings = 64         // the smallest default of max_error_count
	const valuesDeprecated = "1287" // the code of the warning that VALUES() is deprecated
	rows, err := s.Query(ctx, "SHOW WARNINGS LIMIT 65535")
	mayBeIncomplete := len(rows) >= keptWarnings
	for _, row := range rows {
		harmless := dialect.Text(row[0]) == "Note" || dialect.Text(row[1]) == valuesDeprecated
		if !harmless || mayBeIncomplete {
			return "warning " + dialect.Text(row[1]) + ": " + dialect.Text(row[2]), nil
		}
	}
	return "", err
}

func refuseUnpredictable(table *schema.Table, column string) error {
	return sqlparse.Refuse(fmt.Sprintf("table %s has no key, and AT cannot tell what column %s makes of the given value", table.Name, column),
		"pass a valid value of the column's own type, or give the table a primary key")
}
