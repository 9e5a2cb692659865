package answer

import (
	"cmp"
	"context"
	"database/sql"
	"errors"
	"fmt"
	"regexp"
	"strings"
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

// maxDirtyRuns is the number of runs that may see rolled-back values before the query reserves its rows for the next
// run. Without a reservation, it might never get a clean result from a row that writers pass from one to the next.
const maxDirtyRuns = 3

// Query runs a plain query so that it returns only committed values, without locking
// its rows. This is the guarantee of the safeguard CommittedReads; see
// "Committed reads" in datasource/at/DESIGN.md.
//
// Each attempt runs the query with hidden key columns, and asks the coordinator about the rows that it has read. If
// another transaction holds a row, the query waits for its decision. The result is accepted if no row has had a dirty
// value (a value that was rolled back, or replaced by a later branch) since the query began. Otherwise the query runs
// again. One Query serves all attempts at a statement.
//
// The coordinator also records the accepted read, so that it can refuse a later
// write that is based on outdated values. To reserve rows is to queue for them at
// the coordinator, which keeps other writers away for a while. A local transaction
// is restartable if the application has seen no result from it yet. It is bare if it
// is a single query without BEGIN.
type Query struct {
	// ReadOnly is true if the local transaction is read-only.
	ReadOnly bool
	// Untracked is true if the coordinator does not track reads. The query then takes global locks; see proveByLocks.
	Untracked bool
	// Long is true if the query's last result had too many rows to check. The caller saves it for the next execution of
	// the same query.
	Long bool
	// Gap is the reason why the accepted result was not fully checked, or nil.
	Gap error

	*Checker
	step *strategy.Step
	// selections holds the query's SELECTs, including its subqueries.
	selections []*strategy.Selection
	// usesSnapshot is true if the local transaction reads from a snapshot. needsCurrentRows is true if that snapshot is
	// too old for this query.
	usesSnapshot, needsCurrentRows bool
	// queued is true if the query has queued for rows that its transaction is expected to overwrite. reserved holds
	// these rows if the reservation was granted.
	queued   bool
	reserved lockkey.Set
	// excluded holds the primary keys of rolled-back inserts into the table excludedFrom. The snapshot still shows
	// these rows, so the query filters them out.
	excluded     [][]any
	excludedFrom *schema.Table
	// restarted is true if the local transaction has been restarted for this query.
	restarted bool
	// failedWait is the error of a count's wait after a restart. The next run's count is accepted without another wait.
	failedWait error
	// dirtyRuns counts the runs that may have seen rolled-back values, or half of a transaction.
	dirtyRuns int
	// unmatched counts the rows that the last run named by key and did not return, but that a later search found.
	unmatched int
	// release ends the reservation made after maxDirtyRuns. It is nil if there is no such reservation.
	release func()
	// lastReserved holds the rows of the latest reservation request.
	// justReserved is true for the first run after its grant.
	lastReserved lockkey.Set
	justReserved bool
	// free holds the rows that an Untracked query has locked or waited for, and freeSince is the time at which it did.
	free      lockkey.Set
	freeSince time.Time
}

// Close releases the reservation made after maxDirtyRuns, if any. Call it after the last attempt.
func (q *Query) Close() {
	if q.release != nil {
		q.release()
		q.release = nil
	}
}

// Run makes one attempt at the query. If the error wraps a retry.Reason, the caller should make another attempt.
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
		sel.Counts = sel.Counts && !q.repeatable() && !q.testsStateOfRow(sel) // Otherwise, a count is checked like any aggregate.
		for _, t := range sel.Targets {
			if err := step.VerifyForRead(ctx, t.Table, step.Statement.Reads.Summary); err != nil {
				return session.Result{}, err
			}
		}
	}

	prove := q.prove
	if q.Untracked {
		prove = q.proveByLocks
		if err := step.ChooseSharing(ctx, q.selections); err != nil {
			return session.Result{}, err
		}
	}

	q.usesSnapshot = q.readsSnapshot(ctx)
	r, err := q.runOnce(ctx)
	if err != nil {
		return session.Result{}, err
	}
	q.Long = r.IsLong()
	q.Gap = q.uncheckedReason(r)
	if r.keys.Empty() && (q.Untracked || r.Partial) {
		return r.Result, nil
	}
	if r.keys.Empty() {
		r.request.Proven = true
		return r.Result, q.record(ctx, step, true /* tracked */, r)
	}
	// An unmatched row either fails the query's other conditions, or was inserted just after the query. A second run
	// distinguishes the two cases.
	if r.unmatched > q.unmatched && !q.usesSnapshot {
		q.unmatched = r.unmatched
		return session.Result{}, q.runAgain(nil)
	}
	err = prove(ctx, r)
	if q.countsRange() && errors.Is(err, errUndecided) {
		// Accept the unchecked count. Otherwise two transactions that each insert a row and then count would make each
		// other fail.
		q.Gap = err
		return r.Result, nil
	}
	return r.Result, err
}

