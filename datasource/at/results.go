package at

import (
	"context"
	"database/sql/driver"
	"sync/atomic"

	"github.com/qiao-tx/qiao/datasource/internal/exec"
	"github.com/qiao-tx/qiao/datasource/wrap"
)

// database/sql locks a connection in RowsAffected and LastInsertId, even after the connection has returned to the pool. If its
// next user waits for the row of that result, each waits for the other. So a connection with such an unread result is
// retired: database/sql closes it, and a new one takes over its physical connection.
//
// Most results are read at once or never, and retiring has a cost. So a calm pool retires a connection only when another
// transaction is about to get it.

// watchedResult is the result of a write in a global transaction. It records whether the application has read it.
type watchedResult struct {
	driver.Result
	read atomic.Bool
}

func (r *watchedResult) RowsAffected() (int64, error) {
	r.read.Store(true)
	return r.Result.RowsAffected()
}

func (r *watchedResult) LastInsertId() (int64, error) {
	r.read.Store(true)
	return r.Result.LastInsertId()
}

// results describes the results that a database/sql connection has returned to the latest global transaction that used it.
type results struct {
	scope  exec.Scope
	latest *watchedResult
	// skipped is true if an earlier result was still unread at the next write.
	skipped bool
}

// pending reports whether the application may still read one of the results.
func (r *results) pending() bool {
	if r.latest == nil || (r.latest.read.Load() && !r.skipped) {
		return false
	}
	return !r.scope.Caller.Ended()
}

// summaryOf converts the executor's result to a driver.Result. The result of an explicit transaction is seldom read after its
// commit, so it is watched only if the transaction holds a contended row.
func (c *conn) summaryOf(scope exec.Scope, result exec.Result, err error) (driver.Result, error) {
	if err != nil {
		return nil, err
	}
	if scope.XID == "" || (!c.exec.Idle() && !c.inner.res.source.Watch.HoldsContended(scope.XID)) {
		return result.Summary, nil
	}
	c.results = results{scope: scope, latest: &watchedResult{Result: result.Summary}, skipped: c.results.pending()}
	return c.results.latest, nil
}

// mustRetireOnReturn reports whether a connection that returns to the pool should be retired at once. If callers queue for the
// connection or for the result's row, the next user may get in between two calls of the result's methods.
func (c *conn) mustRetireOnReturn() bool {
	if c.inner.stateful || !c.results.pending() {
		return false
	}
	watch := c.inner.res.source.Watch
	callersQueue, _ := watch.CallersQueue()
	return callersQueue || watch.HoldsContended(c.results.scope.XID)
}

// mustRetireBeforeReuse reports whether a connection should be refused to the caller with ctx.
//
// database/sql makes three attempts to get a connection, and the third opens a new one unless it has to queue. So a refusal is
// safe only if callers are known not to queue.
func (c *conn) mustRetireBeforeReuse(ctx context.Context) bool {
	if c.inner.stateful || !c.results.pending() || wrap.XID(ctx) == c.results.scope.XID {
		return false
	}
	callersQueue, known := c.inner.res.source.Watch.CallersQueue()
	return known && !callersQueue
}
