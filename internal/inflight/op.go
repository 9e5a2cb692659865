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

// ErrSealed means that a write came too late. Callers wrap it in rm.ErrNotActive.
var ErrSealed = errors.New("its commit was already requested; wait for goroutines before the transaction's function returns")

// Op is one running write or call. A nil *Op is valid: nobody in this process waits for it.
type Op struct {
	// initiator is the scope whose Seal waits for the operation. It is nil if another process began the transaction.
	initiator *Scope
	// owner is the scope whose End sees the operation. It is nil for code that knows only the XID.
	owner *Scope
	what  string
	kind  opKind
	// ctxErr is the argument of AbortsWith.
	ctxErr atomic.Value
}

// opKind is what an operation does.
type opKind uint8

const (
	write opKind = iota
	call
)

// StartCall reports that a unary call to another service begins in the transaction of ctx. It is never refused, since it
// may only read. It counts as given up once ctx has ended.
func StartCall(ctx context.Context, what string) *Op {
	op := &Op{initiator: find(xid.FromContext(ctx)), owner: ScopeOf(ctx), what: what, kind: call}
	op.AbortsWith(ctx.Err)
	if op.initiator != nil && !op.initiator.admit(op) {
		return nil
	}
	op.enterOwner()
	return op
}

// StartWrite is [Scope.StartWrite] for code that has no scope.
func StartWrite(xid, what string) (*Op, error) { return (*Scope)(nil).StartWrite(xid, what) }

// StartWrite reports that a change begins in transaction xid; what describes it in errors, as in "a local transaction on
// orders". Call it before the branch is registered, and Done when the change has become a part of the transaction or has
// failed. The only error is ErrSealed.
func (s *Scope) StartWrite(xid, what string) (*Op, error) {
	initiator := find(xid)
	if initiator == nil && s == nil {
		return nil, nil
	}
	op := &Op{initiator: initiator, owner: s, what: what, kind: write}
	if initiator != nil && !initiator.admit(op) {
		if s != nil && !s.failed() { // a rollback loses nothing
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

// admit adds op to the initiator's scope, and reports whether that takes it.
func (s *Scope) admit(op *Op) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.gate == sealed || s.ignoresCalls && op.kind == call {
		return false
	}
	s.add(op)
	return true
}

// add notes that op runs. The caller holds s.mu.
func (s *Scope) add(op *Op) {
	if s.ops == nil {
		s.ops = make(map[*Op]bool)
	}
	s.ops[op] = s.gate == draining
	if op.owner == s && op.kind == write {
		s.writes++
	}
}

// AbortsWith declares that the operation is rolled back in the background when a context ends, as database/sql does with
// a transaction. It counts as having failed at that moment, however long the rollback takes.
// ctxErr is the Err method of that context; nil withdraws the declaration.
func (op *Op) AbortsWith(ctxErr func() error) {
	if op != nil {
		op.ctxErr.Store(ctxErr)
	}
}

func (op *Op) aborted() bool {
	ctxErr, _ := op.ctxErr.Load().(func() error)
	return ctxErr != nil && ctxErr() != nil
}

// Done ends the operation; err is non-nil if it failed, was rolled back or is in doubt. Only the first call counts.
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

// remove notes that op has ended, and what Seal has to know of that.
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
	if err == nil && (op.kind == write || s.quietAt.IsZero()) { // calls may be polls that last as long as the transaction
		s.quietAt = time.Now().Add(QuietPeriod)
	}
}
