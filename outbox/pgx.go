package outbox

import (
	"context"
	"database/sql"
	"database/sql/driver"

	"github.com/jackc/pgx/v5/pgconn"
)

// PgxExecer executes the statements of [Outbox.PutPgx]. It is normally a pgx.Tx. Pass a pool to write a message in a
// separate local transaction.
type PgxExecer interface {
	Exec(ctx context.Context, sql string, args ...any) (pgconn.CommandTag, error)
}

// PutPgx is like Put, but for pgx's native interface. In a global transaction, tx must come from a pool of package
// datasource/pgx.
func (o *Outbox) PutPgx(ctx context.Context, tx PgxExecer, messages ...Message) error {
	return o.Put(ctx, pgxExecer{tx}, messages...)
}

// pgxExecer adapts a PgxExecer to the Execer interface.
type pgxExecer struct{ PgxExecer }

func (e pgxExecer) ExecContext(ctx context.Context, query string, args ...any) (sql.Result, error) {
	tag, err := e.Exec(ctx, query, args...)
	return driver.RowsAffected(tag.RowsAffected()), err
}
