package answer

import (
	"cmp"
	"context"
	"database/sql"
	"errors"
	"fmt"
	"time"

	"github.com/qiao-tx/qiao/datasource/internal/exec/retry"
	"github.com/qiao-tx/qiao/datasource/internal/exec/rowlock"
	"github.com/qiao-tx/qiao/datasource/internal/exec/session"
	"github.com/qiao-tx/qiao/datasource/internal/exec/strategy"
	"github.com/qiao-tx/qiao/datasource/internal/lockkey"
	"github.com/qiao-tx/qiao/datasource/internal/poolwatch"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/internal/backoff"
	"github.com/qiao-tx/qiao/internal/sleep"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/rm"
)

// maxDirtyRuns is how often a query meets values that are then rolled back before it reserves its rows for the next run.
// At a row that writers hand to each other, it might otherwise never get a clean result.
const maxDirtyRuns = 3

// Query returns only committed values from a plain query, without locking its rows. That is the rule of preset 2; see
// "Committed reads" in datasource/at/DESIGN.md. One Query serves all attempts at a statement.
type Query struct {
	// ReadOnly means that the local transaction is read-only.
	ReadOnly bool
	// Long says whether the query's last result had too many rows for a check. The caller keeps it for the next time.
	Long bool
	// Gap is why the accepted result is not wholly checked, or nil.
	Gap error

	*Checker
	step       *strategy.Step
	selections []*strategy.Selection
	// snapshot means that the local transaction reads from one, and needsCurrent that it will not do for this query.
	snapshot, needsCurrent bool
	// queued means that the query has queued for rows which the transaction is expected to overwrite. reserved has them if it got its turn.
	queued   bool
	reserved lockkey.Set
	// excluded has the keys of rolled-back inserts that the query leaves out of its snapshot.
	excluded     [][]any
	excludedFrom *schema.Table
	// restarted means that the local transaction has begun again for it.
	restarted bool
	dirtyRuns int
	// unmatched counts the rows that the last run has asked for by key and has not got, but that a search then found.
	unmatched int
	// release ends the reservation that follows maxDirtyRuns. It is nil without one.
	release func()
}

// Close follows the last attempt.
func (q *Query) Close() {
	if q.release != nil {
		q.release()
		q.release = nil
	}
}

// Run makes one attempt. An error with a retry.Reason asks for another.
func (q *Query) Run(ctx context.Context, step *strategy.Step) (_ session.Result, err error) {
	if len(q.excluded) > 0 {
		step, err = step.WithoutRows(q.excludedFrom, q.excluded)
		if err != nil {
			return session.Result{}, err
		}
	}
	q.step = step
	q.selections, err = step.PlanSelections(ctx)
	if err != nil {
		return session.Result{}, err
	}
	for _, sel := range q.selections {
		for _, t := range sel.Targets {
			if err := step.VerifyForRead(ctx, t.Table, step.Statement.Reads.Summary); err != nil {
				return session.Result{}, err
			}
		}
	}
	q.snapshot = q.readsSnapshot(ctx)
	r, err := q.read(ctx)
	if err != nil {
		return session.Result{}, err
	}
	q.Long = r.IsLong()
	q.Gap = r.gap()
	if r.keys.Empty() {
		return r.Result, nil
	}
	// An unmatched row either fails the query's other conditions, or was inserted just after the query. A second run tells.
	if r.unmatched > q.unmatched && !q.snapshot {
		q.unmatched = r.unmatched
		return session.Result{}, q.runAgain(nil)
	}
	err = q.prove(ctx, r)
	if q.countsRange() && errors.Is(err, errUndecided) { // else two transactions that insert and then count would fail each other
		q.Gap = err
		return r.Result, nil
	}
	return r.Result, err
}

// countsRange reports whether the query only counts rows, and does not name them by a key. Its check is best effort.
func (q *Query) countsRange() bool {
	if len(q.selections) != 1 {
		return false
	}
	sel := q.selections[0]
	return sel.Counts && len(sel.Names(sel.Targets[0])) == 0
}

// prove returns nil once the values of a run are known to be committed, and the coordinator remembers them.
func (q *Query) prove(ctx context.Context, r *reading) error {
	r.request.Queued = q.reserved == r.keys
	r.request.Optional = q.countsRange()
	r.request.MayQueue = !q.queued && q.mayQueue() && !r.keys.HasShared()
	if err := q.ask(ctx, r); err != nil {
		return err
	}
	if keys := r.keysOf(r.checked.QueueFor); !keys.Empty() {
		q.queued = true
		return q.runAgain(func(idle bool) error {
			release, err := q.step.Locks.ReserveForRead(ctx, keys, idle)
			if release != nil {
				q.reserved = keys
			}
			return err
		})
	}
	r.request.MayQueue = false
	if r.holder != nil && q.restartsToWait() {
		r.request.Tables = nil // these values will be discarded
		return q.runAgain(func(idle bool) error { return q.awaitHolders(ctx, r, idle) })
	}
	if err := q.awaitHolders(ctx, r, q.state.Bare()); err != nil {
		return err
	}
	if !r.clean && !q.snapshotIsClean(ctx, r) {
		return q.afterDirtyRun(ctx, r)
	}
	q.step.Journal.NoteRereads(r.rereads)
	for _, table := range r.request.Tables {
		q.step.Locks.NoteRead(table.Table)
	}
	if r.checked.Remembered || len(r.request.Tables) == 0 {
		return nil
	}
	r.request.Proven = true
	return q.ask(ctx, r)
}

