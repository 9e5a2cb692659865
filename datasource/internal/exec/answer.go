package exec

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/qiao-tx/qiao/datasource/image"
	"github.com/qiao-tx/qiao/datasource/internal/plan"
	"github.com/qiao-tx/qiao/datasource/internal/rowread"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
	"github.com/qiao-tx/qiao/internal/hazard"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/rm"
)

// A registration protects the rows that a statement has changed. This file protects its answer about the rows that it
// names and has left as they were: see "Answers" in datasource/at/DESIGN.md.

var (
	// errOutdated makes a statement run again.
	errOutdated = errors.New("the statement's answer may rest on a value that was not committed")
	// errStartOver means that the transaction has restarted for that reason, so the earlier statements of the call must run again too.
	errStartOver = errors.New("the statements must run again")
)

const (
	// maxLateRechecks bounds how often rows are read again after the deadline, because they were free but not proven clean.
	maxLateRechecks = 8
	// rollbackWait is how long a rollback may take before the waiter's own locks are suspected.
	rollbackWait = time.Second
)

// answerCheck checks the answers of all attempts at one statement, or at the statements of one call.
type answerCheck struct {
	tx *Tx
	// canStartOver means that it serves a call of several statements, before which the transaction was restartable.
	canStartOver bool
	deadline     time.Time
	lateRechecks int
	// accepted has the identities of dependencies that need no further check: with nil if an earlier attempt has proved
	// the answer, and otherwise with the reason for a warning.
	accepted map[string]error
}

// start precedes a statement.
func (a *answerCheck) start(t *Tx, text string) {
	if a.canStartOver && !t.conn.LeavesState(text) { // which a rollback would not take back
		return
	}
	wait := t.conn.source.QueueWait
	if t.implicit {
		wait = t.conn.source.LockWait
	}
	*a = answerCheck{tx: t, deadline: time.Now().Add(wait)}
}

// asOneCall runs statements whose results the application gets together. So if the transaction can restart before the
// first, it can before each.
func (t *Tx) asOneCall(statements func() error) error {
	t.answers.start(t, "")
	t.answers.canStartOver = t.restartable()
	defer func() { t.answers.canStartOver = false }()
	for {
		if err := statements(); !errors.Is(err, errStartOver) {
			return err
		}
		t.used = false
	}
}

// restart lets the transaction restart around wait, and returns the error that has its statements run again.
func (a *answerCheck) restart(s *step, wait func() error) error {
	t, again := a.tx, errOutdated
	if !t.restartable() {
		again = errStartOver
	}
	t.used, s.changed = false, false
	t.locker.release()
	return cmp.Or(t.restart(wait), again)
}

// rerun is how a statement can run again.
type rerun uint8

const (
	// afterEnd: its local transaction has changed nothing and has ended, so the answer can wait for its proof.
	afterEnd rerun = iota
	// afterRestart: the transaction can give its locks up, and must then run the statement again.
	afterRestart
	// withGroup: its group can be taken back, and leaves the waiting to the single statements.
	withGroup
	// inPlace: it has had no effect, and will see current rows. The transaction keeps its locks.
	inPlace
	// never: it has changed other rows, has aborted the transaction, or would see the same snapshot.
	never
)

// checkStatement follows an attempt that has ended with outcome, which it returns if the answer stands.
func (a *answerCheck) checkStatement(ctx context.Context, s *step, outcome error) error {
	t, all := a.tx, s.dependencies(ctx, outcome)
	if len(all) == 0 {
		return outcome
	}
	t.fail(outcome, s.changed)
	s.changed = len(s.journal.recent) > 0 || outcome == nil && s.mayWriteUnrecorded()
	how := never
	switch {
	case s.Statement.ChangesSession:
	case t.single && !s.changed:
		if err := t.endEarly(outcome == nil); err != nil {
			return cmp.Or(outcome, err)
		}
		how = afterEnd
	case t.restartable(), a.canStartOver:
		how = afterRestart
	case !s.changed && t.rollbackOnly == nil && !t.usesSnapshot(ctx):
		how = inPlace
	}
	for _, d := range all {
		if err := a.check(ctx, d, how); err != nil {
			return err
		}
	}
	return outcome
}

// mayWriteUnrecorded reports whether a statement that has changed none of its rows may have changed others.
func (s *step) mayWriteUnrecorded() bool {
	// An INSERT fires triggers for the rows that it skips.
	fires := s.FiresTriggers() && (s.Statement.Kind == sqlparse.Insert || s.caps.StatementTriggers)
	return fires || len(s.Statement.Calls) > 0 || s.Strategy == plan.Direct && plan.Writes(s.Statement)
}

