package answer

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/qiao-tx/qiao/datasource/internal/exec/retry"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
	"github.com/qiao-tx/qiao/internal/hazard"
	"github.com/qiao-tx/qiao/internal/sqlerr"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/rm"
)

// A statement's answer is its row count, its rows or its error. The answer may
// depend on a row that another global transaction, the holder, has changed and may
// still roll back. For example, an INSERT fails with a duplicate key on a row that
// the holder has inserted. A dependency lists such rows of one table, and says
// whether the answer depends only on their existence or also on their content.
//
// This file checks one dependency. It asks the coordinator whether the rows have a
// holder, and waits if they do. The answer is then "proven" if the rows have had
// only committed values since the statement saw them. Without that proof, the rows
// are read again (a recheck). If the answer would now be different, the statement
// runs again where it can.
//
// A decisionWait holds the coordinator's latest response. Its obstacle is nil if the
// rows are free, and is otherwise the lock conflict or the request's error.

const (
	// maxLateRechecks limits how often rows are read again after the deadline. A recheck happens when the rows are
	// free, but the coordinator cannot prove that the statement saw committed values.
	maxLateRechecks = 8
	// maxUnconfirmed limits the answers that a later attempt was expected to repeat but did not. Without a limit, a
	// statement with randomly generated keys would run forever, because it never repeats an answer.
	maxUnconfirmed = 3
	// rollbackWait is how long to wait for a holder's rollback before assuming that the waiter's own database locks are
	// blocking it.
	rollbackWait = time.Second
)

// ErrWrong is wrapped in the error of a statement whose answer is known to be wrong, and which cannot run again.
var ErrWrong = errors.New("the statement has met a row whose undecided change is not committed")

// rerunMode describes how a statement can be run again if its answer turns out to be outdated. It also determines which
// locks are held while the check waits.
type rerunMode uint8

const (
	// rerunAfterEnd means that the statement's local transaction has changed nothing and has already ended. The check
	// can wait without locks, and keep the answer if it is proven.
	rerunAfterEnd rerunMode = iota
	// rerunAfterRestart means that the transaction can release its locks by a restart. The statement must then run again in
	// any case.
	rerunAfterRestart
	// rerunWithSegment means that the statement's segment of a batch can be rolled back. The statements then run one by one,
	// and do any waiting individually.
	rerunWithSegment
	// rerunInPlace means that the statement has had no effect, and will see current rows if it runs again. The transaction
	// keeps its locks while it waits.
	rerunInPlace
	// rerunNever means that the statement cannot run again: it has changed other rows, has aborted the transaction, or
	// would see the same snapshot.
	rerunNever
)

// seenSince returns the earliest time from which the statement may have seen row values. That is the start of the
// transaction if it may read from a snapshot or consists of this call only, and otherwise the start of the statement.
func (a *Checker) seenSince(ctx context.Context, d *dependency, mode rerunMode) time.Time {
	if mode == rerunAfterEnd || mode == rerunAfterRestart || a.conn.UsesSnapshot(ctx) {
		return a.tx.Began()
	}
	return d.step.Began
}

// isCleanSince reports whether the rows are free and have had only committed values since the given time.
func (w *decisionWait) isCleanSince(since time.Time) bool {
	return w.obstacle == nil && !w.cleanSince.IsZero() && w.cleanSince.Before(since)
}

// needsConfirmingRead reports whether the rows were free at the first request, but the coordinator cannot say for how
// long they have had only committed values. No proof is possible then. Instead, the answer is accepted if a second
// read, the confirming read, gives the same answer.
func (w *decisionWait) needsConfirmingRead() bool {
	return w.obstacle == nil && w.cleanSince.IsZero() && !w.waited
}

