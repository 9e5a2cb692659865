package inflight

import (
	"context"
	"errors"
	"fmt"

	"github.com/qiao-tx/qiao/internal/hazard"
	"github.com/qiao-tx/qiao/internal/preset"
	"github.com/qiao-tx/qiao/protocol/ext"
)

// This file has the checks at the end of a scope. A scope is one execution of code
// in a global transaction: the function that began it, or one run of a request
// handler. At its end, the scope produces a receipt, the list of its work that is
// later compared with the registered branches. The receipt is misleading if, for
// example, the handler has returned while one of its goroutines is still writing.
//
// Such a problem is reported as a hazard, a sign that the transaction may not be
// atomic. Whether it also fails the scope depends on two settings. A checked
// transaction is one whose initiator has asked for hazards to prevent the commit. A
// safeguard is an optional check that a client has turned on.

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
	// remedy is the error with which the scope fails. It is nil if the finding is only reported.
	remedy error
	// callName is the name of the affected call, if any.
	callName string
}

// End must be called when the scope's function or handler has returned. It waits for
// the scope's tasks (the functions started with tm.Go), reports findings as hazards,
// and returns the final receipt. It stops reporting at the first finding that fails
// the scope. If it returns an error, the handler's reply or the commit must fail.
func (s *Scope) End(ctx context.Context) (ext.Receipt, error) {
	if s == nil {
		return ext.Receipt{}, nil
	}
	// The mutex is held from the end of the wait until the findings are collected, so that the receipt and the findings
	// describe the same moment.
	s.mu.Lock()
	err := s.tracker.awaitTasksOrFailure(ctx)
	receipt := s.ledger.Seal()
	findings := s.findings()
	s.mu.Unlock()
	if err != nil {
		return receipt, err
	}
	for _, f := range findings {
		hazard.Report(ctx, ext.Hazard{Kind: f.kind, XID: s.config.XID, Cause: f.cause, BusinessKey: s.businessKey, Call: f.callName})
		if f.remedy != nil {
			return receipt, fmt.Errorf("%s: %w", f.cause, f.remedy)
		}
	}
	return receipt, nil
}

// findings checks for a running write, a running call and a stored reply, and returns at most one finding for each. The
// caller holds s.mu.
func (s *Scope) findings() []finding {
	var findings []finding
	if f, found := s.checkRunningWrite(); found {
		findings = append(findings, f)
	}
	if f, found := s.checkRunningCall(); found {
		findings = append(findings, f)
	}
	if f, found := s.checkStoredReply(); found {
		findings = append(findings, f)
	}
	return findings
}

const stillRunning = " was still running when the function or handler returned"

// checkRunningWrite looks for a write that is still running. Such a write fails the scope if the transaction is
// checked. The caller holds s.mu.
func (s *Scope) checkRunningWrite() (f finding, found bool) {
	op := s.tracker.ownRunningOp(writeOp)
	if op == nil {
		return finding{}, false
	}
	f = finding{kind: ext.HazardLateWrite, cause: op.description + stillRunning}
	if s.config.Checked {
		f.remedy = errRunningWrite
	}
	return f, true
}

// checkRunningCall looks for a call that is still running. Such a call fails the scope under the safeguard
// FinishedCalls. Without the safeguard, it is reported only if the transaction is checked. The caller holds s.mu.
func (s *Scope) checkRunningCall() (f finding, found bool) {
	op := s.tracker.ownRunningOp(callOp)
	if op == nil {
		return finding{}, false
	}
	cause := "the call " + op.description + stillRunning
	if s.Has(preset.FinishedCalls) {
		return finding{kind: ext.HazardRefused, cause: cause, remedy: errRunningCall, callName: op.description}, true
	}
	if !s.config.Checked {
		return finding{}, false
	}
	return finding{kind: ext.HazardRunningCall, cause: cause, callName: op.description}, true
}

// checkStoredReply looks for a call that seems to have received a cached reply from
// an earlier attempt of the transaction. That attempt's work was rolled back, so the
// reply reports work that no longer exists. Such a call fails the scope under the
// safeguard FreshReplies. The caller holds s.mu.
func (s *Scope) checkStoredReply() (f finding, found bool) {
	name, found := s.ledger.StoredReply()
	if !found {
		return finding{}, false
	}
	cause := "in a retry, the call " + name + " has succeeded without doing any work, so its reply may be a stored one of the attempt that was rolled back"
	if s.Has(preset.FreshReplies) {
		return finding{kind: ext.HazardRefused, cause: cause, remedy: ErrStoredReply, callName: name}, true
	}
	return finding{kind: ext.HazardStoredReply, cause: cause, callName: name}, true
}
