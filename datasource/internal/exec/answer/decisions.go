package answer

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/qiao-tx/qiao/datasource/image"
	"github.com/qiao-tx/qiao/datasource/internal/counter"
	"github.com/qiao-tx/qiao/datasource/internal/exec/rowlock"
	"github.com/qiao-tx/qiao/datasource/internal/lockkey"
	"github.com/qiao-tx/qiao/datasource/internal/lru"
	"github.com/qiao-tx/qiao/datasource/internal/poolwatch"
	"github.com/qiao-tx/qiao/internal/backoff"
	"github.com/qiao-tx/qiao/internal/sleep"
	"github.com/qiao-tx/qiao/internal/sqlerr"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/rm"
)

// leastQueryWait is how long the coordinator has for an answer although the statement's wait is used up.
const leastQueryWait = time.Second

// decisionWait is a wait for the decisions of the transactions that hold the rows of a dependency. It polls, and takes no
// place in the queue, so it keeps nobody from the rows.
type decisionWait struct {
	*dependency
	read     reader
	slow     *SlowHolders
	deadline time.Time
	locks    image.Locks
	// group is the lock group whose members are no obstacle, if shares.
	group  string
	shares bool
	cursor int64
	// inspected has the holders whose undo records have been read, and whether these show that one has moved a row.
	inspected map[string]bool

	// obstacle is nil if the rows were free at the last answer. Otherwise it is a lock conflict, or the lack of an answer.
	obstacle error
	// cleanSince is from when on they have had no dirty value, or zero if the coordinator cannot know.
	cleanSince time.Time
	waited     bool
}

// askFor finds the locks of a dependency's rows, and asks the coordinator once.
func (a *Checker) askFor(ctx context.Context, d *dependency, read reader) (*decisionWait, error) {
	w := &decisionWait{dependency: d, read: read, slow: a.slow, deadline: a.deadline}
	switch locks, err := d.lockKeys(ctx, read); {
	case err == nil:
		w.locks = locks
	case !errors.Is(err, errNoReader):
		return nil, err
	case !sqlerr.BadValue(err): // which no row can have
		w.obstacle = err
		return w, nil
	}
	if s := d.step; s.Threshold() && s.Locks.CoordinatorShares(ctx) { // no rollback of a debit can make it match
		w.group = counter.Group(d.target.Table)
		w.shares = true
		w.locks = s.Journal.WithoutOwn(w.locks)
	}
	w.ask(ctx)
	w.passUpdaters(ctx)
	return w, ctx.Err()
}

func (w *decisionWait) keys() lockkey.Set {
	if w.shares {
		return lockkey.Shared(w.group, w.locks.String())
	}
	return lockkey.Exclusive(w.locks.String())
}

func (w *decisionWait) owner(ctx context.Context) string { return w.step.Locks.Owner(ctx) }

func (w *decisionWait) ask(ctx context.Context) {
	source := w.step.Session.Source
	keys := w.keys()
	decided := ext.Decided{CleanFor: math.MaxInt64}
	w.obstacle = nil
	if !keys.Empty() {
		ctx, cancel := context.WithTimeout(ctx, withinDeadline(ctx, max(time.Until(w.deadline), leastQueryWait)))
		defer cancel()
		query := ext.CheckDecided{Shared: keys.SharedBytes(), Groups: keys.Groups()}
		if w.waited {
			query.Cursor = w.cursor
		}
		decided, w.obstacle = source.Optional.DecisionChecker.CheckDecided(ctx, w.owner(ctx), source.ResourceID, keys.String(), query)
	}
	if w.shares && decided.Cursor == 0 && w.holder() != nil { // an older coordinator would have it wait for every debit
		w.obstacle = nil
	}
	w.cursor = cmp.Or(w.cursor, decided.Cursor)
	w.cleanSince = time.Time{}
	if decided.CleanFor > 0 {
		w.cleanSince = time.Now().Add(-min(decided.CleanFor, 24*time.Hour))
	}
}

// withinDeadline shortens a wait, so that the caller keeps half of its time for the rest of its work.
func withinDeadline(ctx context.Context, wait time.Duration) time.Duration {
	if deadline, ok := ctx.Deadline(); ok {
		return min(wait, time.Until(deadline)/2)
	}
	return wait
}

