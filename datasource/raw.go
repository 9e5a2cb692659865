package datasource

import (
	"context"
	"database/sql"

	"github.com/qiao-tx/qiao/datasource/wrap"
)

// Raw calls f with the underlying driver's connection, such as pgx's *stdlib.Conn, on which you can call CopyFrom. Use
// it in place of conn.Raw, which on a database from this package returns Qiao's wrapper.
//
// If ctx or the open local transaction belongs to a global transaction, the result depends on the mode. Under XA (see
// WithXA), f's work is part of the global transaction. Under AT, Raw returns ErrUnsupported without calling f, because
// a rollback could not undo f's work.
func Raw(ctx context.Context, conn *sql.Conn, f func(driverConn any) error) error {
	return conn.Raw(func(wrapperConn any) error { return wrap.Lend(ctx, wrapperConn, f) })
}
