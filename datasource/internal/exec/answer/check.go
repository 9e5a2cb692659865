package answer

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/qiao-tx/qiao/datasource/internal/exec/retry"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
	"github.com/qiao-tx/qiao/internal/hazard"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/rm"
)

const (
	// maxLateRechecks bounds how often rows are read again after the deadline, because they were free but not proven clean.
	maxLateRechecks = 8
	// maxUnconfirmed bounds the answers that a later attempt was to repeat, and has not. A statement whose keys are generated
	// at random never does.
	maxUnconfirmed = 3
	// rollbackWait is how long a rollback may take before the waiter's own locks are suspected.
	rollbackWait = time.Second
)

// ErrWrong is in the error of a statement whose answer is known to be wrong, and which cannot run again.
var ErrWrong = errors.New("the statement has met a row whose undecided change is not committed")

// rerun is how a statement can run again.
type rerun uint8

const (
	// afterEnd: its local transaction has changed nothing and has ended, so the answer can wait for its proof.
	afterEnd rerun = iota
	// afterRestart: the transaction can give its locks up, and must then run the statement again.
	afterRestart
	// withSegment: its segment can be taken back, and leaves the waiting to the single statements.
	withSegment
	// inPlace: it has had no effect, and will see current rows. The transaction keeps its locks.
	inPlace
	// never: it has changed other rows, has aborted the transaction, or would see the same snapshot.
	never
)

// seenSince returns the earliest time whose values the statement may have seen.
func (a *Checker) seenSince(ctx context.Context, d *dependency, how rerun) time.Time {
	if how == afterEnd || how == afterRestart || a.conn.UsesSnapshot(ctx) {
		return a.tx.Began()
	}
	return d.step.Began
}

// proves reports whether the rows have had only committed values since a moment.
func (w *decisionWait) proves(since time.Time) bool {
	return w.obstacle == nil && !w.cleanSince.IsZero() && w.cleanSince.Before(since)
}

// needsLastLook reports whether the rows are free, but the coordinator cannot tell since when. The same answer before
// and after has to do then.
func (w *decisionWait) needsLastLook() bool {
	return w.obstacle == nil && w.cleanSince.IsZero() && !w.waited
}

// check returns nil if the answer stands, and retry.Outdated or Undecided if the statement must run again.
func (a *Checker) check(ctx context.Context, d *dependency, how rerun) error {
	if len(a.accepted) > 0 {
		id := d.identity()
		if reason, ok := a.accepted[id]; ok {
			delete(a.unconfirmed, id)
			return a.undecided(ctx, d, reason)
		}
	}
	read := reader{a.tx, d.step, afterStatement}
	seen := a.seenSince(ctx, d, how)
	if how == afterEnd {
		read.stage = afterTransaction
	} else if d.step.Unlocked && a.conn.LocksGaps(ctx) { // a search in the transaction would lock the gap that the query has spared
		read.stage = beforeStatement
	}
	for waited := false; ; {
		w, err := a.askFor(ctx, d, read)
		if err != nil {
			return err
		}
		if w.holder() != nil && how == withSegment {
			return retry.Outdated
		}
		if w.holder() != nil && how == afterRestart {
			return a.restartAndAwait(ctx, w, seen)
		}
		if w.holder() != nil {
			if err := a.await(ctx, w, how); err != nil {
				return err
			}
		}
		waited = waited || w.waited
		switch {
		case w.obstacle != nil:
			return a.giveUp(ctx, w, how)
		case w.proves(seen), a.pins(ctx, d, how):
			return nil
		case !a.mayRecheck(w):
			return a.undecided(ctx, d, errors.New("its rows keep being rolled back"))
		}
		seen = time.Now()
		switch found, err := d.recheck(ctx, read); {
		case err != nil:
			return err
		case found == sameAnswer && w.needsLastLook():
			return nil
		case found == sameAnswer: // the next request proves it
		case how == never:
			return a.judge(ctx, w, found, waited)
		case w.needsLastLook() && len(a.unconfirmed) >= maxUnconfirmed:
			return a.warn(ctx, d, errors.New("no two of its attempts have given the same answer about the same rows"))
		default:
			return a.runAgain(w, how)
		}
	}
}

func (a *Checker) mayRecheck(w *decisionWait) bool {
	if !w.needsLastLook() && time.Now().After(a.deadline) {
		a.lateRechecks++
	}
	return w.needsLastLook() || a.lateRechecks <= maxLateRechecks
}

func (a *Checker) runAgain(w *decisionWait, how rerun) error {
	if w.needsLastLook() { // which the next attempt is
		a.accept(w.dependency, nil)
		a.unconfirmed[w.identity()] = true
	}
	if how == afterEnd || how == afterRestart {
		return &Undecided{Wait: func() error { return nil }}
	}
	return retry.Outdated
}

// judge decides about an answer that a query has not confirmed, of a statement that cannot run again. It fails only if
// the answer is known to be wrong.
func (a *Checker) judge(ctx context.Context, w *decisionWait, found finding, waited bool) error {
	metHolder := waited || !w.cleanSince.IsZero()
	switch {
	case found == unknown && !metHolder, a.hasCleanSnapshot(ctx, w):
		return nil
	case found == otherAnswer && metHolder:
		return a.conflict(w, &rm.LockConflict{Message: "its holder has just taken back what the statement saw"})
	}
	reason := errors.New("the statement cannot run again, and its rows may have been rolled back meanwhile")
	if !metHolder {
		return a.warn(ctx, w.dependency, reason)
	}
	return a.undecided(ctx, w.dependency, reason)
}

