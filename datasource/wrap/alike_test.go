package wrap_test

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/datasource/wrap"
)

// bare is a connection that can run queries only by preparing them. Its statements accept an argument type that
// database/sql does not know.
type bare struct{ driver.Conn }

func (bare) Prepare(string) (driver.Stmt, error) { return &bareStmt{}, nil }
func (bare) Close() error                        { return nil }

type bareStmt struct{}

func (*bareStmt) Close() error  { return nil }
func (*bareStmt) NumInput() int { return 1 }

func (*bareStmt) Query([]driver.Value) (driver.Rows, error) { return nil, errors.New("no rows") }

func (*bareStmt) Exec(args []driver.Value) (driver.Result, error) {
	return driver.RowsAffected(args[0].(int64)), nil
}

func (*bareStmt) ColumnConverter(int) driver.ValueConverter { return points{} }

// point is an argument type that only the statements of bare can convert.
type point struct{ x, y int64 }

type points struct{}

func (points) ConvertValue(v any) (driver.Value, error) {
	if p, ok := v.(point); ok {
		return p.x + p.y, nil
	}
	return nil, errors.New("no point")
}

// wrapper is a wrapping connection that implements all optional interfaces, as the connections of AT and XA do.
type wrapper struct{ inner driver.Conn }

func (w wrapper) Prepare(query string) (driver.Stmt, error) {
	return w.PrepareContext(context.Background(), query)
}

func (w wrapper) PrepareContext(ctx context.Context, query string) (driver.Stmt, error) {
	s, err := wrap.Prepare(ctx, w.inner, query)
	return wrap.StmtAlike(wrapperStmt{s}, s), err
}

func (w wrapper) Close() error                       { return w.inner.Close() }
func (w wrapper) Begin() (driver.Tx, error)          { return nil, errors.New("none") }
func (w wrapper) Ping(context.Context) error         { return nil }
func (w wrapper) ResetSession(context.Context) error { return nil }
func (w wrapper) IsValid() bool                      { return true }

func (w wrapper) BeginTx(context.Context, driver.TxOptions) (driver.Tx, error) { return w.Begin() }

func (w wrapper) CheckNamedValue(*driver.NamedValue) error { return driver.ErrSkip }

func (w wrapper) Lend(_ context.Context, f func(any) error) error { return f(w.inner) }

func (w wrapper) ExecContext(ctx context.Context, query string, args []driver.NamedValue) (driver.Result, error) {
	return wrap.ExecText(ctx, w.inner, query, args)
}

func (w wrapper) QueryContext(ctx context.Context, query string, args []driver.NamedValue) (driver.Rows, error) {
	return wrap.QueryText(ctx, w.inner, query, args)
}

type wrapperStmt struct{ driver.Stmt }

func (s wrapperStmt) ExecContext(ctx context.Context, args []driver.NamedValue) (driver.Result, error) {
	return wrap.ExecStmt(ctx, s.Stmt, args)
}

func (s wrapperStmt) QueryContext(ctx context.Context, args []driver.NamedValue) (driver.Rows, error) {
	return wrap.QueryStmt(ctx, s.Stmt, args)
}

func (s wrapperStmt) CheckNamedValue(*driver.NamedValue) error { return driver.ErrSkip }

type connector struct{ conn driver.Conn }

func (c connector) Connect(context.Context) (driver.Conn, error) { return c.conn, nil }
func (c connector) Driver() driver.Driver                        { return nil }

// If a driver supports only prepared statements, its statements must still get to convert driver-specific arguments
// when the connection is wrapped.
func TestAWrapperHasNoMoreMethodsThanItsDriver(t *testing.T) {
	for name, conn := range map[string]driver.Conn{"driver": bare{}, "wrapped": wrap.ConnAlike(wrapper{bare{}}, bare{})} {
		db := sql.OpenDB(connector{conn})
		result, err := db.ExecContext(t.Context(), "MOVE", point{3, 4})
		require.NoError(t, err, name)
		n, err := result.RowsAffected()
		require.NoError(t, err)
		require.EqualValues(t, 7, n, name)
		require.NoError(t, db.Close())
	}
}

type executing struct {
	driver.Conn
	driver.ExecerContext
}

type querying struct {
	driver.Conn
	driver.QueryerContext
}

func TestTextsAreExecutedWhereTheDriverDoes(t *testing.T) {
	for _, inner := range []driver.Conn{bare{}, executing{}, querying{}, wrapper{}} {
		outer := wrap.ConnAlike(wrapper{inner}, inner)
		_, want := inner.(driver.ExecerContext)
		_, got := outer.(driver.ExecerContext)
		require.Equal(t, want, got, "%T executes", inner)
		_, want = inner.(driver.QueryerContext)
		_, got = outer.(driver.QueryerContext)
		require.Equal(t, want, got, "%T queries", inner)
	}
}

// tracing is a third-party wrapping connection, such as that of a tracing library.
type tracing struct{ driver.Conn }

func (t tracing) Raw() driver.Conn { return t.Conn }

func TestLendFindsTheDriversConnection(t *testing.T) {
	own := bare{}
	var got any
	take := func(c any) error { got = c; return nil }
	require.NoError(t, wrap.Lend(t.Context(), tracing{wrap.ConnAlike(wrapper{tracing{own}}, own)}, take))
	require.Equal(t, own, got)
}