// ask sends the run's ext.CheckRead, and puts the answer into r.
func (q *Query) ask(ctx context.Context, r *reading) error {
	source := q.conn.Source
	r.request.AgeMicros = time.Since(r.began).Microseconds()
	rows := ext.CheckDecided{Cursor: r.cursor, Shared: r.keys.SharedBytes(), Groups: r.keys.Groups()}
	decided, checked, err := source.Optional.ReadTracker.CheckRead(ctx, q.state.Scope().XID, source.ResourceID, r.keys.String(), rows, r.request)
	if errors.Is(err, errors.ErrUnsupported) { // another coordinator has taken over
		return retry.NeedsLocks
	}
	holder, held := errors.AsType[*rm.LockConflict](err)
	if err != nil && !held {
		return err
	}
	r.holder = holder
	r.checked = checked
	r.cursor = cmp.Or(r.cursor, decided.Cursor)
	r.clean = !held && decided.CleanFor > time.Since(r.began)
	return nil
}

var errUndecided = errors.New("has read a row whose change is not decided")

// awaitHolders polls until the transactions that have changed the rows are decided. It takes no place in the lock queue,
// so it delays nobody. idle means that the database has no transaction open.
func (q *Query) awaitHolders(ctx context.Context, r *reading, idle bool) error {
	if r.holder == nil {
		return nil
	}
	source := q.conn.Source
	limit := q.state.Scope().Timeout.LimitWait(q.waitLimit())
	blocksHolder := !idle && q.keepsLocks()
	if blocksHolder {
		limit = min(limit, rollbackWait)
	}
	began := time.Now()
	waitCtx, pause := rowlock.StartPause(ctx, q.conn, poolwatch.Waiter{XID: q.state.Scope().XID}, r.keys.String(), idle)
	var err error
	for n := 0; r.holder != nil && err == nil; n++ {
		if r.holder.Deadlock || blocksHolder && r.holder.FailFast || time.Since(began) >= limit {
			err = r.holder
			break
		}
		if n > 0 { // the first request shows the wait to the coordinator
			_ = sleep.For(waitCtx, backoff.Delay(n-1, source.LockPoll/4, max(source.LockPoll/2, min(time.Since(began)/8, 5*source.LockPoll))))
		}
		err = q.ask(waitCtx, r)
	}
	err = pause.End(err)
	if err != nil && ctx.Err() != nil { // the holder is to blame, not the coordinator
		return errors.Join(r.holder, ctx.Err())
	}
	if errors.Is(err, rm.ErrLockConflict) {
		err = fmt.Errorf("the query [%s] %w, and has waited %v: %w",
			r.request.Query, errUndecided, time.Since(began).Round(time.Millisecond), err)
	}
	return cmp.Or(pause.Unpark(ctx), err)
}

// keepsLocks reports whether the local transaction has locked the query's rows, so that their holder cannot roll back.
func (q *Query) keepsLocks() bool {
	if q.conn.Caps.RowLocks {
		return q.conn.Caps.ScanLocks && q.conn.Isolation() == sql.LevelSerializable
	}
	return !q.state.Bare() && !q.ReadOnly // SQLite's write lock
}

// restartsToWait reports whether the query should wait outside of its local transaction, because the holder may need that
// one's locks or, under MaxConns, its connection. The result is discarded then.
func (q *Query) restartsToWait() bool {
	return q.state.Restartable() && !q.state.Bare() && !q.countsRange() && (q.keepsLocks() || q.conn.Source.Watch.MaxConns > 0 && !q.restarted)
}

// mayQueue reports whether the query can wait for a reservation, and then see current rows.
func (q *Query) mayQueue() bool {
	return q.state.Restartable() || !q.keepsLocks() && (!q.snapshot || q.conn.Caps.ScanLocks && !q.ReadOnly)
}

// afterDirtyRun follows a run that may have seen a value which was not committed.
func (q *Query) afterDirtyRun(ctx context.Context, r *reading) error {
	q.dirtyRuns++
	switch stuck := q.snapshot && !q.state.Restartable(); {
	case q.countsRange() && (q.dirtyRuns >= maxDirtyRuns || stuck && !q.maySpare()):
		return fmt.Errorf("it %w, or was just rolled back", errUndecided)
	case stuck && !q.conn.Caps.ScanLocks:
		return fmt.Errorf("the query [%s]: %w; roll the local transaction back, and run it again: %w", r.request.Query, ErrWrong,
			&rm.LockConflict{Message: fmt.Sprintf("its snapshot may have values of rows %.200s that were rolled back", r.keys)})
	case stuck && !q.maySpare() && q.excludeUndoneInserts(ctx):
		return q.failure(retry.ReadAgain)
	case q.dirtyRuns < maxDirtyRuns || !q.mayQueue():
		return q.runAgain(nil)
	}
	return q.runAgain(func(idle bool) (err error) {
		q.Close()
		q.release, err = q.step.Locks.ReserveForRead(ctx, lockkey.Exclusive(r.keys.String()), idle)
		return err
	})
}

// runAgain returns the error that has the query run again on current rows, after wait if that is not nil.
func (q *Query) runAgain(wait func(idle bool) error) error {
	restart := q.state.Restartable() && (q.snapshot || wait != nil)
	if wait == nil {
		wait = func(bool) error { return nil }
	}
	if restart {
		q.restarted = true
		return &Undecided{Wait: func() error { return wait(true) }, Cause: q.failure(retry.ReadAfterRestart)}
	}
	q.needsCurrent = q.snapshot
	return cmp.Or(wait(false), q.failure(retry.ReadAgain))
}

// failure asks for another attempt, in the words that the application sees after the last one.
func (q *Query) failure(reason retry.Reason) error {
	return fmt.Errorf("%w: the query [%s]: %w", rm.ErrLockConflict, q.step.Statement.Reads.Summary, reason)
}
