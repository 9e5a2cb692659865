package qiaopgx

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/qiao-tx/qiao/datasource/internal/exec"
	"github.com/qiao-tx/qiao/datasource/internal/poolwatch"
	"github.com/qiao-tx/qiao/internal/connwait"
)

// sessionKey is the key under which a connection's CustomData holds its session.
const sessionKey = "github.com/qiao-tx/qiao"

// Transaction states of a connection, as pgconn.PgConn.TxStatus reports them.
const (
	txStatusIdle   = 'I' // not in a transaction
	txStatusFailed = 'E' // in a transaction that an error has aborted
)

var errReleased = fmt.Errorf("%w: it has returned to the pool", pgconn.ErrConnClosed)

// session holds the state that belongs to a physical connection and outlives a checkout. It is stored in the
// connection's CustomData.
type session struct {
	cache exec.SessionCache
	// prepared maps the names of prepared statements to their SQL.
	prepared map[string]string

	replicaCheckedAt time.Time
}

// checkout represents the use of a pooled connection, from its acquisition to its release. It implements exec.Driver,
// the interface through which AT's executor talks to the database.
//
// While a statement waits for global locks, the executor may park the checkout. The physical connection then returns to
// the pool, so that waiters cannot starve the lock holder of connections. Unpark acquires a connection again, which may
// be a different one.
type checkout struct {
	pool *Pool
	exec *exec.Conn
	// hookValues provides the context values of the first acquisition. See Unpark.
	hookValues valuer
	// pooled, conn and session are nil while the checkout is parked, and after it is released.
	pooled  *pgxpool.Conn
	conn    *pgx.Conn
	session *session
	// pinned is set if the physical connection must not be replaced, because the application would notice. For example,
	// the application has called Acquire, or has prepared a named statement.
	pinned bool
	// localXID is the global transaction in which Pool.BeginTx has begun a local transaction. admitted is true while that
	// counts for poolwatch.BeginLocal.
	localXID string
	admitted bool

	// running holds the requests of the latest call that went through the executor.
	running []exec.Request
	// tail holds the rows of the latest query that may still be on the connection, or nil.
	tail exec.Tail
	callOptions
	// callContext returns the context of the current call in an explicit transaction. It is nil outside of one.
	//
	// The executor begins and ends a transaction with the context that was passed to Begin, as database/sql does. In
	// pgx, each call has a separate context, including Commit and Rollback, so the driver methods use this context
	// instead.
	callContext func() context.Context
}

// callOptions holds the options with which pgx would run the current statement. They apply to a single statement only,
// and are empty for a batch.
type callOptions struct {
	// mode holds the pgx.QueryExecMode that the application passed, if any.
	mode []any
	// formats is the pgx.QueryResultFormats or pgx.QueryResultFormatsByOID that the application passed, or nil.
	formats any
	// preparedName is the name of the prepared statement that is being run. It is set only if Pool.readsText is true,
	// because running the statement by its SQL would then switch the results from binary to text format.
	preparedName string
}

var _ exec.Pooled = (*checkout)(nil)

// acquire takes a connection from the pool. If the global transaction xid holds locks, its wait is recorded, so that a
// deadlock between the pool and global locks can be detected.
func (co *checkout) acquire(ctx context.Context, xid string) error {
	watch := co.pool.source.Watch
	if poolwatch.Gated(co.localXID, watch.MaxConns) {
		if err := watch.BeginLocal(ctx, co.localXID, watch.MaxConns, func() bool { return true }); err != nil {
			return err
		}
		co.admitted = true
	}
	if xid != "" && watch.IsHolder(xid) {
		connwait.Start(xid)
		defer connwait.Stop(xid)
	}
	err := co.pool.source.Side.Budget().Displace(ctx, func() error {
		pooled, err := co.pool.inner.Acquire(ctx)
		if err != nil {
			return err
		}
		co.attach(pooled)
		return nil
	})
	if err != nil {
		co.dismiss()
	}
	return err
}

