package answer

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"time"

	"github.com/qiao-tx/qiao/datasource/image"
	"github.com/qiao-tx/qiao/datasource/internal/counter"
	"github.com/qiao-tx/qiao/datasource/internal/exec/rowlock"
	"github.com/qiao-tx/qiao/datasource/internal/exec/strategy"
	"github.com/qiao-tx/qiao/datasource/internal/lockkey"
	"github.com/qiao-tx/qiao/datasource/internal/poolwatch"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
	"github.com/qiao-tx/qiao/internal/backoff"
	"github.com/qiao-tx/qiao/internal/sleep"
	"github.com/qiao-tx/qiao/internal/sqlctx"
	"github.com/qiao-tx/qiao/internal/sqlerr"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/rm"
)

// A statement's answer (its row count, rows or error) may depend on rows that
// another global transaction, their holder, has changed and may still roll back. A
// dependency lists those rows for one table. Its aspect says whether the answer
// depends only on their existence, as after a duplicate key error, or also on their
// content. This file asks the coordinator about such rows, and waits for their
// holders.

// minRequestTimeout is the minimum timeout of a request to the coordinator. It applies even after the statement has used
// up its wait.
const minRequestTimeout = time.Second

// decisionWait waits until the global transactions that hold a dependency's rows have committed or rolled back. It
// polls the coordinator and takes no place in the lock queue, so it does not delay other transactions that want the
// rows.
type decisionWait struct {
	*dependency
	read     reader
	deadline time.Time
	// locks holds the global lock keys of the rows being waited for.
	locks image.Locks
	// A lock group is a set of transactions that may subtract from (debit) the same
	// counter columns under a shared lock. lockGroup is the group whose holders are
	// ignored. It is valid only if sharesLocks is true.
	lockGroup   string
	sharesLocks bool
	// cursor comes from the coordinator's first response, and makes later requests ignore newer transactions. It stays
	// 0 if the coordinator does not support that.
	cursor int64
	// holderChangedExistence has an entry for the XID of each holder whose undo records have been read. The value is
	// true if the holder has inserted or deleted one of the rows, or changed its unique values.
	holderChangedExistence map[string]bool

	// obstacle is nil if the rows were free at the last response. Otherwise it is the lock conflict, or the error that
	// prevented a response.
	obstacle error
	// cleanSince is the time since which the rows have had no dirty value, that is, no value that was rolled back or
	// replaced by a later branch. It is zero if the coordinator cannot know.
	cleanSince time.Time
	// waited is true once await has been called.
	waited bool
}

// askCoordinator computes the lock keys of a dependency's rows, and asks the coordinator whether they are free. It does not
// wait; the returned decisionWait holds the response.
func (a *Checker) askCoordinator(ctx context.Context, d *dependency, read reader) (*decisionWait, error) {
	w := &decisionWait{dependency: d, read: read, deadline: a.deadline}
	switch locks, err := d.lockKeys(ctx, read); {
	case err == nil:
		w.locks = locks
	case !errors.Is(err, errRowsUnreadable):
		return nil, err
	case !isImpossibleValue(err):
		w.obstacle = err
		return w, nil
	}
	if s := d.step; s.Threshold() && !validatesAnswer(ctx, d.step) && s.Locks.CoordinatorShares(ctx) {
		// A threshold update tests whether a counter has reached a bound, as in
		// WHERE n <= 0. Ignore pending debits, because their rollback cannot make
		// such an update match.
		w.lockGroup = counter.Group(d.target.Table)
		w.sharesLocks = true
		w.locks = s.Journal.WithoutOwn(w.locks)
	}
	w.ask(ctx)
	if !validatesAnswer(ctx, d.step) { // The coordinator must record all rows.
		w.ignoreUpdatedRows(ctx)
	}
	return w, ctx.Err()
}

// isImpossibleValue reports whether a search has failed on a value that no row can have, which is no obstacle.
func isImpossibleValue(err error) bool {
	const cannotConvertText = 1267 // MySQL's "Illegal mix of collations"
	return sqlerr.BadValue(err) || sqlerr.MySQLNumber(err) == cannotConvertText
}

func (w *decisionWait) keys() lockkey.Set {
	if w.sharesLocks {
		return lockkey.Shared(w.lockGroup, w.locks.String())
	}
	return lockkey.Exclusive(w.locks.String())
}

func (w *decisionWait) owner(ctx context.Context) string { return w.step.Locks.Owner(ctx) }

// ask asks the coordinator once whether the rows are free, and updates obstacle, cursor and cleanSince.
func (w *decisionWait) ask(ctx context.Context) {
	source := w.step.Session.Source
	keys := w.keys()
	decided := ext.Decided{CleanFor: math.MaxInt64} // without keys, no row can have been dirty
	w.obstacle = nil
	if !keys.Empty() {
		timeout := withinDeadline(ctx, max(time.Until(w.deadline), minRequestTimeout))
		ctx, cancel := context.WithTimeout(ctx, timeout)
		defer cancel()
		query := ext.CheckDecided{Shared: keys.SharedBytes(), Groups: keys.Groups()}
		if validatesAnswer(ctx, w.step) {
			query.Statement = summaryOf(w.step)
		}
		if w.waited {
			query.Cursor = w.cursor
		}
		decided, w.obstacle = source.Optional.DecisionChecker.CheckDecided(ctx, w.owner(ctx), source.ResourceID, keys.String(), query)
	}
	w.cursor = cmp.Or(w.cursor, decided.Cursor)
	w.cleanSince = time.Time{}
	if decided.CleanFor > 0 {
		w.cleanSince = time.Now().Add(-min(decided.CleanFor, 24*time.Hour)) // CleanFor may be centuries.
	}
}

