package inflight

import (
	"context"
	"errors"
	"fmt"

	"github.com/qiao-tx/qiao/internal/hazard"
	"github.com/qiao-tx/qiao/internal/preset"
	"github.com/qiao-tx/qiao/protocol/ext"
)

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
	// call is the name of the affected call, if any.
	call string
}

// End must be called when the scope's function or handler has returned. It waits for the scope's tasks, reports any
// findings as hazards, and returns the final receipt. If it returns an error, the handler's reply or the commit must
// fail.
func (s *Scope) End(ctx context.Context) (ext.Receipt, error) {
	if s == nil {
		return ext.Receipt{}, nil
	}
	s.mu.Lock()
	err := s.wait(ctx)
	s.ended = true
	receipt := s.receipt(s.marked)
	findings := s.findings()
	s.mu.Unlock()
	if err != nil {
		return receipt, err
	}
	for _, f := range findings {
		hazard.Report(ctx, ext.Hazard{Kind: f.kind, XID: s.call.XID, Cause: f.cause, BusinessKey: s.businessKey, Call: f.call})
		if f.remedy != nil {
			return receipt, fmt.Errorf("%s: %w", f.cause, f.remedy)
		}
	}
	return receipt, nil
}

// findings checks for a running write, a running call and a stored reply, and returns at most one finding for each. The
// caller holds s.mu.
func (s *Scope) findings() (all []finding) {
	const stillRunning = " was still running when the function or handler returned"
	if op := s.running(write); op != nil {
		f := finding{kind: ext.HazardLateWrite, cause: op.what + stillRunning}
		if s.call.Checked {
			f.remedy = errRunningWrite
		}
		all = append(all, f)
	}
	if op := s.running(call); op != nil {
		cause := "the call " + op.what + stillRunning
		if s.safeguards.Has(preset.FinishedCalls) {
			all = append(all, finding{ext.HazardRefused, cause, errRunningCall, op.what})
		} else if s.call.Checked {
			all = append(all, finding{kind: ext.HazardRunningCall, cause: cause, call: op.what})
		}
	}
	if c := s.storedReply(); c != nil {
		cause := "in a retry, the call " + c.request.name + " has succeeded without doing any work, so its reply may be a stored one of the attempt that was rolled back"
		if s.safeguards.Has(preset.FreshReplies) {
			all = append(all, finding{ext.HazardRefused, cause, ErrStoredReply, c.request.name})
		} else {
			all = append(all, finding{kind: ext.HazardStoredReply, cause: cause, call: c.request.name})
		}
	}
	return all
}

// running returns an operation of the given kind that belongs to this scope and has neither ended nor been aborted, or
// nil. The caller holds s.mu.
func (s *Scope) running(kind opKind) *Op {
	for op := range s.ops {
		if op.owner == s && op.kind == kind && !op.aborted() {
			return op
		}
	}
	return nil
}
