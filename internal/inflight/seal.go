package inflight

import (
	"context"
	"time"
)

// This file lets the commit wait for operations, which are the writes and unary
// calls that the transaction still has running in this process. The methods are
// called on the Scope of the code that began the transaction (the initiator).
// Package tm calls Watch when the commit is requested, runs the application's hooks,
// and then calls Seal.
//
// An operation is called awaited if it is running at Watch or Seal, or starts while
// Seal waits. Only the failures of awaited operations are returned. An operation
// whose context has already ended is not counted as awaited, because the
// application knows of that failure.

// QuietPeriod is how long Seal keeps waiting after an awaited operation has succeeded. The operation's goroutine
// probably has more to do, and sealing at once could let a debit through but refuse the matching credit. A commit that
// finds no running operation does not wait.
const QuietPeriod = 200 * time.Millisecond

// Watch marks the currently running operations as awaited, so that Seal reports their failures. Earlier failures are
// not reported, because the application could see them before it requested the commit.
func (s *Scope) Watch() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.tracker.watchOps()
}

// Seal prepares the initiator's scope for the commit: it waits until no operation is running, and refuses writes from
// then on. If an awaited operation fails, Seal returns that failure at once.
//
// Seal also returns when ctx ends or the deadline passes. err then names an operation that is still running.
func (s *Scope) Seal(ctx context.Context, deadline time.Time) (failure, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.tracker.seal(ctx, deadline)
}

// Waited reports whether any operation succeeded only after Watch or Seal was called.
func (s *Scope) Waited() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.tracker.hasWaited()
}

// Unseal undoes Seal and End, so that the scope accepts writes and functions of
// tm.Go again. It is needed if the commit has more hooks to run, or if its request
// was not carried out.
func (s *Scope) Unseal() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.ledger.Unseal()
	s.tracker.unseal()
}
