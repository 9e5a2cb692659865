package inflight

import (
	"context"
	"errors"
	"sync/atomic"

	"github.com/qiao-tx/qiao/internal/hazard"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/protocol/xid"
)

// This file tracks running writes and calls, so that a commit does not overtake
// them. For example, a transaction's function starts an UPDATE in a goroutine and
// returns. Scope.End then refuses the commit. If the UPDATE belongs to other code
// that has joined the transaction in this process, the commit waits for it.
//
// A Scope is one execution of code in a global transaction: either the function that
// began it (the initiator), or one run of a request handler. An operation is
// registered with the initiator's scope if that is in this process, and with the
// scope of the handler that started it, if any. Just before the commit request, the
// initiator's scope is sealed, and refuses writes from then on.

// ErrSealed means that a write began after the commit had been requested. Callers wrap it in rm.ErrNotActive.
var ErrSealed = errors.New("its commit was already requested; wait for goroutines before the transaction's function returns")

// Op is an operation: one running write or unary call, which the commit waits for. A nil *Op is valid, and means that
// nothing in this process waits for the operation.
type Op struct {
	// initiator is the scope whose Seal waits for the operation. It is nil if another process began the transaction.
	initiator *Scope
	// owner is the scope that started the operation, and whose End checks whether it is still running. It is nil for
	// code that knows only the XID.
	owner *Scope
	// description names the operation in errors and reports.
	description string
	kind        opKind
	// ctxErr holds the function that was passed to AbortsWith.
	ctxErr atomic.Value
}

// opKind distinguishes writes from calls.
type opKind uint8

const (
	writeOp opKind = iota
	callOp
)

// StartCall registers a unary call to another service in the transaction of ctx. Unlike a write, a call is never
// refused, because it may only read. It counts as aborted once ctx has ended.
func StartCall(ctx context.Context, what string) *Op {
	op := &Op{initiator: findInitiator(xid.Active(ctx)), owner: ScopeOf(ctx), description: what, kind: callOp}
	op.AbortsWith(ctx.Err)
	if op.initiator != nil && !op.initiator.admitOp(op) {
		return nil // the scope is sealed, so the call runs without being tracked
	}
	op.addToHandler()
	return op
}

// StartWrite is like [Scope.StartWrite], for code that has no scope.
func StartWrite(xid, what string) (*Op, error) { return (*Scope)(nil).StartWrite(xid, what) }

// StartWrite registers a write in transaction xid. The argument what describes the write in errors, as in "a local
// transaction on orders".
//
// Call StartWrite before the branch is registered. Call Done on the result when the change has become part of the
// transaction or has failed. The only possible error is ErrSealed.
func (s *Scope) StartWrite(xid, what string) (*Op, error) {
	initiator := findInitiator(xid)
	if initiator == nil && s == nil {
		return nil, nil
	}
	op := &Op{initiator: initiator, owner: s, description: what, kind: writeOp}
	if initiator != nil && !initiator.admitOp(op) {
		// Report the refusal as a hazard, a sign that the transaction may not be
		// atomic. That is unnecessary if the scope has failed, because the write
		// would be rolled back anyway.
		if s != nil && !s.hasFailed() {
			cause := what + " was refused, because the commit had been requested"
			hazard.Report(context.Background(), ext.Hazard{Kind: ext.HazardLateWrite, XID: xid, Cause: cause, BusinessKey: initiator.businessKey})
		}
		return nil, ErrSealed
	}
	op.addToHandler()
	return op, nil
}

// admitOp adds op to s, the initiator's scope. It returns false if s is sealed.
func (s *Scope) admitOp(op *Op) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.tracker.admitsOps() {
		return false
	}
	s.tracker.addOp(op, op.owner == s /* own */)
	return true
}

// handler returns the scope of the handler that started op, or nil if no handler did.
func (op *Op) handler() *Scope {
	if op.owner == op.initiator {
		return nil
	}
	return op.owner
}

// addToHandler adds op to the scope of its handler, if it has one. A handler's scope never refuses an operation.
func (op *Op) addToHandler() {
	s := op.handler()
	if s == nil {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.tracker.addOp(op, true /* own */)
}

// AbortsWith declares that the operation is rolled back in the background when a context ends, as database/sql does
// with a transaction. The operation then counts as failed from the moment that the context ends, however long the
// rollback takes.
//
// ctxErr is the Err method of that context. Passing nil withdraws the declaration.
func (op *Op) AbortsWith(ctxErr func() error) {
	if op != nil {
		op.ctxErr.Store(ctxErr)
	}
}

// aborted reports whether the context that was declared with AbortsWith has ended.
func (op *Op) aborted() bool {
	ctxErr, _ := op.ctxErr.Load().(func() error)
	return ctxErr != nil && ctxErr() != nil
}

// Done ends the operation. err must be non-nil if the operation failed, was rolled back or has an unknown outcome. Only
// the first call has an effect.
func (op *Op) Done(err error) {
	if op == nil {
		return
	}
	op.handler().endOp(op, err)
	op.initiator.endOp(op, err)
}

// endOp records that op has ended. s may be nil.
func (s *Scope) endOp(op *Op, err error) {
	if s == nil {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.tracker.endOp(op, err)
}
