// Package retry decides whether and how a failed statement runs again.
//
// After a failed attempt, package exec calls [Decide] with the [Reason] for the failure, the transaction's state and
// the retries used so far. The [Decision] specifies how to undo the attempt, and how to continue. This package does no
// I/O; package exec carries the decision out.
//
// To add a reason, give it a constant and a rule in reasons.go, and return it as an error from the code that detects
// it.
package retry

import "github.com/qiao-tx/qiao/datasource/internal/exec/txstate"

// Unit is the piece of work that has failed and may be repeated.
type Unit uint8

const (
	// Statement is a single statement, including its planning and its reservation.
	Statement Unit = iota
	// Segment is a group of statements from a batch that share their round trips. SentSegment is a segment whose
	// statements may already have run.
	Segment
	SentSegment
	// Strategy is only the execution of a planned statement, together with the
	// queries for its rows before and after. Repeating it keeps the attempt's plan
	// and locks.
	Strategy
)

// Failure describes a failed attempt.
type Failure struct {
	Unit   Unit
	Reason Reason
	// StaleTables is the number of cached tables that the attempt has used, if a migration could explain its error.
	// Otherwise it is 0.
	StaleTables int
}

// Situation describes the state of the transaction after a failure.
type Situation struct {
	Tx txstate.State
	// HasSavepoint is true if a savepoint was set before the unit ran.
	HasSavepoint bool
	// MayWait is true if the statement is the first of an explicit transaction, and has time left to queue for rows.
	MayWait bool
}

// Budget counts the retries that one statement or segment has used. The zero value means none.
type Budget struct {
	// attempts counts the retries of whole attempts, by reason.
	attempts [reasonCount]int
	// strategyRuns counts the repeated runs of a strategy within the current attempt, by reason.
	strategyRuns [reasonCount]int
	// reloadedTables is the number of tables that were last reloaded.
	reloadedTables int
}

// Used returns the number of retries for a reason so far.
func (b Budget) Used(r Reason) int { return b.attempts[r] + b.strategyRuns[r] }

// Undo is the way in which a failed attempt is reverted.
type Undo uint8

const (
	// Nothing means that no undo is needed, because the attempt has had no effect.
	Nothing Undo = iota
	// Rewind rolls back to the unit's savepoint.
	Rewind
	// Restart rolls the transaction back, and begins it again.
	Restart
)

// Next is the step that follows a failed attempt.
type Next uint8

const (
	// Fail returns the error to the caller without undoing anything.
	Fail Next = iota
	// Again runs the unit again.
	Again
	// Stepwise runs the unit again without sharing round trips. A statement is sent separately from its image queries,
	// and a segment's statements run one by one.
	Stepwise
	// Wait runs the unit again after waiting for rows. The transaction holds no database locks during the wait.
	Wait
)

// Decision is the policy's response to a Failure.
type Decision struct {
	Undo Undo
	Next Next
	// Reload is true if the attempt's tables must be removed from the schema cache, so that they are read again.
	Reload bool
}

// Decide returns the decision for a failure, and the updated budget.
func Decide(s Situation, f Failure, b Budget) (Decision, Budget) {
	r := rules[f.Reason]
	if f.Unit == Strategy {
		if b.strategyRuns[f.Reason] >= r.limit {
			return Decision{Next: Fail}, b
		}
		b.strategyRuns[f.Reason]++
		return s.decisionFor(Again), b
	}

	b.strategyRuns = [reasonCount]int{} // each attempt has a new budget for runs of its strategy
	d := s.decisionFor(r.nextStep(s, f.Unit))
	if d.Next != Fail && b.attempts[f.Reason] < r.limit {
		b.attempts[f.Reason]++
		return d, b
	}
	return fallback(s, f, b)
}

// fallback decides about a failure whose rule does not apply or has reached its limit. An unsent segment runs one by
// one. A statement may get another attempt if a stale schema could explain its failure.
func fallback(s Situation, f Failure, b Budget) (d Decision, _ Budget) {
	switch {
	case f.Unit == Segment:
		// Run the statements individually, so that an error of AT's own queries is reported for the statement that
		// caused it.
		d = s.decisionFor(Stepwise)
		d.Reload = d.Next == Fail && f.StaleTables > 0
		return d, b
	case f.Unit == Statement && f.StaleTables > 0:
		// Retry only if this attempt has used more tables than were last reloaded.
		// By following foreign keys further, it may have met other stale tables. An
		// explicit transaction also retries only if the failure has no more specific
		// reason.
		usedMoreTables := f.StaleTables > b.reloadedTables
		if usedMoreTables && (s.Tx.Implicit() || f.Reason == Unknown) {
			d = s.decisionFor(Again)
		}
		b.reloadedTables = f.StaleTables
	}
	d.Reload = f.StaleTables > 0
	return d, b
}

// nextStep returns the step that the rule prescribes for the unit, or Fail if the rule's condition does not hold.
func (r rule) nextStep(s Situation, unit Unit) Next {
	if r.when == ifExplicit && s.Tx.Implicit() {
		return Fail
	}
	if r.when == ifTimeLeft && !s.MayWait {
		return Fail
	}
	switch unit {
	case Segment:
		return r.segment
	case SentSegment:
		return r.sentSegment
	default:
		return r.statement
	}
}

// decisionFor returns a Decision that combines next with the undo that must come
// before it. If the attempt cannot be undone without the application noticing, the
// decision is Fail. A transaction is restartable only while the application has seen
// no result from it.
func (s Situation) decisionFor(next Next) Decision {
	if next == Fail {
		return Decision{Next: Fail}
	}
	// A transaction must hold no database locks while it waits, so Wait always needs a restart.
	needsRestart := next == Wait
	switch {
	case !needsRestart && s.HasSavepoint:
		return Decision{Undo: Rewind, Next: next}
	case !needsRestart && !s.Tx.Failed():
		return Decision{Undo: Nothing, Next: next}
	case s.Tx.Restartable():
		return Decision{Undo: Restart, Next: next}
	default:
		return Decision{Next: Fail}
	}
}
