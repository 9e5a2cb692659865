package saga_test

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"modernc.org/sqlite"

	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/saga"
	"github.com/qiao-tx/qiao/saga/machine"
	"github.com/qiao-tx/qiao/saga/sagalog"
)

// forgetful is a SQLite connector whose connection breaks during every n-th commit, where n is the field every. The
// database completes that commit only when the next transaction wants to write, so readers do not see it until then.
type forgetful struct {
	inner          *sqlite.Driver
	dsn            string
	every, commits atomic.Int64
	// writes is held by the transaction that is writing. late is the connection whose commit is still to be completed.
	writes sync.Mutex
	late   driver.Conn
}

func (f *forgetful) Driver() driver.Driver { return f.inner }

func (f *forgetful) Connect(context.Context) (driver.Conn, error) {
	c, err := f.inner.Open(f.dsn)
	return &forgetfulConn{Conn: c, f: f}, err
}

type forgetfulConn struct {
	driver.Conn
	f              *forgetful
	writes, broken bool
}

func (c *forgetfulConn) Close() (err error) {
	if c.broken {
		c.f.late = c.Conn
	} else {
		err = c.Conn.Close()
	}
	if c.writes {
		c.f.writes.Unlock()
	}
	return err
}

func (c *forgetfulConn) ExecContext(ctx context.Context, query string, args []driver.NamedValue) (driver.Result, error) {
	exec := func(c driver.Conn, query string) (driver.Result, error) {
		return c.(driver.ExecerContext).ExecContext(ctx, query, args)
	}
	if query == "BEGIN IMMEDIATE" {
		c.f.writes.Lock()
		c.writes = true
		if late := c.f.late; late != nil {
			c.f.late = nil
			if _, err := exec(late, "COMMIT"); err != nil {
				return nil, err
			}
			if err := late.Close(); err != nil {
				return nil, err
			}
		}
	}
	if every := c.f.every.Load(); query == "COMMIT" && every > 0 && c.f.commits.Add(1)%every == 0 {
		c.broken = true
		return nil, errors.New("the connection broke")
	}
	result, err := exec(c.Conn, query)
	if err == nil && c.writes && (query == "COMMIT" || query == "ROLLBACK") {
		c.writes = false
		c.f.writes.Unlock()
	}
	return result, err
}

func (c *forgetfulConn) QueryContext(ctx context.Context, query string, args []driver.NamedValue) (driver.Rows, error) {
	return c.Conn.(driver.QueryerContext).QueryContext(ctx, query, args)
}

// Several sagas share one commit. If the reply to that commit is lost, each saga must continue from the state in the
// log. No saga may be mistaken for another engine's saga, or be abandoned.
func TestUnansweredCommits(t *testing.T) {
	f := &forgetful{inner: &sqlite.Driver{}, dsn: testenv.SQLite(t)}
	db := sql.OpenDB(f)
	t.Cleanup(func() { require.NoError(t, db.Close()) })
	require.NoError(t, sagalog.CreateTables(t.Context(), db))
	store, err := openStore(t, db)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, store.Close()) })
	e := openEngine(t, saga.Config{Store: store, Logger: slog.New(slog.DiscardHandler)})
	var calls atomic.Int64
	require.NoError(t, e.Func("s", "do", func() { calls.Add(1) }))
	require.NoError(t, e.Func("s", "undo", func() {}))
	define(t, e, oneStep)
	start := func(n int) {
		_, err := e.Start(t.Context(), "one", nil, saga.StartOptions{BusinessKey: fmt.Sprint(n)})
		if err != nil {
			assert.ErrorIs(t, err, sagalog.ErrUnanswered)
		}
	}
	ends := func(n int) {
		require.EventuallyWithT(t, func(c *assert.CollectT) {
			s, err := e.ByBusinessKey(t.Context(), fmt.Sprint(n))
			require.NoError(c, err)
			assert.False(c, s.Running)
			assert.Equal(c, machine.Succeeded, s.Status)
		}, time.Minute, 10*time.Millisecond)
	}
	const sagas = 150
	f.every.Store(math.MaxInt64)
	for n := range 3 { // one saga at a time, so that no write of another saga makes the database complete the commit
		f.commits.Store(int64(-n - 1))
		start(sagas + n)
		_, err := e.ByBusinessKey(t.Context(), fmt.Sprint(sagas+n))
		require.NoError(t, err, "it has begun, whether that was answered or not")
		ends(sagas + n)
	}
	f.every.Store(3)
	var all sync.WaitGroup
	places := make(chan struct{}, 30) // run sagas concurrently, so that they share commits
	for n := range sagas {
		places <- struct{}{}
		all.Go(func() {
			defer func() { <-places }()
			start(n)
		})
	}
	all.Wait()
	for n := range sagas {
		ends(n)
	}
	assert.EqualValues(t, sagas+3, calls.Load())
}

// An engine that was presumed dead must be able to rejoin, even if the reply to its first attempt is lost.
func TestAnUnansweredReturn(t *testing.T) {
	f := &forgetful{inner: &sqlite.Driver{}, dsn: testenv.SQLite(t)}
	db := sql.OpenDB(f)
	defer func() { require.NoError(t, db.Close()) }()
	require.NoError(t, sagalog.CreateTables(t.Context(), db))
	store, err := sagalog.OpenSQL(t.Context(), sagalog.Config{DB: db, Node: "a", Lease: time.Hour})
	require.NoError(t, err)
	defer func() { require.NoError(t, store.Close()) }()
	_, err = db.ExecContext(t.Context(), "UPDATE qiao_saga_node SET epoch = 2, alive_until = 0") // as when another node takes over
	require.NoError(t, err)
	f.every.Store(1)
	require.ErrorIs(t, store.Return(t.Context()), sagalog.ErrUnanswered)
	f.every.Store(0)
	require.NoError(t, store.Return(t.Context()))
	_, err = store.Adopt(t.Context())
	assert.NoError(t, err)
}
