package inflight

import "context"

// This file holds the state that keeps a Run in a saga's step atomic.

type stepKey struct{}

// WithStep marks ctx as the context of a saga's step that has joined the transaction xid. An empty xid removes the mark.
func WithStep(ctx context.Context, xid string) context.Context {
	return context.WithValue(ctx, stepKey{}, xid)
}

// IsStep reports whether WithStep has marked ctx for the transaction xid.
func IsStep(ctx context.Context, xid string) bool { return ctx.Value(stepKey{}) == xid }

// WatchWork returns a function that reports whether the scope may have gained work to commit since this call. For a nil
// scope, whose work is unknown, the function reports true.
func (s *Scope) WatchWork() (gained func() bool) {
	if s == nil {
		return func() bool { return true }
	}
	count := func() int {
		s.mu.Lock()
		defer s.mu.Unlock()
		return s.ledger.CountWork()
	}
	before := count()
	return func() bool { return count() != before }
}

// MarkIrreversible records that the scope may have made a write that no rollback undoes.
func (s *Scope) MarkIrreversible() {
	if s != nil {
		s.irreversible.Store(true)
	}
}

// Irreversible reports whether MarkIrreversible was called.
func (s *Scope) Irreversible() bool { return s != nil && s.irreversible.Load() }

// MarkRolledBack records that Run has decided to roll the scope's transaction back.
func (s *Scope) MarkRolledBack() { s.rolledBack.Store(true) }

// RolledBack reports whether MarkRolledBack was called.
func (s *Scope) RolledBack() bool { return s.rolledBack.Load() }
