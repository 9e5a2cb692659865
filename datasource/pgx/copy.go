package qiaopgx

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/qiao-tx/qiao/datasource/internal/exec"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
)

// maxCopyArgs is the maximum number of arguments in each INSERT that CopyFrom generates. A table has at most 1,600
// columns, so at least one row always fits.
const maxCopyArgs = 2000

// CopyFrom inserts the rows of src atomically. In a global transaction it reads all rows into memory and runs INSERT
// statements instead of COPY, so that AT can record the new rows.
func (c *Conn) CopyFrom(ctx context.Context, table pgx.Identifier, columns []string, src pgx.CopyFromSource) (n int64, err error) {
	// reclaim and lend detect whether the application uses the underlying pgx
	// connection between our calls.
	c.reclaim()
	defer c.lend()
	co := &c.checkout
	tableName := table.Sanitize()
	// enter needs only the verb and the table. The scope is protected in a
	// global transaction, or if global locks must be respected.
	scope, err := c.enter(ctx, "INSERT INTO "+tableName+" DEFAULT VALUES")
	switch {
	case err != nil:
		return 0, err
	case !scope.Protected():
		return co.conn.CopyFrom(ctx, table, columns, src)
	case len(columns) == 0:
		return 0, sqlparse.Refuse("CopyFrom without columns", "name them")
	}

	quoted := make([]string, len(columns))
	for i, column := range columns {
		quoted[i] = pgx.Identifier{column}.Sanitize()
	}
	columnList := strings.Join(quoted, ", ")
	rows, err := c.encodeRows(ctx, "SELECT "+columnList+" FROM "+tableName, src)
	if err != nil {
		return 0, err
	}

	co.running = nil
	co.callOptions = callOptions{}
	for chunk := range slices.Chunk(rows, maxCopyArgs/len(columns)) {
		// OVERRIDING SYSTEM VALUE mimics COPY, which writes the given values to identity columns too.
		insert := fmt.Sprintf("INSERT INTO %s (%s) OVERRIDING SYSTEM VALUE VALUES %s", tableName, columnList, placeholders(len(chunk), len(columns)))
		co.running = append(co.running, exec.Request{SQL: insert, Args: slices.Concat(chunk...)})
	}
	results, err := co.exec.ExecuteBatch(ctx, scope, co.running)
	if err != nil {
		return 0, err
	}
	for _, result := range results {
		n += commandTag(result).RowsAffected()
	}
	return n, nil
}

// encodeRows reads all rows of src, and encodes their values in PostgreSQL's text format. The result columns of query
// determine the types. Each row is encoded immediately, because src may reuse its memory for the next row.
func (c *Conn) encodeRows(ctx context.Context, query string, src pgx.CopyFromSource) (rows [][]any, err error) {
	conn := c.checkout.conn
	description, err := conn.Prepare(ctx, "", query)
	if err != nil {
		return nil, err
	}
	c.lend() // src is application code, and might use the result of Tx.Conn.
	defer c.reclaim()
	for src.Next() {
		values, err := src.Values()
		if err != nil {
			return nil, err
		}
		if len(values) != len(description.Fields) {
			return nil, fmt.Errorf("CopyFrom: row %d has %d values for %d columns", len(rows)+1, len(values), len(description.Fields))
		}
		row := make([]any, len(values))
		for i, field := range description.Fields {
			text, err := conn.TypeMap().Encode(field.DataTypeOID, pgx.TextFormatCode, values[i], []byte{})
			if err != nil {
				return nil, fmt.Errorf("CopyFrom: row %d, column %s: %w", len(rows)+1, field.Name, err)
			}
			if text != nil {
				row[i] = string(text)
			}
		}
		rows = append(rows, row)
	}
	return rows, src.Err()
}

// placeholders returns the tuples of a VALUES clause, such as "($1, $2), ($3, $4)" for two rows and two columns.
func placeholders(rows, columns int) string {
	tuples := make([]string, rows)
	tuple := make([]string, columns)
	for i := range tuples {
		for j := range tuple {
			tuple[j] = fmt.Sprint("$", i*columns+j+1)
		}
		tuples[i] = "(" + strings.Join(tuple, ", ") + ")"
	}
	return strings.Join(tuples, ", ")
}
