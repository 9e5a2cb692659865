package inflight

import (
	"context"
	"errors"
	"fmt"

	"github.com/qiao-tx/qiao/internal/hazard"
	"github.com/qiao-tx/qiao/internal/preset"
	"github.com/qiao-tx/qiao/protocol/ext"
)

// The remedies of findings.
var (
	errRunningWrite = errors.New("wait for it, or start it with tm.Go")
	errRunningCall  = errors.New("wait for it, cancel its context, or start it with tm.Go")
	// ErrStoredReply is worth another attempt, since the reply may also be that of a lost request of the same one.
	ErrStoredReply = errors.New("if that service keeps its idempotency records outside of its database, move them there, or give each attempt a new key")
)

// finding is a reason to doubt that the receipt of an ending scope is what its code has seen.
type finding struct {
	kind  ext.HazardKind
	cause string
	// remedy ends the error, and is nil if the finding is only reported.
	remedy error
	// call names the call in question, if there is one.
	call string
}

// End waits for the scope's tasks, and returns its final receipt. After an error, the reply or the commit must fail.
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

// findings returns at most one of each kind. The caller holds s.mu.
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

// running returns an operation of the scope's own that has neither ended nor been given up, or nil. The caller holds s.mu.
func (s *Scope) running(kind opKind) *Op {
	for op := range s.ops {
		if op.owner == s && op.kind == kind && !op.aborted() {
			return op
		}
	}
	return nil
}