// countsRange reports whether the query only counts rows that it does not name by key, as in SELECT COUNT(*) FROM t
// WHERE n > 5. The check of this kind of query is best effort.
func (q *Query) countsRange() bool {
	if len(q.selections) != 1 {
		return false
	}
	sel := q.selections[0]
	return sel.Counts && len(sel.Names(sel.Targets[0])) == 0
}

var (
	conjunction = regexp.MustCompile(`(?i)\bAND\b`)
	threshold   = regexp.MustCompile(`(?i)[<>]|\bBETWEEN\b`)
)

// testsStateOfRow reports whether a count asks if one row is in a certain state, as in WHERE id = 1 AND state = 'open'.
// A threshold such as n > 0 is no state, because most changes of n leave the answer as it is.
func (q *Query) testsStateOfRow(sel *strategy.Selection) bool {
	text := strings.ReplaceAll(q.step.Statement.Reads.Summary, "<>", "!=")
	return conjunction.MatchString(text) && !threshold.MatchString(text) && len(sel.Targets) == 1 && len(sel.Names(sel.Targets[0])) == 1
}

// prove checks the run r with the coordinator, and waits for the holders of its rows. It returns nil once the values
// are known to be committed, and the coordinator has recorded the read. Otherwise it returns an error that asks for
// another attempt or fails the query.
func (q *Query) prove(ctx context.Context, r *queryRun) error {
	r.request.From = q.fromTables()
	// Tell the coordinator whether the rows are already reserved, whether the query
	// goes on after a failed wait, and whether it could reserve its rows and run
	// again.
	r.request.Queued = q.reserved == r.keys
	r.request.Optional = q.countsRange()
	r.request.MayQueue = !q.queued && q.mayQueue() && !r.keys.HasShared()
	if err := q.ask(ctx, r); err != nil {
		return err
	}

	// The coordinator may ask the query to queue for rows that its transaction is expected to overwrite.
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

	// Wait until no other transaction holds the rows.
	if r.holder != nil && q.failedWait != nil {
		return q.failedWait
	}
	if r.holder != nil && q.restartsToWait() {
		r.request.Tables = nil // the result will be discarded, so the coordinator need not record it
		return q.runAgain(func(idle bool) error {
			err := q.awaitHolders(ctx, r, idle)
			if q.countsRange() && errors.Is(err, errUndecided) {
				q.failedWait = err
				return nil
			}
			return err
		})
	}
	if err := q.awaitHolders(ctx, r, q.state.Bare() /* idle */); err != nil {
		return err
	}
	if !r.clean && q.repeatable() { // Committed values are not enough. They must be the latest.
		return q.afterOverlappingCommit(ctx, r)
	}
	if !r.clean && !q.snapshotIsClean(ctx, r) {
		return q.afterDirtyRun(ctx, r)
	}
	if r.fractured && !q.acceptsFractured(ctx, r) {
		return q.afterOverlappingCommit(ctx, r)
	}

	// The values are committed. Record the read in the transaction, and at the coordinator unless it has already done
	// so.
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

// ask sends the run's ext.CheckRead request, and stores the response in r.
func (q *Query) ask(ctx context.Context, r *queryRun) error {
	source := q.conn.Source
	r.request.AgeMicros = time.Since(r.began).Microseconds()
	rows := ext.CheckDecided{Cursor: r.cursor, Shared: r.keys.SharedBytes(), Groups: r.keys.Groups()}
	decided, checked, err := source.Optional.ReadTracker.CheckRead(ctx, q.state.Scope().XID, source.ResourceID, r.keys.String(), rows, r.request)
	if errors.Is(err, errors.ErrUnsupported) { // a coordinator that does not track reads has taken over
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
	r.fractured = checked.WholeForMicros != 0 && checked.WholeForMicros <= time.Since(r.began).Microseconds()
	return rowlock.InvalidError(checked.Invalid)
}

var errUndecided = errors.New("has read a row whose change is not decided")

// awaitHolders polls until the transactions that have changed the rows are decided. It takes no place in the lock
// queue, so it delays no other transaction. idle is true if the connection has no open transaction.
func (q *Query) awaitHolders(ctx context.Context, r *queryRun, idle bool) error {
	if r.holder == nil {
		return nil
	}
	limit := q.state.Scope().Timeout.LimitWait(q.waitLimit())
	blocksHolder := !idle && q.keepsLocks()
	if blocksHolder {
		limit = min(limit, rollbackWait)
	}

	began := time.Now()
	waitCtx, pause := rowlock.StartPause(ctx, q.conn, poolwatch.Waiter{XID: q.state.Scope().XID}, r.keys.String(), idle)
	err := q.pollHolders(waitCtx, r, began, limit, blocksHolder)
	err = pause.End(err)
	if err != nil && ctx.Err() != nil { // report the holder, so that the timeout is not blamed on the coordinator
		return errors.Join(r.holder, ctx.Err())
	}
	if errors.Is(err, rm.ErrLockConflict) {
		err = fmt.Errorf("the query [%s] %w, and has waited %v: %w",
			r.request.Query, errUndecided, time.Since(began).Round(time.Millisecond), err)
	}
	if unparkErr := pause.Unpark(ctx); unparkErr != nil {
		return unparkErr
	}
	return err
}

// pollHolders asks the coordinator repeatedly, until no transaction holds the rows of r. It returns the lock
// conflict if waiting cannot help, or if limit has passed since began. blocksHolder is true if the local
// transaction's database locks would block the holder's rollback.
func (q *Query) pollHolders(ctx context.Context, r *queryRun, began time.Time, limit time.Duration, blocksHolder bool) error {
	interval := q.conn.Source.LockPoll
	for polls := 0; r.holder != nil; polls++ {
		blocksRollback := blocksHolder && r.holder.FailFast // FailFast means that the holder is rolling back.
		if r.holder.Deadlock || blocksRollback || time.Since(began) >= limit {
			return r.holder
		}
		if polls > 0 { // the first request goes out at once, to make the wait known to the coordinator
			// The longest delay grows with the time already waited.
			maxDelay := max(interval/2, min(time.Since(began)/8, 5*interval))
			_ = sleep.For(ctx, backoff.Delay(polls-1, interval/4, maxDelay))
		}
		if err := q.ask(ctx, r); err != nil {
			return err
		}
	}
	return nil
}

// keepsLocks reports whether the local transaction holds database locks on the query's rows, which would block their
// holder's rollback.
func (q *Query) keepsLocks() bool {
	if q.conn.Caps.RowLocks {
		return q.conn.Caps.ScanLocks && q.conn.Isolation() == sql.LevelSerializable
	}
	return !q.state.Bare() && !q.ReadOnly // SQLite's write lock
}

// restartsToWait reports whether the query should roll its local transaction back before it waits, and discard its
// result. The holder may need that transaction's locks or, in a limited pool, its connection.
func (q *Query) restartsToWait() bool {
	if !q.state.Restartable() || q.state.Bare() {
		return false
	}
	if q.countsRange() { // Its check is best effort, so it must not use up the statement's attempts.
		return q.keepsLocks() && !q.restarted
	}
	if q.keepsLocks() {
		return true
	}
	return q.conn.Source.Watch.Limited() && !q.restarted
}

// mayQueue reports whether the query can safely wait for a reservation, and will see current rows afterwards.
func (q *Query) mayQueue() bool {
	if q.state.Restartable() {
		return true
	}
	if q.keepsLocks() {
		return false
	}
	// In a snapshot, only InnoDB (ScanLocks) offers a way to see current rows afterwards.
	return !q.usesSnapshot || (q.conn.Caps.ScanLocks && !q.ReadOnly)
}

// afterDirtyRun decides how to continue after a run that may have seen an uncommitted value, or half of a
// transaction. It always returns an error, which usually asks for another attempt.
func (q *Query) afterDirtyRun(ctx context.Context, r *queryRun) error {
	q.dirtyRuns++
	// A transaction that cannot restart would read the same snapshot again. On
	// InnoDB, the query can move to a spare connection outside of the transaction,
	// or else filter out rolled-back inserts. Other databases fail the query, unless
	// it only counts a range of rows.
	stuckInSnapshot := q.usesSnapshot && !q.state.Restartable()
	switch {
	case q.countsRange() && (q.dirtyRuns >= maxDirtyRuns || (stuckInSnapshot && !q.canUseSpare())):
		// Run accepts the unchecked count after this error.
		return fmt.Errorf("it %w, or was just rolled back", errUndecided)
	case stuckInSnapshot && !q.conn.Caps.ScanLocks:
		return fmt.Errorf("the query [%s]: %w; roll the local transaction back, and run it again: %w", r.request.Query, ErrWrong,
			&rm.LockConflict{Message: fmt.Sprintf("its snapshot may have values of rows %.200s that were rolled back or are outdated", r.keys)})
	case stuckInSnapshot && !q.canUseSpare() && q.excludeUndoneInserts(ctx):
		return q.retryError(retry.ReadAgain)
	case q.dirtyRuns < maxDirtyRuns || !(q.mayQueue() || (stuckInSnapshot && q.canUseSpare())):
		return q.runAgain(nil)
	}

	// Too many runs were dirty, so reserve the rows before the next run.
	return q.runAgain(func(idle bool) (err error) {
		q.Close()
		q.lastReserved = lockkey.Exclusive(r.keys.String())
		q.release, err = q.step.Locks.ReserveForRead(ctx, q.lastReserved, idle)
		q.justReserved = q.release != nil
		return err
	})
}

// runAgain returns the error that makes the query run again on current rows. If wait is not nil, it is called before
// that run.
func (q *Query) runAgain(wait func(idle bool) error) error {
	restart := q.state.Restartable() && (q.usesSnapshot || wait != nil)
	if wait == nil {
		wait = func(bool) error { return nil }
	}
	if restart {
		q.restarted = true
		return &Undecided{Wait: func() error { return wait(true /* idle */) }, Cause: q.retryError(retry.ReadAfterRestart)}
	}
	q.needsCurrentRows = q.usesSnapshot
	if err := wait(false /* idle */); err != nil {
		return err
	}
	return q.retryError(retry.ReadAgain)
}

// retryError returns an error that asks for another attempt for the given reason. The application sees its message if no
// attempt is left.
func (q *Query) retryError(reason retry.Reason) error {
	return fmt.Errorf("%w: the query [%s]: %w", rm.ErrLockConflict, q.step.Statement.Reads.Summary, reason)
}
