package inflight

import (
	"maps"
	"slices"

	"github.com/qiao-tx/qiao/protocol/ext"
)

// This file detects stored replies when a transaction is retried. A service may cache its replies outside its database,
// in order to repeat them for the same idempotency key. Such a reply survives the rollback of its work. The next
// attempt would receive the cached reply, and commit without that work.

// request identifies a call across the attempts of a transaction.
type request struct{ name, idempotencyKey string }

// Attempts holds the initiator's record of the earlier, rolled-back attempts of a transaction. The zero value means
// that there were none.
type Attempts struct {
	// LastXID is the XID of the latest attempt.
	LastXID string
	// worked holds the requests that did work, or may have, in any of the attempts.
	worked map[request]bool
}

// Attempts returns the record for the next attempt: the earlier attempts plus this one. s must be the initiator's
// scope. orphaned is the name of a call that caused an orphan, or "".
func (s *Scope) Attempts(orphaned string) Attempts {
	s.mu.Lock()
	defer s.mu.Unlock()
	worked := map[request]bool{}
	maps.Copy(worked, s.earlier.worked)
	for _, c := range s.calls {
		// With an idempotency key, the work may have been done by a duplicate request whose reply was lost.
		if c.hasWork() || c.request.idempotencyKey != "" || orphaned != "" && ext.ShortCallName(c.request.name) == orphaned {
			worked[c.request] = true
		}
	}
	return Attempts{LastXID: s.call.XID, worked: worked}
}

func (c *Call) hasWork() bool {
	return c.receipt.Folded.Count > 0 || slices.ContainsFunc(c.receipt.Scopes, func(w ext.Work) bool { return w.Branches > 0 })
}

// provesNoWork reports whether the call's receipt proves that the call did no work. That is possible only under the
// branch type AT, because under other types writes do not register branches.
func (c *Call) provesNoWork() bool {
	return c.state == verified && !c.hasWork() && len(c.receipt.Unverified) == 0 && c.BranchType == ""
}

// storedReply returns a call that seems to have received a cached reply from an earlier attempt, or nil. The caller
// holds s.mu.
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
