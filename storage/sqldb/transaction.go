package sqldb

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"time"
)

// transaction is an SQL transaction on a connection of its own, which begins with the
// first statement: in the same round trip where the database takes scripts.
type transaction struct {
	conn         *sql.Conn
	d            *dialect
	begun, ended bool
}

// transact takes a connection. The transaction must be closed.
func (s *Store) transact(ctx context.Context) (*transaction, error) {
	conn, err := s.db.Conn(ctx)
	if err != nil {
		return nil, err
	}
	return &transaction{conn: conn, d: s.dialect}, nil
}

// begin prefixes text with what starts the transaction, if that is still needed.
func (t *transaction) begin(ctx context.Context, text string) (string, error) {
	if t.begun {
		return text, nil
	}
	t.begun = true
	if t.d.scripts {
		return "START TRANSACTION;" + text, nil
	}
	_, err := t.conn.ExecContext(ctx, "START TRANSACTION")
	return text, err
}

// QueryContext implements querier.
func (t *transaction) QueryContext(ctx context.Context, text string, args ...any) (*sql.Rows, error) {
	text, err := t.begin(ctx, text)
	if err != nil {
		return nil, err
	}
	return t.conn.QueryContext(ctx, text, args...)
}

// ExecContext implements querier.
func (t *transaction) ExecContext(ctx context.Context, text string, args ...any) (sql.Result, error) {
	text, err := t.begin(ctx, text)
	if err != nil {
		return nil, err
	}
	return t.conn.ExecContext(ctx, text, args...)
}

// commit commits. After an error the outcome is not known.
func (t *transaction) commit(ctx context.Context) error {
	_, err := t.conn.ExecContext(ctx, "COMMIT")
	t.ended = err == nil
	return err
}

// close gives the connection back, after a rollback if nothing was committed. It may be
// called again.
func (t *transaction) close() {
	if t.begun && !t.ended {
		t.ended = true
		ctx, cancel := context.WithTimeout(context.Background(), time.Second)
		defer cancel()
		if _, err := t.conn.ExecContext(ctx, "ROLLBACK"); err != nil {
			// Who uses the connection next must not find it in a transaction.
			_ = t.conn.Raw(func(any) error { return driver.ErrBadConn })
		}
	}
	_ = t.conn.Close() // the pool drops one that fails
}