// checkGroup is checkStatement for statements of a batch. Usually one request proves all their answers.
func (a *answerCheck) checkGroup(ctx context.Context, g *group, all []*dependency, outcome error) error {
	if len(all) == 0 {
		return outcome
	}
	a.tx.fail(outcome, true)
	how := never
	if g.hasSavepoint || a.tx.restartable() {
		how = withGroup
	} else if a.canStartOver {
		how = afterRestart
	}
	for _, merged := range merge(all) {
		w, err := askFor(ctx, merged, reader{merged.step, afterStatement}, a.deadline)
		if err != nil {
			return err
		}
		if w.proves(a.seenSince(ctx, merged, how)) {
			continue
		}
		if w.needsLastLook() && merged.on == existence && outcome == nil {
			if found, err := merged.recheck(ctx, w.read); err != nil {
				return err
			} else if found == sameAnswer {
				continue
			}
		}
		for _, d := range all {
			if d.target.Table != merged.target.Table || d.on != merged.on {
				continue
			}
			if err := a.check(ctx, d, how); err != nil {
				return err
			}
		}
	}
	return outcome
}

// seenSince returns the earliest time whose values the statement may have seen.
func (a *answerCheck) seenSince(ctx context.Context, d *dependency, how rerun) time.Time {
	if how == afterEnd || how == afterRestart || a.tx.usesSnapshot(ctx) {
		return a.tx.began
	}
	return d.step.began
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

// check returns nil if the answer stands, and errOutdated if the statement must run again.
func (a *answerCheck) check(ctx context.Context, d *dependency, how rerun) error {
	if len(a.accepted) > 0 {
		if reason, ok := a.accepted[d.identity()]; ok {
			return a.warn(ctx, d, reason)
		}
	}
	read, seen := reader{d.step, afterStatement}, a.seenSince(ctx, d, how)
	if how == afterEnd {
		read.stage = afterTransaction
	}
	for waited := false; ; {
		w, err := askFor(ctx, d, read, a.deadline)
		if err != nil {
			return err
		}
		if w.holder() != nil && how == withGroup {
			return errOutdated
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
			return a.warn(ctx, d, errors.New("its rows keep being rolled back"))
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
		default:
			return a.runAgain(w, how)
		}
	}
}

func (a *answerCheck) mayRecheck(w *decisionWait) bool {
	if !w.needsLastLook() && time.Now().After(a.deadline) {
		a.lateRechecks++
	}
	return w.needsLastLook() || a.lateRechecks <= maxLateRechecks
}

func (a *answerCheck) runAgain(w *decisionWait, how rerun) error {
	if w.needsLastLook() { // which the next attempt is
		a.accept(w.dependency, nil)
	}
	if how == afterEnd || how == afterRestart {
		return a.restart(w.step, func() error { return nil })
	}
	return errOutdated
}

// judge decides about an answer that a query has not confirmed, of a statement that cannot run again. It fails only if
// the answer is known to be wrong.
func (a *answerCheck) judge(ctx context.Context, w *decisionWait, found finding, waited bool) error {
	metHolder := waited || !w.cleanSince.IsZero()
	switch {
	case found == unknown && !metHolder, a.hasCleanSnapshot(ctx, w):
		return nil
	case found == otherAnswer && metHolder:
		return a.conflict(w, &rm.LockConflict{Message: "its holder has just taken back what the statement saw"})
	}
	return a.warn(ctx, w.dependency, errors.New("the statement cannot run again, and its rows may have been rolled back meanwhile"))
}

// hasCleanSnapshot reports whether the statement has read a snapshot in which no other transaction has an undo record of
// its rows. Changes outside of the snapshot do not affect the answer.
func (a *answerCheck) hasCleanSnapshot(ctx context.Context, w *decisionWait) bool {
	if !a.tx.usesSnapshot(ctx) || !w.read.seesUndoLog() {
		return false
	}
	f := w.footprintOf(a.tx.conn.source.UndoLog.Others(ctx, w.step.session, a.tx.scope.XID))
	return f.known && !overlap(&w.locks, &f.moved) && (w.on == existence || !overlap(&w.locks, &f.updated))
}

// pins reports whether the transaction's locks in the database have kept the rows as the statement saw them.
func (a *answerCheck) pins(ctx context.Context, d *dependency, how rerun) bool {
	caps := d.step.caps
	return how != afterEnd && (!caps.RowLocks || caps.ScanLocks && (d.on == existence || a.tx.locksGaps(ctx)))
}

// await waits with whatever locks the transaction has. If these keep the holder from rolling back, waiting cannot correct
// the answer. It is still worth it for existence, where a rollback proves the answer wrong.
func (a *answerCheck) await(ctx context.Context, w *decisionWait, how rerun) error {
	caps, limit := w.step.caps, a.timeLeft(w.dependency)
	switch {
	case how == afterEnd:
		return w.await(ctx, limit, limit, true)
	case w.read.aborted(): // which has released its locks
		return w.await(ctx, limit, limit, false)
	case caps.ErrorAborts: // PostgreSQL locks a row that it misses only after it has waited for it
		return w.await(ctx, limit, rollbackWait, false)
	case !caps.RowLocks: // it has locked the whole database
		limit = 0
	case w.on == content:
		limit = min(limit, a.tx.conn.source.HoldWait)
	}
	return w.await(ctx, limit, 0, false)
}

func (a *answerCheck) timeLeft(d *dependency) time.Duration {
	if d.step.Statement.Lock.Wait == sqlparse.NoWait {
		return 0
	}
	return time.Until(a.deadline)
}

// restartAndAwait waits without any lock. If that proves the answer, the next attempt may give it again unchecked: at a row
// that writers hand to each other, each attempt would meet a holder.
func (a *answerCheck) restartAndAwait(ctx context.Context, w *decisionWait, seen time.Time) error {
	limit := a.timeLeft(w.dependency)
	if limit <= 0 || w.waitedInVain(ctx) {
		return a.warn(ctx, w.dependency, fmt.Errorf("its wait has run out: %w", w.obstacle))
	}
	err := a.restart(w.step, func() error { return w.await(ctx, limit, limit, true) })
	if w.obstacle != nil || w.proves(seen) {
		a.accept(w.dependency, w.obstacle)
	}
	return err
}

func (a *answerCheck) accept(d *dependency, warning error) {
	if a.accepted == nil {
		a.accepted = map[string]error{}
	}
	a.accepted[d.identity()] = warning
}

// giveUp follows a wait without a result. The statement fails only if its answer is known to be wrong.
func (a *answerCheck) giveUp(ctx context.Context, w *decisionWait, how rerun) error {
	if how != afterEnd && w.holderRollsBack() && w.inspected[w.holder().Holder] {
		return a.conflict(w, w.holder())
	}
	return a.warn(ctx, w.dependency, w.obstacle)
}

func (a *answerCheck) conflict(w *decisionWait, conflict *rm.LockConflict) error {
	return fmt.Errorf("table %s: the statement has met a row whose undecided change is not committed; "+
		"roll the local transaction back, and run it again: %w", w.target.Table.Name, conflict)
}

// warn lets an answer stand without a proof, unless reason is nil.
func (a *answerCheck) warn(ctx context.Context, d *dependency, reason error) error {
	if reason != nil {
		hazard.Report(ctx, ext.Hazard{Kind: ext.HazardUndecided, XID: a.tx.scope.XID, Cause: fmt.Sprintf(
			"a statement on table %s of %s has answered from a row that may be undecided, because %v",
			d.target.Table.Name, protocol.HideCredentials(a.tx.conn.source.ResourceID), reason)})
	}
	return nil
}

// awaitUnmatched is awaitExpectedMiss for the targets of a statement, of whose rows peek has found matching.
func (a *answerCheck) awaitUnmatched(ctx context.Context, s *step, matching *image.Locks) (waited bool) {
	found, _ := matching.Size()
	for _, t := range s.Targets {
		if s.caps.ScanLocks && s.Statement.Kind != sqlparse.Insert && peekQuery(s, t, rowread.KeyColumns(t.Table)).SQL != "" {
			waited = a.awaitExpectedMiss(ctx, s, t, found) || waited
		}
	}
	return waited
}

// awaitExpectedMiss precedes a later statement in InnoDB, for which a read without locks has found some rows. It waits for
// the holders of the other named rows now, since the statement would lock them out of their rollback. It reports whether it did.
func (a *answerCheck) awaitExpectedMiss(ctx context.Context, s *step, t plan.Target, found int) (waited bool) {
	expected := s.unchangedIn(t, found)
	if len(expected) == 0 || s.journal.source.Side.Suspended() {
		return false
	}
	w, err := askFor(ctx, expected[0], reader{s, beforeStatement}, a.deadline)
	if err != nil || w.holder() == nil { // the check after the statement reports what is left
		return false
	}
	limit := a.timeLeft(w.dependency)
	_ = w.await(ctx, limit, limit, false)
	return true
}