// check verifies the statement's answer about the rows of d. It asks the coordinator about the rows, waits for a holder
// if there is one, and reads the rows again if the answer is still unproven.
//
// It returns nil if the answer stands, and retry.Outdated or an *Undecided if the statement must run again. Any other
// error fails the statement.
func (a *Checker) check(ctx context.Context, d *dependency, mode rerunMode) error {
	// An earlier attempt may already have settled this same answer. reason is nil if
	// that attempt proved it.
	if len(a.accepted) > 0 {
		id := d.identity()
		if reason, ok := a.accepted[id]; ok {
			delete(a.unconfirmed, id)
			return a.failUnproven(ctx, d, reason)
		}
	}

	read := reader{a.tx, d.step, afterStatement}
	seenAt := a.seenSince(ctx, d, mode)
	if mode == rerunAfterEnd {
		read.stage = afterTransaction
	} else if d.step.Unlocked && a.conn.LocksGaps(ctx) {
		// The query has avoided gap locks. A search in its transaction would take one, so read as before the statement,
		// without locks.
		read.stage = beforeStatement
	}

	waited := false
	for {
		// Ask the coordinator, and wait if another transaction holds a row.
		w, err := a.askCoordinator(ctx, d, read)
		if err != nil {
			return err
		}
		if w.holder() != nil {
			switch mode {
			case rerunWithSegment:
				return retry.Outdated
			case rerunAfterRestart:
				return a.restartAndAwait(ctx, w, seenAt)
			}
			if err := a.await(ctx, w, mode); err != nil {
				return err
			}
		}
		waited = waited || w.waited
		switch {
		case w.obstacle != nil:
			return a.giveUp(ctx, w, mode)
		case w.isCleanSince(seenAt), a.locksKeptRowsStable(ctx, d, mode):
			return nil
		case !a.mayRecheck(w):
			return a.failUnproven(ctx, d, errors.New("its rows keep being rolled back"))
		}

		// The rows are free, but the answer is not proven. Read the rows again.
		seenAt = time.Now()
		result, err := d.recheck(ctx, read)
		switch {
		case err != nil:
			return err
		case result == sameAnswer && w.needsConfirmingRead():
			return nil
		case result == sameAnswer:
			continue // the next request to the coordinator can prove this read
		case mode == rerunNever:
			return a.resolveWithoutRerun(ctx, w, result, waited)
		case w.needsConfirmingRead() && len(a.unconfirmed) >= maxUnconfirmed:
			return nil // Each attempt has generated new keys, which no other transaction has held.
		default:
			return a.runAgain(w, mode)
		}
	}
}

// mayRecheck reports whether the rows may be read again. It counts rechecks after the deadline against maxLateRechecks.
func (a *Checker) mayRecheck(w *decisionWait) bool {
	if w.needsConfirmingRead() {
		return true
	}
	if time.Now().After(a.deadline) {
		a.lateRechecks++
	}
	return a.lateRechecks <= maxLateRechecks
}

// runAgain returns the error that makes the executor run the statement again.
func (a *Checker) runAgain(w *decisionWait, mode rerunMode) error {
	if w.needsConfirmingRead() { // the next attempt serves as the confirming read
		a.accept(w.dependency, nil)
		a.unconfirmed[w.identity()] = true
	}
	if mode == rerunAfterEnd || mode == rerunAfterRestart {
		return &Undecided{Wait: func() error { return nil }}
	}
	return retry.Outdated
}

// resolveWithoutRerun decides the outcome for a statement that cannot run again, and whose answer a recheck has not
// confirmed. The answer stands if it comes from a snapshot without uncommitted changes. Without a sign of a holder, so does an
// answer that cannot be rechecked, and an error, which may have another cause than the named rows.
func (a *Checker) resolveWithoutRerun(ctx context.Context, w *decisionWait, result recheckResult, waited bool) error {
	metHolder := waited || !w.cleanSince.IsZero()
	switch {
	case validatesAnswer(ctx, w.step):
		return a.wrongAnswerError(w, &rm.LockConflict{Message: "another transaction has changed a row that the statement has left unchanged"})
	case (result == answerUnknown || w.failure != nil) && !metHolder, a.hasCleanSnapshot(ctx, w):
		return nil
	case result == otherAnswer && metHolder:
		return a.wrongAnswerError(w, &rm.LockConflict{Message: "its holder has just taken back what the statement saw"})
	}
	return a.failUnproven(ctx, w.dependency, errors.New("the statement cannot run again, and its rows may have been rolled back meanwhile"))
}

// hasCleanSnapshot reports whether the statement has read from a snapshot that contains no other transaction's undo
// record for its rows. If so, the answer rests on committed values, because changes outside of the snapshot do not
// affect it.
func (a *Checker) hasCleanSnapshot(ctx context.Context, w *decisionWait) bool {
	if !a.conn.UsesSnapshot(ctx) || !w.read.seesUndoLog() {
		return false
	}
	// f lists the rows that other global transactions have changed according to
	// their undo records.
	f := w.footprintOf(a.conn.Source.UndoLog.Others(ctx, w.step.Session, a.state.Scope().XID))
	if !f.known || overlap(&w.locks, &f.existenceChanged) {
		return false
	}
	return w.aspect == existence || !overlap(&w.locks, &f.updated)
}

// locksKeptRowsStable reports whether the transaction's database locks have kept the rows unchanged since the statement saw them.
func (a *Checker) locksKeptRowsStable(ctx context.Context, d *dependency, mode rerunMode) bool {
	caps := d.step.Session.Caps
	if mode == rerunAfterEnd || d.step.Unlocked { // the locks were released, or never taken
		return false
	}
	if !caps.RowLocks { // the transaction has locked the whole database
		return true
	}
	// InnoDB (ScanLocks) keeps a duplicate row locked. It keeps other unmatched rows
	// locked only at levels that lock gaps.
	return caps.ScanLocks && (d.aspect == existence || a.conn.LocksGaps(ctx))
}

