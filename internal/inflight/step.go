package inflight

// This file holds the state that keeps a Run in a saga's step or a try atomic.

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
func (s *Scope) RolledBack() bool { return s != nil && s.rolledBack.Load() }
