package inflight

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/qiao-tx/qiao/internal/hazard"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/protocol/xid"
)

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
	// what describes the operation in errors and reports.
	what string
	kind opKind
	// ctxErr holds the function that was passed to AbortsWith.
	ctxErr atomic.Value
}

// opKind distinguishes writes from calls.
type opKind uint8

const (
	write opKind = iota
	call
)

// StartCall registers a unary call to another service in the transaction of ctx. Unlike a write, a call is never
// refused, because it may only read. It counts as aborted once ctx has ended.
func StartCall(ctx context.Context, what string) *Op {
	op := &Op{initiator: find(xid.FromContext(ctx)), owner: ScopeOf(ctx), what: what, kind: call}
	op.AbortsWith(ctx.Err)
	if op.initiator != nil && !op.initiator.admit(op) {
		return nil
	}
	op.enterOwner()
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
	initiator := find(xid)
	if initiator == nil && s == nil {
		return nil, nil
	}
	op := &Op{initiator: initiator, owner: s, what: what, kind: write}
	if initiator != nil && !initiator.admit(op) {
		if s != nil && !s.failed() { // if the scope has failed, the write would be rolled back anyway
			cause := what + " was refused, because the commit had been requested"
			hazard.Report(context.Background(), ext.Hazard{Kind: ext.HazardLateWrite, XID: xid, Cause: cause, BusinessKey: initiator.businessKey})
		}
		return nil, ErrSealed
	}
	op.enterOwner()
	return op, nil
}

// enterOwner adds op to the scope of its handler, if it has one.
func (op *Op) enterOwner() {
	if s := op.owner; s != nil && s != op.initiator {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.add(op)
	}
}

// admit adds op to s, the initiator's scope. It returns false if s is sealed, or if op is a call and s ignores calls.
func (s *Scope) admit(op *Op) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.gate == sealed || s.ignoresCalls && op.kind == call {
		return false
	}
	s.add(op)
	return true
}

// add records op as running. The caller holds s.mu.
func (s *Scope) add(op *Op) {
	if s.ops == nil {
		s.ops = make(map[*Op]bool)
	}
	s.ops[op] = s.gate == draining
	if op.owner == s && op.kind == write {
		s.writes++
	}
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
	if op.owner != nil && op.owner != op.initiator {
		op.owner.remove(op, err)
	}
	if op.initiator != nil {
		op.initiator.remove(op, err)
	}
}

// remove records that op has ended. If op was awaited, remove also stores its error for Seal, or starts the quiet
// period.
func (s *Scope) remove(op *Op, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	awaited := s.ops[op]
	delete(s.ops, op)
	s.wake()
	if !awaited {
		return
	}
	first := &s.failures.Call
	if op.kind == write {
		first = &s.failures.Write
	}
	if err != nil && *first == nil {
		*first = fmt.Errorf("%s was still running at the commit, and failed: %w", op.what, err)
	}
	if err == nil && (op.kind == write || s.quietAt.IsZero()) {
		// calls do not extend the period: they may be polls that go on for the whole transaction
		s.quietAt = time.Now().Add(QuietPeriod)
	}
}
