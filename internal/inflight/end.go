package inflight

import (
	"context"
	"errors"
	"fmt"

	"github.com/qiao-tx/qiao/internal/hazard"
	"github.com/qiao-tx/qiao/protocol/ext"
)

// This file has the checks at the end of a scope. A scope is one execution of code
// in a global transaction: the function that began it, or one run of a request
// handler. At its end, the scope produces a receipt, the list of its work that is
// later compared with the registered branches. The receipt is misleading if, for
// example, the handler has returned while one of its goroutines is still writing.
//
// Such a problem fails the scope, and is reported as a hazard, a sign that the transaction may not be atomic.

// These errors hold the remedies for findings.
var (
	errRunningWrite = errors.New("wait for it, or start it with tm.Go")
	errRunningCall  = errors.New("wait for it, cancel its context, or start it with tm.Go")
	// ErrStoredReply means that a call seems to have received a cached reply. Another attempt is worthwhile, because
	// the reply may also stem from a lost request of the current attempt.
	ErrStoredReply = errors.New("if that service keeps its idempotency records outside of its database, move them there, or give each attempt a new key")
)

// finding is a problem that End has detected: a reason why the scope's receipt may not match the work that its code has
// seen succeed.
type finding struct {
	kind  ext.HazardKind
	cause string
	// remedy is the error with which the scope fails.
	remedy error
	// callName is the name of the affected call, if any.
	callName string
}

// End must be called when the scope's function or handler has returned. It waits for
// the scope's tasks (the functions started with tm.Go), reports a finding as a hazard,
// prepares the shared work, and returns the final receipt. If it returns an error, the handler's reply or the commit must fail.
func (s *Scope) End(ctx context.Context) (ext.Receipt, error) {
	if s == nil {
		return ext.Receipt{}, nil
	}
	// The mutex is held from the end of the wait until the checks are done, so that the receipt and the finding
	// describe the same moment.
	s.mu.Lock()
	err := s.tracker.awaitTasksOrFailure(ctx)
	receipt := s.ledger.Seal()
	f := s.firstFinding()
	s.mu.Unlock()
	if err != nil || f == nil {
		return receipt, s.finishShared(ctx, err)
	}
	hazard.Report(ctx, ext.Hazard{Kind: f.kind, XID: s.config.XID, Cause: f.cause, BusinessKey: s.businessKey, Call: f.callName})
	return receipt, s.finishShared(ctx, fmt.Errorf("%s: %w", f.cause, f.remedy))
}

// firstFinding checks for a running write, a running call and a stored reply. It returns nil if there is none. The
// caller holds s.mu.
func (s *Scope) firstFinding() *finding {
	const stillRunning = " was still running when the function or handler returned"
	if op := s.tracker.ownRunningOp(writeOp); op != nil {
		return &finding{kind: ext.HazardLateWrite, cause: op.description + stillRunning, remedy: errRunningWrite}
	}
	if op := s.tracker.ownRunningOp(callOp); op != nil {
		return &finding{kind: ext.HazardRefused, cause: "the call " + op.description + stillRunning, remedy: errRunningCall, callName: op.description}
	}
	// A reply that was cached in an earlier attempt of the transaction reports work that has been rolled back.
	if name, found := s.ledger.StoredReply(); found {
		cause := "in a retry, the call " + name + " has succeeded without doing any work, so its reply may be a stored one of the attempt that was rolled back"
		return &finding{kind: ext.HazardRefused, cause: cause, remedy: ErrStoredReply, callName: name}
	}
	return nil
}