// await waits for the rows' holder while the transaction keeps its database locks. These locks may block the holder's
// rollback, and then waiting cannot correct the answer, so the wait is kept short.
//
// A dependency on a row's existence still gets the full wait, because there the start of a rollback proves that the
// answer is wrong.
func (a *Checker) await(ctx context.Context, w *decisionWait, mode rerunMode) error {
	caps := w.step.Session.Caps
	limit := a.timeLeft(w.dependency)
	// w.await takes the limit for the whole wait, and the limit that applies once
	// the holder is rolling back.
	switch {
	case mode == rerunAfterEnd:
		return w.await(ctx, limit, limit, true /* idle */)
	case w.read.aborted(), w.step.Unlocked:
		// An aborted transaction has released its locks, and an unlocked query has taken none.
		return w.await(ctx, limit, limit, false /* idle */)
	case caps.ErrorAborts: // PostgreSQL locks an unmatched row only if the statement had to wait for it
		return w.await(ctx, limit, rollbackWait, false /* idle */)
	case !caps.RowLocks: // the transaction has locked the whole database
		limit = 0
	case w.aspect == content:
		limit = min(limit, a.conn.Source.HoldWait)
	}
	return w.await(ctx, limit, 0, false /* idle */)
}

// timeLeft returns how long the statement may still wait for holders. It is zero for a statement with NOWAIT.
func (a *Checker) timeLeft(d *dependency) time.Duration {
	if d.step.Statement.Lock.Wait == sqlparse.NoWait {
		return 0
	}
	return time.Until(a.deadline)
}

// restartAndAwait returns an *Undecided, which makes the transaction restart and wait for the holder without any locks.
//
// If the wait proves the answer, the next attempt may give the same answer without another check. Otherwise a statement
// might never finish on a row that writers pass from one to the next, because every attempt would meet a holder.
func (a *Checker) restartAndAwait(ctx context.Context, w *decisionWait, seenAt time.Time) error {
	limit := a.timeLeft(w.dependency)
	if limit <= 0 {
		return a.failUnproven(ctx, w.dependency, fmt.Errorf("its wait has run out: %w", w.obstacle))
	}
	return &Undecided{Wait: func() error {
		err := w.await(ctx, limit, limit, true /* idle */)
		if w.obstacle != nil || w.isCleanSince(seenAt) {
			a.accept(w.dependency, w.obstacle)
		}
		return err
	}}
}

// accept records that a later attempt may give the answer of d without another check. doubt is nil if the answer is
// proven.
func (a *Checker) accept(d *dependency, doubt error) {
	if a.accepted == nil {
		a.accepted = map[string]error{}
		a.unconfirmed = map[string]bool{}
	}
	a.accepted[d.identity()] = doubt
}

// giveUp handles a wait that has ended without a decision. It fails the statement if the answer is known to be wrong,
// because the holder is rolling back a change to the row's existence. Otherwise it leaves the outcome to failUnproven.
func (a *Checker) giveUp(ctx context.Context, w *decisionWait, mode rerunMode) error {
	if mode != rerunAfterEnd && w.holderRollsBack() && w.holderChangedExistence[w.holder().Holder] {
		return a.wrongAnswerError(w, w.holder())
	}
	return a.failUnproven(ctx, w.dependency, w.obstacle)
}

// wrongAnswerError returns the error for a statement whose answer is known to be wrong. It wraps ErrWrong and conflict.
func (a *Checker) wrongAnswerError(w *decisionWait, conflict *rm.LockConflict) error {
	return fmt.Errorf("table %s: %w; roll the local transaction back, and run it again: %w", w.target.Table.Name, ErrWrong, conflict)
}

// failUnproven fails a statement whose answer is unproven, unless reason is nil.
//
// A saga step or a TCC function must continue without a coordinator. Its answer then stands, and is reported as a hazard.
func (a *Checker) failUnproven(ctx context.Context, d *dependency, reason error) error {
	table := d.target.Table.Name
	switch {
	case reason == nil:
		return nil
	case d.failure != nil && sqlerr.BadValue(reason):
		return nil // The statement's own error stands. A bad argument fails the search for its rows too, on every retry.
	case errors.Is(reason, rm.ErrLockConflict):
	case a.state.Scope().Callback():
		cause := fmt.Sprintf("a statement on table %s of %s has answered from a row that may be undecided, because %v",
			table, protocol.HideCredentials(a.conn.Source.ResourceID), reason)
		hazard.Report(ctx, ext.Hazard{Kind: ext.HazardUndecided, XID: a.state.Scope().XID, Table: table, Cause: cause})
		return nil
	default:
		reason = &rm.LockConflict{Message: reason.Error()}
	}
	return fmt.Errorf("table %s: the statement's answer rests on a row that may be undecided; "+
		"roll the local transaction back, and run it again: %w", table, reason)
}
