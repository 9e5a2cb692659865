package at

import (
	"context"
	"database/sql/driver"
	"fmt"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"

	"github.com/qiao-tx/qiao/datasource/internal/exec"
	"github.com/qiao-tx/qiao/datasource/wrap"
)

// ofPgx is the connection of pgx under a driver's, nil when there is none.
func ofPgx(inner driver.Conn) (found *pgx.Conn) {
	_ = wrap.Lend(context.Background(), inner, func(own any) error { // which cannot fail here
		if c, ok := own.(interface{ Conn() *pgx.Conn }); ok {
			found = c.Conn()
		}
		return nil
	})
	return found
}

// takePgxOptions does what pgx does with leading arguments that have no placeholder. Some, such as pgx.NamedArgs,
// rewrite the text.
func (c *innerConn) takePgxOptions(ctx context.Context, r *exec.Request) (err error) {
	c.mode = nil
	var rewriter pgx.QueryRewriter
options:
	for ; c.pgx != nil && len(r.Args) > 0; r.Args = r.Args[1:] {
		switch v := r.Args[0].(type) {
		case pgx.QueryExecMode:
			c.mode = []driver.NamedValue{{Ordinal: 1, Value: v}}
		case pgx.QueryResultFormats, pgx.QueryResultFormatsByOID: // database/sql shows the same values in all
		case pgx.QueryRewriter:
			rewriter = v
		default:
			break options
		}
	}
	if rewriter != nil {
		if r.SQL, r.Args, err = rewriter.RewriteQuery(ctx, c.pgx, r.SQL, r.Args); err != nil {
			return fmt.Errorf("rewrite query failed: %w", err)
		}
	}
	return nil
}

// withMode lets AT's statements run in the mode that the application chose.
func (c *innerConn) withMode(args []driver.NamedValue) []driver.NamedValue {
	if c.mode == nil {
		return args
	}
	return slices.Concat(c.mode, args)
}

// inBinary makes pgx read the results of a text as it would those of a prepared statement.
func inBinary(args []driver.NamedValue) []driver.NamedValue {
	return slices.Insert(args, 0, driver.NamedValue{Ordinal: 1, Value: pgx.QueryExecModeDescribeExec})
}

// withPgxTypes lets the rows be scanned as pgx's own are.
func (c *innerConn) withPgxTypes(rows *wrap.KeptRows) driver.Rows {
	if c.pgx == nil {
		return rows
	}
	types := c.pgx.TypeMap()
	return rows.Scanning(func(databaseType string, text []byte, dest any) error {
		t, ok := types.TypeForName(strings.ToLower(databaseType))
		if !ok {
			return fmt.Errorf("pgx does not know the type %s", databaseType)
		}
		return types.Scan(t.OID, pgtype.TextFormatCode, text, dest)
	})
}

// tracesQueriesOnly reports whether a tracer would miss the application's statements in a batch.
func tracesQueriesOnly(tracer pgx.QueryTracer) bool {
	_, batches := tracer.(pgx.BatchTracer)
	return tracer != nil && !batches
}