// hasCleanSnapshot reports whether the statement has read a snapshot in which no other transaction has an undo record of
// its rows. Changes outside of the snapshot do not affect the answer.
func (a *Checker) hasCleanSnapshot(ctx context.Context, w *decisionWait) bool {
	if !a.conn.UsesSnapshot(ctx) || !w.read.seesUndoLog() {
		return false
	}
	f := w.footprintOf(a.conn.Source.UndoLog.Others(ctx, w.step.Session, a.state.Scope().XID))
	return f.known && !overlap(&w.locks, &f.moved) && (w.on == existence || !overlap(&w.locks, &f.updated))
}

// pins reports whether the transaction's locks in the database have kept the rows as the statement saw them.
func (a *Checker) pins(ctx context.Context, d *dependency, how rerun) bool {
	caps := d.step.Session.Caps
	return how != afterEnd && !d.step.Unlocked && (!caps.RowLocks || caps.ScanLocks && (d.on == existence || a.conn.LocksGaps(ctx)))
}

// await waits with whatever locks the transaction has. If these keep the holder from rolling back, waiting cannot correct
// the answer. It is still worth it for existence, where a rollback proves the answer wrong.
func (a *Checker) await(ctx context.Context, w *decisionWait, how rerun) error {
	caps := w.step.Session.Caps
	limit := a.timeLeft(w.dependency)
	switch {
	case how == afterEnd:
		return w.await(ctx, limit, limit, true)
	case w.read.aborted(), w.step.Unlocked: // which has released its locks, or taken none
		return w.await(ctx, limit, limit, false)
	case caps.ErrorAborts: // PostgreSQL locks a row that it misses only after it has waited for it
		return w.await(ctx, limit, rollbackWait, false)
	case !caps.RowLocks: // it has locked the whole database
		limit = 0
	case w.on == content:
		limit = min(limit, a.conn.Source.HoldWait)
	}
	return w.await(ctx, limit, 0, false)
}

func (a *Checker) timeLeft(d *dependency) time.Duration {
	if d.step.Statement.Lock.Wait == sqlparse.NoWait {
		return 0
	}
	return time.Until(a.deadline)
}

// restartAndAwait waits without any lock. If that proves the answer, the next attempt may give it again unchecked: at a row
// that writers hand to each other, each attempt would meet a holder.
func (a *Checker) restartAndAwait(ctx context.Context, w *decisionWait, seen time.Time) error {
	limit := a.timeLeft(w.dependency)
	if limit <= 0 || w.waitedInVain(ctx) {
		return a.undecided(ctx, w.dependency, fmt.Errorf("its wait has run out: %w", w.obstacle))
	}
	return &Undecided{Wait: func() error {
		err := w.await(ctx, limit, limit, true)
		if w.obstacle != nil || w.proves(seen) {
			a.accept(w.dependency, w.obstacle)
		}
		return err
	}}
}

func (a *Checker) accept(d *dependency, warning error) {
	if a.accepted == nil {
		a.accepted = map[string]error{}
		a.unconfirmed = map[string]bool{}
	}
	a.accepted[d.identity()] = warning
}

// giveUp follows a wait without a result. The statement fails only if its answer is known to be wrong.
func (a *Checker) giveUp(ctx context.Context, w *decisionWait, how rerun) error {
	if how != afterEnd && w.holderRollsBack() && w.inspected[w.holder().Holder] {
		return a.conflict(w, w.holder())
	}
	return a.undecided(ctx, w.dependency, w.obstacle)
}

func (a *Checker) conflict(w *decisionWait, conflict *rm.LockConflict) error {
	return fmt.Errorf("table %s: %w; roll the local transaction back, and run it again: %w", w.target.Table.Name, ErrWrong, conflict)
}

// undecided is warn where another transaction or a fault is in the way, so that a retry can succeed. Under DecidedAnswers
// the statement fails instead. It does not for rows that cannot be read again, which may be so each time.
// It always fails after a wait that was shortened for the caller, so that a short time-out causes no more undecided answers.
func (a *Checker) undecided(ctx context.Context, d *dependency, reason error) error {
	strict := a.conn.Source.DecidedAnswers || errors.Is(reason, errCallerTimesOut)
	if reason == nil || !strict || errors.Is(reason, errNoReader) {
		return a.warn(ctx, d, reason)
	}
	if !errors.Is(reason, rm.ErrLockConflict) {
		reason = &rm.LockConflict{Message: reason.Error()}
	}
	return fmt.Errorf("table %s: the statement's answer rests on a row that may be undecided; "+
		"roll the local transaction back, and run it again: %w", d.target.Table.Name, reason)
}

// warn lets an answer stand without a proof, unless reason is nil.
func (a *Checker) warn(ctx context.Context, d *dependency, reason error) error {
	if reason != nil {
		hazard.Report(ctx, ext.Hazard{Kind: ext.HazardUndecided, XID: a.state.Scope().XID, Table: d.target.Table.Name, Cause: fmt.Sprintf(
			"a statement on table %s of %s has answered from a row that may be undecided, because %v",
			d.target.Table.Name, protocol.HideCredentials(a.conn.Source.ResourceID), reason)})
	}
	return nil
}
