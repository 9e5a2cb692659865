// Package retry is the policy for running a statement again. It decides; package exec acts.
//
// To add a reason, give it a constant and a rule in reasons.go, and return it as an error where it is found.
package retry

import "github.com/qiao-tx/qiao/datasource/internal/exec/txstate"

// Unit is what has failed.
type Unit uint8

const (
	// Statement is a statement with its planning and its reservation.
	Statement Unit = iota
	// Segment is statements of a batch that share their round trips, and SentSegment one whose statements may have run.
	Segment
	SentSegment
	// Strategy is only the run of a planned statement. The rest of its attempt stays.
	Strategy
)

// Failure is the end of an attempt.
type Failure struct {
	Unit   Unit
	Reason Reason
	// StaleTables counts the cached tables that the attempt has used, if a migration could explain its error.
	StaleTables int
}

// Situation is where the failure has left the transaction.
type Situation struct {
	Tx txstate.State
	// HasSavepoint means that the unit has begun with one.
	HasSavepoint bool
	// MayWait means that the statement is the first of an explicit transaction, and has time left to queue for rows.
	MayWait bool
}

// Budget is what one statement or segment has used of its limits. The zero value is unused.
type Budget struct {
	// attempts counts whole attempts, and runs those of a strategy within the current one.
	attempts, runs [reasons]int
	// reloaded counts the tables that were read again.
	reloaded int
}

// Undo is how an attempt is taken back.
type Undo uint8

const (
	// Nothing is needed, because it has had no effect.
	Nothing Undo = iota
	// Rewind rolls back to the unit's savepoint.
	Rewind
	// Restart rolls the transaction back, and begins it again.
	Restart
)

// Next is what follows.
type Next uint8

const (
	// Fail returns the error, and takes nothing back.
	Fail Next = iota
	// Again runs the unit again.
	Again
	// Stepwise runs it again without sharing round trips: a statement apart from its images, a segment one by one.
	Stepwise
	// Wait is Again after a wait for rows, during which the transaction has no locks.
	Wait
)

// Decision is the answer to a Failure.
type Decision struct {
	Undo Undo
	Next Next
	// Reload has the attempt's tables read again.
	Reload bool
}

// Decide returns what follows a failure, and the budget after that.
func Decide(s Situation, f Failure, b Budget) (Decision, Budget) {
	r := rules[f.Reason]
	if f.Unit == Strategy {
		if b.runs[f.Reason] >= r.limit {
			return Decision{}, b
		}
		b.runs[f.Reason]++
		return s.before(Again), b
	}
	b.runs = [reasons]int{}
	if d := s.before(r.next(s, f.Unit)); d.Next != Fail && b.attempts[f.Reason] < r.limit {
		b.attempts[f.Reason]++
		return d, b
	}
	return fallback(s, f, b)
}

// fallback decides where no rule does.
func fallback(s Situation, f Failure, b Budget) (d Decision, _ Budget) {
	switch {
	case f.Unit == Segment: // alone, each statement gets the errors of AT's own queries for it
		d = s.before(Stepwise)
		d.Reload = d.Next == Fail && f.StaleTables > 0
		return d, b
	case f.Unit == Statement && f.StaleTables > 0:
		// An attempt that has got further, along foreign keys, may have met other stale tables.
		further := f.StaleTables > b.reloaded
		if further && (s.Tx.Implicit() || f.Reason == Unknown) {
			d = s.before(Again)
		}
		b.reloaded = f.StaleTables
	}
	d.Reload = f.StaleTables > 0
	return d, b
}

func (r rule) next(s Situation, unit Unit) Next {
	switch {
	case r.when == ifExplicit && s.Tx.Implicit(), r.when == ifTimeLeft && !s.MayWait:
		return Fail
	case unit == Segment:
		return r.segment
	case unit == SentSegment:
		return r.sentSegment
	}
	return r.statement
}

// before returns next with the undo that must precede it, or Fail if the application would notice that.
func (s Situation) before(next Next) Decision {
	switch {
	case next == Fail:
	case next != Wait && s.HasSavepoint:
		return Decision{Undo: Rewind, Next: next}
	case next != Wait && !s.Tx.Failed():
		return Decision{Undo: Nothing, Next: next}
	case s.Tx.Restartable():
		return Decision{Undo: Restart, Next: next}
	}
	return Decision{}
}
