// Package txstate has the state of a local transaction, and all of its transitions.
package txstate

import "github.com/qiao-tx/qiao/internal/inflight"

// Scope says how work is protected. The zero value stands for work that goes to the driver as it is.
type Scope struct {
	// XID is the global transaction whose rollback undoes the work.
	XID string
	// Caller is the function or handler whose receipt covers the work. It may be nil.
	Caller *inflight.Scope
	// LocksOnly marks work outside of global transactions that respects their locks. It takes images too, but makes no
	// branch: before it commits, it asks whether its rows are free. No branch can register them in between, because it
	// would have to change them first.
	LocksOnly bool
	// Timeout limits the waits for global locks of protected work. It may be nil.
	Timeout *inflight.CallerTimeout
}

// Protected reports whether statements must go through the executor.
func (s Scope) Protected() bool { return s != Scope{} }

// Kind says who has begun a transaction.
type Kind uint8

const (
	// Explicit is a transaction of the application.
	Explicit Kind = iota
	// AutocommitCall is one of AT around a call, which may have several statements.
	AutocommitCall
	// AutocommitStatement is one of AT around a single statement.
	AutocommitStatement
	// AutocommitQuery is that for a query which needs no transaction in the database.
	AutocommitQuery
)

// progress is what the application has seen of a transaction.
type progress uint8

const (
	// fresh: nothing, so it can be rolled back and begun again unnoticed.
	fresh progress = iota
	// used: it has answered a statement, or depends on one before it.
	used
)

// health is what a transaction can still do.
type health uint8

const (
	healthy health = iota
	// aborted: it can roll back, or go on from a savepoint.
	aborted
	// doomed: it can only roll back.
	doomed
)

// State is that of one transaction. Progress and health are independent: a fresh transaction recovers from any failure
// by a restart.
type State struct {
	scope    Scope
	kind     Kind
	progress progress
	health   health
	// cause is the first error that has taken it out of health.
	cause error
}

// View is a State for those who must not change it.
type View interface {
	Scope() Scope
	Implicit() bool
	Single() bool
	Bare() bool
	Restartable() bool
	Failed() bool
}

// New returns the state of a fresh and healthy transaction.
func New(kind Kind, scope Scope) State { return State{kind: kind, scope: scope} }

// Scope returns how the transaction is protected.
func (s *State) Scope() Scope { return s.scope }

// Implicit reports whether AT has begun the transaction for an autocommit call.
func (s *State) Implicit() bool { return s.kind != Explicit }

// Single reports whether that call is one statement.
func (s *State) Single() bool { return s.kind == AutocommitStatement || s.Bare() }

// Bare reports whether the database has no transaction for it.
func (s *State) Bare() bool { return s.kind == AutocommitQuery }

// Restartable reports whether the transaction can be rolled back and begun again without the application noticing.
func (s *State) Restartable() bool { return s.progress == fresh }

// Failed reports whether the transaction cannot commit.
func (s *State) Failed() bool { return s.health != healthy }

// Recoverable reports whether a rollback to a savepoint ends a failure.
func (s *State) Recoverable() bool { return s.health == aborted }

// Cause returns why the transaction has failed, or nil.
func (s *State) Cause() error { return s.cause }

// Join moves the transaction into a scope.
func (s *State) Join(scope Scope) { s.scope = scope }

// Use records that the application depends on the database's transaction.
func (s *State) Use() { s.progress = used }

// StartOver records that all statements so far will run again, and that the application has seen none of their answers.
func (s *State) StartOver() { s.progress = fresh }

// Abort records a failure from which a savepoint can recover. An earlier failure stays.
func (s *State) Abort(cause error) { s.fail(aborted, cause) }

// Doom records a failure from which only a restart can recover. An earlier failure stays.
func (s *State) Doom(cause error) { s.fail(doomed, cause) }

func (s *State) fail(to health, cause error) {
	if s.health == healthy && cause != nil {
		s.health = to
		s.cause = cause
	}
}

// Recover records that the work which has failed is rolled back.
func (s *State) Recover() {
	s.health = healthy
	s.cause = nil
}

// Reset replaces any earlier failure by err, the result of an operation on the whole transaction, and returns it.
func (s *State) Reset(err error) error {
	s.Recover()
	s.Doom(err)
	return err
}