// validatesAnswer reports whether the rows that a statement leaves unchanged count as repeatable reads.
func validatesAnswer(ctx context.Context, s *strategy.Step) bool {
	return s.State.Scope().Repeatable() && !sqlctx.AllowsDirty(ctx) && !sqlctx.IsBookkeeping(ctx)
}

// summaryOf returns the text of any statement without its values, as the coordinator quotes it.
func summaryOf(s *strategy.Step) string {
	return protocol.Truncate(sqlparse.WithoutValues(s.Session.Dialect.ID(), s.Session.QuoteMode(), s.Request.SQL), ext.MaxQueryText)
}

// withinDeadline limits a wait to half of the time that ctx has left, so that the caller can still finish its work.
func withinDeadline(ctx context.Context, wait time.Duration) time.Duration {
	if deadline, ok := ctx.Deadline(); ok {
		return min(wait, time.Until(deadline)/2)
	}
	return wait
}

// holder returns the lock conflict from the last response, which names the unfinished transaction that holds a row. It
// returns nil if there was no conflict.
func (w *decisionWait) holder() *rm.LockConflict {
	conflict, _ := errors.AsType[*rm.LockConflict](w.obstacle)
	return conflict
}

// holderRollsBack reports whether the holder is rolling back. Its rollback may need the rows, so waiting helps only if
// the waiter holds no database locks.
func (w *decisionWait) holderRollsBack() bool {
	conflict := w.holder()
	return conflict != nil && conflict.FailFast && !conflict.Deadlock
}

// ignoreUpdatedRows stops waiting for rows that their holders have only updated, if the answer depends only on the rows'
// existence. It reads each holder's undo records, removes these rows from locks, and asks the coordinator about the
// rest.
func (w *decisionWait) ignoreUpdatedRows(ctx context.Context) {
	w.holderChangedExistence = map[string]bool{}
	for w.aspect == existence && w.holder() != nil {
		holder := w.holder().Holder
		if _, done := w.holderChangedExistence[holder]; done || holder == "" {
			return
		}
		f := w.footprintOf(w.step.Session.UndoRecords(ctx, holder, w.read.seesUndoLog()))
		w.holderChangedExistence[holder] = overlap(&w.locks, &f.existenceChanged)
		w.locks = w.locks.Without(&f.updated)
		w.ask(ctx) // Ask even if no row was removed. The undo records may be missing because the holder has just finished.
	}
}

// await polls until the rows are free, a deadlock is reported, or the time is up. It leaves the outcome in w.obstacle,
// and returns an error only if ctx has ended or the connection cannot be regained.
//
// It waits for at most limit, and for at most rollbackLimit once the holder is rolling back. idle is true if the
// connection has no open transaction.
func (w *decisionWait) await(ctx context.Context, limit, rollbackLimit time.Duration, idle bool) error {
	source := w.step.Session.Source
	if w.cursor == 0 {
		// This coordinator cannot detect a deadlock with this wait. Give up early, before the transactions that are
		// waiting for this one time out.
		limit /= 2
	}
	wait := withinDeadline(ctx, limit)
	allowed := w.step.State.Scope().Timeout.LimitWait(wait)
	began := time.Now()
	end := began.Add(allowed)
	waiter := poolwatch.Waiter{XID: w.step.State.Scope().XID, Optional: true}
	// Tell the connection pool about the wait. It may lend an idle connection to
	// others until Unpark.
	waitCtx, pause := rowlock.StartPause(ctx, w.step.Session, waiter, w.locks.String(), idle)
	w.waited = true

	for polls := 0; w.holder() != nil && !w.holder().Deadlock; polls++ {
		if w.holderRollsBack() {
			if rollbackEnd := time.Now().Add(rollbackLimit); rollbackEnd.Before(end) {
				end = rollbackEnd
			}
		}
		if allowed < wait && time.Since(began) >= allowed {
			w.obstacle = fmt.Errorf("its wait has ended early, because the caller is about to time out: %w", w.obstacle)
			break
		}
		if !time.Now().Before(end) {
			w.obstacle = fmt.Errorf("its wait has run out: %w", w.obstacle)
			break
		}
		if polls > 0 { // the first request goes out at once, to make the wait known to the coordinator
			delay := backoff.Delay(polls-1, source.LockPoll/2, 5*source.LockPoll)
			_ = sleep.For(waitCtx, min(delay, time.Until(end)))
		}
		w.ask(waitCtx)
	}

	_ = pause.End(nil)
	w.obstacle = pause.Explain(w.obstacle)
	if err := pause.Unpark(ctx); err != nil {
		return err
	}
	return ctx.Err()
}
