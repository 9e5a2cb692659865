package fencepgx

import (
	"context"
	"database/sql/driver"
	"errors"
	"io"

	"github.com/jackc/pgx/v5"
)

// callback is a function that Do passes as the only argument of an Exec call.
// conn.ExecContext recognizes the type, and calls the function with the pgx.Tx
// instead of running a statement.
//
// This file is a small database/sql driver on top of a pgx pool. Package fence works
// with *sql.Tx, and the callback is how the application's function reaches the
// pgx.Tx underneath.
type callback func(pgx.Tx)

var errFenceOnly = errors.New("fencepgx.OpenDB serves the fence only: use the pgx.Tx of fencepgx.Do")

type connector struct{ pool Pool }

func (c connector) Connect(context.Context) (driver.Conn, error) { return c.Open("") }
func (c connector) Open(string) (driver.Conn, error)             { return &conn{pool: c.pool}, nil }
func (c connector) Driver() driver.Driver                        { return c }

// conn is a minimal database/sql connection on top of a pgx pool, which supports only the features that package fence
// uses. It runs statements in its open transaction, or directly on the pool if there is none.
type conn struct {
	pool Pool
	tx   pgx.Tx
}

func (*conn) Prepare(string) (driver.Stmt, error) { return nil, errFenceOnly }
func (*conn) Begin() (driver.Tx, error)           { return nil, errFenceOnly }
func (*conn) Close() error                        { return nil }

// CheckNamedValue passes a callback through unchanged. It leaves all other arguments to the default conversion of
// database/sql, which produces values that pgx can send in any exec mode.
func (*conn) CheckNamedValue(v *driver.NamedValue) error {
	if _, ok := v.Value.(callback); ok {
		return nil
	}
	return driver.ErrSkip
}

func (c *conn) BeginTx(ctx context.Context, options driver.TxOptions) (driver.Tx, error) {
	if options != (driver.TxOptions{}) {
		return nil, errFenceOnly
	}
	tx, err := c.pool.Begin(ctx)
	if err != nil {
		return nil, err
	}
	c.tx = tx
	return boundTx(func(commitOrRollback func(pgx.Tx, context.Context) error) error {
		c.tx = nil
		return commitOrRollback(tx, ctx)
	}), nil
}

// boundTx is a driver.Tx that commits or rolls back with the context that was passed to BeginTx, as database/sql
// specifies. It is a function that applies its argument, pgx.Tx.Commit or pgx.Tx.Rollback, to the transaction and that
// context.
type boundTx func(commitOrRollback func(pgx.Tx, context.Context) error) error

func (t boundTx) Commit() error   { return t(pgx.Tx.Commit) }
func (t boundTx) Rollback() error { return t(pgx.Tx.Rollback) }

// txOrPool returns the open transaction, or the pool if there is none.
func (c *conn) txOrPool() Pool {
	if c.tx != nil {
		return c.tx
	}
	return c.pool
}

func (c *conn) ExecContext(ctx context.Context, query string, args []driver.NamedValue) (driver.Result, error) {
	if len(args) == 1 {
		if fn, ok := args[0].Value.(callback); ok {
			fn(c.tx)
			return driver.ResultNoRows, nil
		}
	}
	tag, err := c.txOrPool().Exec(ctx, query, argumentValues(args)...)
	return driver.RowsAffected(tag.RowsAffected()), err
}

func (c *conn) QueryContext(ctx context.Context, query string, args []driver.NamedValue) (driver.Rows, error) {
	inner, err := c.txOrPool().Query(ctx, query, argumentValues(args)...)
	return rows{inner}, err
}

func argumentValues(args []driver.NamedValue) (plain []any) {
	for _, arg := range args {
		plain = append(plain, arg.Value)
	}
	return plain
}

// rows adapts pgx.Rows to driver.Rows.
type rows struct{ inner pgx.Rows }

func (r rows) Columns() (names []string) {
	for _, field := range r.inner.FieldDescriptions() {
		names = append(names, field.Name)
	}
	return names
}

func (r rows) Close() error {
	r.inner.Close()
	return r.inner.Err()
}

func (r rows) Next(dest []driver.Value) error {
	if !r.inner.Next() {
		if err := r.inner.Err(); err != nil {
			return err
		}
		return io.EOF
	}
	row, err := r.inner.Values()
	for i, value := range row {
		dest[i] = value
	}
	return err
}