// holder returns the conflict with a transaction that has not finished, or nil.
func (w *decisionWait) holder() *rm.LockConflict {
	conflict, _ := errors.AsType[*rm.LockConflict](w.obstacle)
	return conflict
}

// holderRollsBack reports whether waiting is of use only without locks in the database.
func (w *decisionWait) holderRollsBack() bool {
	conflict := w.holder()
	return conflict != nil && conflict.FailFast && !conflict.Deadlock
}

// waitedInVain reports whether the transaction has given this holder up before.
func (w *decisionWait) waitedInVain(ctx context.Context) bool {
	return w.slow.has(w.owner(ctx), w.holder().Holder)
}

// passUpdaters drops the rows whose existence their holders have not touched, and asks for the others.
func (w *decisionWait) passUpdaters(ctx context.Context) {
	w.inspected = map[string]bool{}
	for w.on == existence && w.holder() != nil {
		holder := w.holder().Holder
		if _, done := w.inspected[holder]; done || holder == "" {
			return
		}
		f := w.footprintOf(w.step.Session.UndoRecords(ctx, holder, w.read.seesUndoLog()))
		w.inspected[holder] = overlap(&w.locks, &f.moved)
		w.locks = w.locks.Without(&f.updated)
		w.ask(ctx) // also if nothing was dropped: the records may be gone because the holder has just finished
	}
}

// errCallerTimesOut marks a wait that was shortened for the time-out of the handler's caller.
var errCallerTimesOut = errors.New("its wait has ended early, because the caller is about to time out")

// await polls until the rows are free, or until a deadlock. It takes at most limit, and at most forRollback once their
// holder rolls back. idle means that the connection has no transaction open.
func (w *decisionWait) await(ctx context.Context, limit, forRollback time.Duration, idle bool) error {
	source := w.step.Session.Source
	owner := w.owner(ctx)
	if w.cursor == 0 { // this coordinator sees no deadlock, so those who wait for the caller must be the last to give up
		limit /= 2
	}
	wait := withinDeadline(ctx, limit)
	allowed := w.step.State.Scope().Timeout.LimitWait(wait)
	began := time.Now()
	end := began.Add(allowed)
	waitCtx, p := rowlock.StartPause(ctx, w.step.Session, poolwatch.Waiter{XID: w.step.State.Scope().XID, Optional: true}, w.locks.String(), idle)
	w.waited = true
	for n := 0; w.holder() != nil && !w.holder().Deadlock; n++ {
		if w.holderRollsBack() {
			end = slices.MinFunc([]time.Time{end, time.Now().Add(forRollback)}, time.Time.Compare)
		}
		if allowed < wait && time.Since(began) >= allowed {
			w.obstacle = fmt.Errorf("%w: %w", errCallerTimesOut, w.obstacle)
			break
		}
		if !time.Now().Before(end) || w.waitedInVain(ctx) {
			w.obstacle = fmt.Errorf("its wait has run out: %w", w.obstacle)
			break
		}
		if n > 0 { // the first request shows the wait to the coordinator
			_ = sleep.For(waitCtx, min(backoff.Delay(n-1, source.LockPoll/2, 5*source.LockPoll), time.Until(end)))
		}
		w.ask(waitCtx)
	}
	cutShort := errors.Is(w.obstacle, errCallerTimesOut) // the holder need not be slow
	if holder := w.holder(); holder != nil && !cutShort && (holder.Deadlock || !holder.FailFast && limit > source.HoldWait) {
		w.slow.add(owner, holder.Holder)
	}
	_ = p.End(nil)
	w.obstacle = p.Explain(w.obstacle)
	return cmp.Or(p.Unpark(ctx), ctx.Err())
}

// SlowHolders remembers for whom recent transactions have waited in vain, so that a loop over many rows waits only once.
type SlowHolders struct {
	mu    sync.Mutex
	pairs lru.Cache[bool]
}

func (s *SlowHolders) add(waiter, holder string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if waiter != "" {
		s.pairs.Take(waiter + " " + holder)
		s.pairs.Put(waiter+" "+holder, true)
	}
}

func (s *SlowHolders) has(waiter, holder string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	_, found := s.pairs.Take(waiter + " " + holder)
	if found {
		s.pairs.Put(waiter+" "+holder, true)
	}
	return found
}
