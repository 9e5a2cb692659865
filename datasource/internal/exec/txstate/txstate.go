// Package txstate holds the state of a local (database) transaction in AT mode, and defines all of its transitions.
//
// The executor in package exec keeps one [State] per transaction. It uses the state to decide whether the transaction
// can commit, and how a failed statement can be retried. The package does no I/O.
package txstate

import (
	"time"

	"github.com/qiao-tx/qiao/internal/inflight"
)

// Scope describes how AT protects database work: as part of a global transaction, or only by respecting global locks.
// The zero value means no protection, so statements go to the driver unchanged.
type Scope struct {
	// XID identifies the global transaction whose rollback undoes the work.
	XID string
	// Caller is the initiator's function or the request handler on whose behalf the work runs. Its receipt, which lists
	// the work that the commit expects, covers this work. Caller may be nil.
	Caller *inflight.Scope
	// LocksOnly marks work that runs outside of global transactions but respects their locks. It takes images too, but
	// registers no branch. Instead, it asks the coordinator before it commits whether its rows are free. No branch can
	// register these rows between that check and the commit, because the branch would first have to change them, and
	// they are locked in the database.
	LocksOnly bool
	// Tolerant marks the work of a saga step or a TCC function, which may use any SQL. A statement that AT cannot
	// protect runs unprotected, with a warning, instead of being refused. It implies LocksOnly.
	Tolerant bool
	// LongWait, unless it is zero, replaces the data source's wait in the lock queue.
	LongWait time.Duration
	// Timeout limits how long protected work waits for global locks. It may be nil.
	Timeout *inflight.CallerTimeout
}

// Protected reports whether statements must go through the executor.
func (s Scope) Protected() bool { return s != Scope{} }

// Repeatable reports whether the global transaction has repeatable reads.
func (s Scope) Repeatable() bool { return s.Caller.Repeatable() }

// Callback reports whether the work respects global locks only because it is a saga step, a TCC function or the like.
func (s Scope) Callback() bool { return s.Tolerant }

// Kind distinguishes the application's own transactions from the transactions that AT begins for autocommit calls.
type Kind uint8

const (
	// Explicit is a transaction that the application has begun.
	Explicit Kind = iota
	// AutocommitCall is a transaction that AT begins around one call, which may contain several statements.
	AutocommitCall
	// AutocommitStatement is a transaction that AT begins around a single statement.
	AutocommitStatement
	// AutocommitQuery is a single query that needs no transaction in the database. AT sends no BEGIN for it.
	AutocommitQuery
)

// progress records whether the application depends on the database's current transaction.
type progress uint8

const (
	// fresh means that the application has seen no result yet. AT can roll the transaction back and begin it again
	// without being noticed.
	fresh progress = iota
	// used means that the transaction has returned a statement's result, or depends on a statement before it, such as
	// SET TRANSACTION.
	used
)

// health records whether a transaction has failed, and how it can recover.
type health uint8

const (
	healthy health = iota
	// aborted means that the transaction can roll back, or continue after a rollback to a savepoint.
	aborted
	// doomed means that the transaction can only roll back completely.
	doomed
)

// State is the state of one local transaction. Its progress and its health are independent: a fresh transaction can
// recover from any failure by a restart.
type State struct {
	scope    Scope
	kind     Kind
	progress progress
	health   health
	// cause is the first error that made the transaction fail. It is nil while the transaction is healthy.
	cause error
}

// View is the read-only interface of a State.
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

// Single reports whether the transaction covers exactly one autocommit statement or query.
func (s *State) Single() bool { return s.kind == AutocommitStatement || s.Bare() }

// Bare reports whether the work runs without a transaction in the database. See AutocommitQuery.
func (s *State) Bare() bool { return s.kind == AutocommitQuery }

// Restartable reports whether the transaction can be rolled back and begun again without the application noticing.
func (s *State) Restartable() bool { return s.progress == fresh }

// Failed reports whether the transaction cannot commit.
func (s *State) Failed() bool { return s.health != healthy }

// Recoverable reports whether the transaction has failed in a way that a rollback to a savepoint repairs.
func (s *State) Recoverable() bool { return s.health == aborted }

// Cause returns the error that made the transaction fail, or nil if it is healthy.
func (s *State) Cause() error { return s.cause }

// Join replaces the transaction's scope, for example when it joins a global transaction after BEGIN.
func (s *State) Join(scope Scope) { s.scope = scope }

// Use records that the application depends on the database's current transaction, which is then no longer restartable.
func (s *State) Use() { s.progress = used }

// StartOver makes the transaction restartable again. The caller guarantees that all statements so far will run again,
// and that the application has seen none of their results.
func (s *State) StartOver() { s.progress = fresh }

// Abort records a failure that a rollback to a savepoint can repair. It does nothing if cause is nil or the transaction
// has already failed.
func (s *State) Abort(cause error) { s.fail(aborted, cause) }

// Doom records a failure that only a restart can repair. It does nothing if cause is nil or the transaction has already
// failed.
func (s *State) Doom(cause error) { s.fail(doomed, cause) }

func (s *State) fail(to health, cause error) {
	if s.health == healthy && cause != nil {
		s.health = to
		s.cause = cause
	}
}

// Recover makes the transaction healthy again. Call it after the failed work has been rolled back.
func (s *State) Recover() {
	s.health = healthy
	s.cause = nil
}

// Reset records the result of an operation on the whole transaction, such as a restart, and discards any earlier
// failure. The transaction becomes healthy if err is nil, and doomed otherwise. Reset returns err.
func (s *State) Reset(err error) error {
	s.Recover()
	s.Doom(err)
	return err
}
