package inflight

import (
	"maps"
	"slices"

	"github.com/qiao-tx/qiao/protocol/ext"
)

// A service may keep its replies outside of its database, in order to repeat them for an idempotency key. Such a reply
// outlasts the rollback of its work, and the next attempt would commit without that work.

// request identifies a call across the attempts at a transaction.
type request struct{ name, idempotencyKey string }

// Attempts is what the initiator knows of the rolled-back attempts before a transaction. The zero value stands for none.
type Attempts struct {
	// LastXID is that of the latest.
	LastXID string
	// worked has the requests that have done work in one of them, or may have.
	worked map[request]bool
}

// Attempts adds the initiator's scope to its earlier attempts. orphaned is the name of a call that has led to an orphan, or "".
func (s *Scope) Attempts(orphaned string) Attempts {
	s.mu.Lock()
	defer s.mu.Unlock()
	worked := map[request]bool{}
	maps.Copy(worked, s.earlier.worked)
	for _, c := range s.calls {
		// With a key, the work may have been done by a copy of the request whose reply was lost.
		if c.hasWork() || c.request.idempotencyKey != "" || orphaned != "" && ext.ShortCallName(c.request.name) == orphaned {
			worked[c.request] = true
		}
	}
	return Attempts{LastXID: s.call.XID, worked: worked}
}

func (c *Call) hasWork() bool {
	return c.receipt.Folded.Count > 0 || slices.ContainsFunc(c.receipt.Scopes, func(w ext.Work) bool { return w.Branches > 0 })
}

// provesNoWork reports whether the call's receipt rules out that it has done any work. Under other branch types than AT,
// writes are no branches.
func (c *Call) provesNoWork() bool {
	return c.state == verified && !c.hasWork() && len(c.receipt.Unverified) == 0 && c.BranchType == ""
}

// storedReply returns a call that seems to have got the reply of an earlier attempt, or nil. The caller holds s.mu.
func (s *Scope) storedReply() *Call {
	if !s.call.Retry {
		return nil
	}
	works := map[request]bool{}
	for _, c := range s.calls {
		works[c.request] = works[c.request] || c.hasWork()
	}
	for _, c := range s.calls {
		expected := s.earlier.worked[c.request]
		if s.call.Path != "" { // a handler knows nothing of the earlier attempts
			expected = c.request.idempotencyKey != ""
		}
		if c.state == replayed || expected && c.provesNoWork() && !works[c.request] {
			return c
		}
	}
	return nil
}
