package inflight

import (
	"cmp"
	"context"
)

// Shared is unfinished work that the statements of one scope share, such as the XA branch of one database. It stays
// open so that each statement sees the earlier ones, and the scope finishes it before its commit request or reply.
type Shared interface {
	// Prepare makes the work ready to commit. returned is false if the scope's code is still running, and only its
	// reply begins.
	Prepare(ctx context.Context, returned bool) error
	// Discard undoes the work unless it is prepared. It does not block. unnoticed is true if the scope has not failed,
	// so that its code may still request the commit.
	Discard(unnoticed bool)
}

// sharedWork holds the Shared values of a scope. It is guarded by Scope.mu.
type sharedWork struct {
	entries []sharedEntry
	// closed is set once the reply has begun or the scope's code has returned.
	closed bool
}

type sharedEntry struct {
	key  any
	work Shared
}

// Share returns the scope's shared work for key. If there is none, it stores the result of create, which may be nil.
// Share creates nothing once the reply has begun or the scope has ended, because nobody would prepare that work.
func (s *Scope) Share(key any, create func() Shared) Shared {
	if s == nil {
		return nil
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, entry := range s.shared.entries {
		if entry.key == key {
			return entry.work
		}
	}
	if create == nil || s.shared.closed {
		return nil
	}
	work := create()
	s.shared.entries = append(s.shared.entries, sharedEntry{key, work})
	return work
}

// closeShared ends the sharing, and returns the work that is left to prepare or discard.
func (s *Scope) closeShared() []sharedEntry {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.shared.closed = true
	return s.shared.entries
}

// PrepareForReply prepares the shared work of a handler whose reply begins before it has returned, because the caller
// may then request the commit. An error fails the scope.
func (s *Scope) PrepareForReply(ctx context.Context) (err error) {
	for _, entry := range s.closeShared() {
		err = cmp.Or(err, entry.work.Prepare(ctx, false /* returned */))
	}
	if err != nil {
		s.Fail(err)
	}
	return err
}

// finishShared prepares the shared work of a scope whose code has returned, and returns the scope's failure, which may
// be a failed prepare. A failed handler keeps its work as in any other mode, and the receipt decides its fate.
func (s *Scope) finishShared(ctx context.Context, failure error) error {
	if failure != nil && !s.IsInitiator() {
		_ = s.PrepareForReply(ctx) // the earlier failure is the cause
		return failure
	}
	for _, entry := range s.closeShared() {
		if failure == nil {
			failure = entry.work.Prepare(ctx, true /* returned */)
		}
		if failure != nil {
			entry.work.Discard(false /* unnoticed */)
		}
	}
	return failure
}

// discardShared discards the shared work of an initiator that has not reached its commit.
func (s *Scope) discardShared() {
	for _, entry := range s.closeShared() {
		entry.work.Discard(!s.hasFailed())
	}
}
