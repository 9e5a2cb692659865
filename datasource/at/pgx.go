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

// underlyingPgxConn returns the pgx connection underneath a driver's connection, or nil if the driver is not pgx.
func underlyingPgxConn(inner driver.Conn) (found *pgx.Conn) {
	_ = wrap.Lend(context.Background(), inner, func(raw any) error { // Lend cannot fail here
		if c, ok := raw.(interface{ Conn() *pgx.Conn }); ok {
			found = c.Conn()
		}
		return nil
	})
	return found
}

// takePgxOptions removes pgx's options from the start of r.Args, and applies them as pgx would. Options are arguments
// that have no placeholder. Some options, such as pgx.NamedArgs, rewrite r.SQL.
func (c *innerConn) takePgxOptions(ctx context.Context, r *exec.Request) (err error) {
	c.execMode = nil
	var rewriter pgx.QueryRewriter
options:
	for ; c.pgx != nil && len(r.Args) > 0; r.Args = r.Args[1:] {
		switch v := r.Args[0].(type) {
		case pgx.QueryExecMode:
			c.execMode = []driver.NamedValue{{Ordinal: 1, Value: v}}
		case pgx.QueryResultFormats, pgx.QueryResultFormatsByOID:
			// Result formats are ignored, because database/sql returns the same values in every format.
		case pgx.QueryRewriter:
			rewriter = v
		default:
			break options
		}
	}
	if rewriter != nil {
		r.SQL, r.Args, err = rewriter.RewriteQuery(ctx, c.pgx, r.SQL, r.Args)
		if err != nil {
			return fmt.Errorf("rewrite query failed: %w", err)
		}
	}
	return nil
}

// withExecMode prepends the application's pgx.QueryExecMode to args, so that AT's statements run in the same mode.
func (c *innerConn) withExecMode(args []driver.NamedValue) []driver.NamedValue {
	if c.execMode == nil {
		return args
	}
	return slices.Concat(c.execMode, args)
}

// withBinaryResults prepends an option that makes pgx fetch an unprepared query's results in binary format, as it does for a
// prepared statement.
func withBinaryResults(args []driver.NamedValue) []driver.NamedValue {
	return slices.Insert(args, 0, driver.NamedValue{Ordinal: 1, Value: pgx.QueryExecModeDescribeExec})
}

// withPgxTypes wraps buffered rows so that they can be scanned into the same Go types as pgx's own rows.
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
	_, tracesBatches := tracer.(pgx.BatchTracer)
	return tracer != nil && !tracesBatches
}