// dismiss gives back the place that acquire has obtained for a local transaction, if any.
func (co *checkout) dismiss() {
	if co.admitted {
		co.admitted = false
		co.pool.source.Watch.EndLocal()
	}
}

// attach makes pooled the checkout's connection, and passes the connection's cached session state to the executor.
func (co *checkout) attach(pooled *pgxpool.Conn) {
	co.pooled = pooled
	co.conn = pooled.Conn()
	data := co.conn.PgConn().CustomData()
	co.session, _ = data[sessionKey].(*session)
	if co.session == nil {
		co.session = &session{prepared: map[string]string{}}
		data[sessionKey] = co.session
	}
	if co.pool.hasAcquireHook {
		co.session.cache.ForgetPath() // The hook may have changed the search_path.
	}
	co.exec.Swap(&co.session.cache) // Move the cached state into the executor. detach swaps it back.
}

// detach returns the connection to the pool. If a transaction is still open, pgxpool closes the connection.
func (co *checkout) detach() error {
	if co.conn != nil {
		co.exec.Swap(&co.session.cache) // Move the cached state back into the session.
		co.pooled.Release()
		co.pooled = nil
		co.conn = nil
		co.session = nil
	}
	co.dismiss()
	return nil
}

// ReplicaCheckedAt returns a pointer to the time when the executor last checked
// whether the physical connection leads to a replica. Without a connection, it
// points to a zero time.
func (co *checkout) ReplicaCheckedAt() *time.Time {
	if co.session == nil {
		return new(time.Time)
	}
	return &co.session.replicaCheckedAt
}

// Replaceable implements exec.Pooled. It reports whether the physical connection can
// be exchanged without the application noticing. That is not so if it is pinned, or
// if a running statement may leave state in the session.
func (co *checkout) Replaceable() bool {
	stateful := func(r exec.Request) bool { return co.exec.LeavesState(r.SQL) || strings.Contains(r.SQL, "search_path") }
	return !co.pinned && !slices.ContainsFunc(co.running, stateful)
}

// Park implements exec.Pooled. It returns the connection to the pool if it is replaceable, and reports whether it did.
func (co *checkout) Park() bool { return co.Replaceable() && co.detach() == nil }

// Discard closes the physical connection, so that the pool does not reuse it.
func (co *checkout) Discard(ctx context.Context) bool {
	_ = co.conn.Close(ctx) // the socket is closed in any case
	return true
}

// Unpark implements exec.Pooled. It acquires a connection for a parked checkout. The pool's hooks see the context
// values of the first acquisition, so that they set up the new session in the same way.
func (co *checkout) Unpark(ctx context.Context, xid string) error {
	return co.acquire(hookContext{ctx, co.hookValues}, xid)
}

// valuer is the part of context.Context that provides values.
type valuer interface{ Value(key any) any }

// hookContext combines the deadline and cancellation of one context with the values of another.
type hookContext struct {
	context.Context
	values valuer
}

func (c hookContext) Value(key any) any { return c.values.Value(key) }

// resolvePrepared returns the SQL of the prepared statement that is named sql, or sql itself if there is no such
// statement. If askServer is true, it also looks the name up on the server, which finds statements that the pool's
// hooks have prepared.
func (co *checkout) resolvePrepared(ctx context.Context, sql string, askServer bool) (string, error) {
	text, known := co.session.prepared[sql]
	if known {
		return text, nil
	}
	if !askServer || strings.ContainsAny(sql, " \t\n") { // text with whitespace is taken to be SQL, not a name
		return sql, nil
	}
	if co.conn.PgConn().TxStatus() == txStatusFailed { // the server would reject the query
		return sql, nil
	}
	const query = "SELECT statement FROM pg_catalog.pg_prepared_statements WHERE name = $1 AND NOT from_sql"
	err := co.conn.QueryRow(ctx, query, sql).Scan(&text)
	if errors.Is(err, pgx.ErrNoRows) {
		return sql, nil
	}
	if err != nil {
		return "", err
	}
	co.session.prepared[sql] = text
	return text, nil
}
