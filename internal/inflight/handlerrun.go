package inflight

import (
	"context"
	"fmt"

	"github.com/qiao-tx/qiao/protocol/ext"
)

// This file keeps a handler's Run atomic when it joins its caller's transaction. The Run cannot undo its writes alone. If
// it fails after one, the handler might still reply with success, for example with an error code in the body.

type runKey struct{}

// EnterRun must be called when a Run joins the transaction of s. It returns the context for the Run's function, and a
// function to call afterwards. Only the outermost Run of a handler is watched, because its code decides about inner ones.
func (s *Scope) EnterRun(ctx context.Context, name string) (_ context.Context, done func(failed bool)) {
	if !s.OwesReceipt() || ctx.Value(runKey{}) == s {
		return ctx, func(bool) {}
	}
	before := s.countWork()
	return context.WithValue(ctx, runKey{}, s), func(failed bool) {
		if failed && s.mayHaveWorkedSince(before) {
			s.failRun(name)
		}
	}
}

// failRun prevents the commit. A note in the receipt does so and leaves the reply as it is. Without receipts, the call fails.
func (s *Scope) failRun(name string) {
	if !s.UsesReceipts() {
		s.Fail(fmt.Errorf("the Run %q has failed after a write, so the call must fail too", name))
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.ledger.NoteHiddenError(ext.HiddenError{Exception: fmt.Sprintf("an error in Run %s after a write", name)})
}
