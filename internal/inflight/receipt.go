package inflight

import (
	"github.com/qiao-tx/qiao/internal/inflight/ledger"
	"github.com/qiao-tx/qiao/protocol/ext"
)

// The methods in this file lock the scope and pass the request to its ledger, which
// records branches and calls.
//
// Their purpose is to keep unwanted work from committing. Suppose that a proxy
// repeats a call to a payment service, and both runs of the handler register a
// branch. Each run is a scope, and so is the function that began the transaction
// (the initiator). A branch carries a mark that names its scope. A reply carries a
// receipt that lists the scopes whose work it stands for. The initiator sees only
// one reply, and sends the combined receipts with the commit. The coordinator then
// finds that the other run's branch is in no receipt. Such a branch is an orphan.
//
// A path is the position of a call in the tree of calls, such as "2.1.". A receipt
// may declare a path as unverified, which exempts the branches below it from the
// comparison.

// Mark returns the suffix for the request key of a new branch, which is the
// idempotency key of its registration. The suffix names the scope and its path, so
// that the coordinator can compare the branch with the receipt. A branch that a
// handler begins after End gets a mark that makes it an orphan.
func (s *Scope) Mark() string {
	if s == nil {
		return ""
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.ledger.IssueMark(newID())
}

// Registered counts a branch that the coordinator has confirmed, and whose request key has the scope's mark.
func (s *Scope) Registered() {
	if s == nil {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.ledger.AddBranch()
}

// HasBranches reports whether Registered was called.
func (s *Scope) HasBranches() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.ledger.HasBranches()
}

// Unmarked records that a branch was stored without its mark. That happens during a migration, when a Java coordinator
// shares Qiao's store. The receipt must not count that branch.
func (s *Scope) Unmarked() {
	if s == nil {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.ledger.NoteUnmarkedBranch()
}

// HandOn records that the transaction was passed to another service in a way that is not tracked as a call. That
// service may do work at any time, and the scope does not learn the outcome.
func (s *Scope) HandOn() {
	if s == nil {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.ledger.HandOn()
}

// Receipt returns the current receipt of a scope that is still running. It lists the scope even if it has no branch
// yet, so it also covers the branches that the scope registers later.
func (s *Scope) Receipt() ext.Receipt {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.ledger.Receipt()
}

// Reply returns the value of Qiao-Receipt for a handler's reply: the receipt r, and its notes.
func (s *Scope) Reply(r ext.Receipt) string {
	hidden := s.HiddenError()
	text := hidden.AppendTo(r.String())
	if s.ServesRetry() && !r.HasWork() && hidden.Exception == "" && s.lookedUp() {
		text += ", " + ext.LookupNote(r.Transaction)
	}
	// A service that has forwarded the request's header may forward the note too, although its own reads are unchecked.
	if s.Repeatable() && s.config.ForwardedPath == "" {
		text += ", " + ext.RepeatableNote(r.Transaction)
	}
	return text
}

// HiddenError returns the hidden error of the first successful call that has one, or the zero value. A hidden error is
// an exception that a Java handler threw although it replied with success.
func (s *Scope) HiddenError() ext.HiddenError {
	if s == nil {
		return ext.HiddenError{}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.ledger.HiddenError()
}

// CallNames returns the names of the scope's calls.
func (s *Scope) CallNames() ext.CallNames {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.ledger.CallNames()
}

// Provisional returns the receipt for a reply whose headers are sent while the handler is still running. The caller may
// never read the final receipt, so this receipt declares the scope's unfinished and future calls as unverified.
func (s *Scope) Provisional() ext.Receipt {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.ledger.IssueProvisional()
}

// Revocations returns the corrections to a provisional receipt that a handler must
// send to the coordinator when it ends, in case its final receipt is lost. They
// withdraw the work of a failed handler, or the exemption of its calls. Revocations
// returns nil if there was no provisional receipt. failed says whether the handler
// has failed.
func (s *Scope) Revocations(failed bool) []ext.Revocation {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.ledger.Revocations(failed)
}

// Checkpoint must be called before each outgoing call. Java's branches have no
// marks, so only the order of registration shows which call they came from. The
// initiator therefore stores checkpoints among the branches at the coordinator,
// which divide that order into periods. If the call needs a new period, Checkpoint
// calls store, which must send the checkpoint to the coordinator.
func (s *Scope) Checkpoint(store func(period int) error) {
	if s == nil {
		return
	}
	s.mu.Lock()
	period, due := s.ledger.BeginCheckpoint()
	s.mu.Unlock()
	if !due {
		return
	}
	if err := store(period); err != nil {
		// The checkpoint may or may not be stored, so the call counts in both periods.
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.ledger.ConfirmCheckpoint(period)
}

// Periods returns the kind of each period (see Checkpoint), for the initiator's
// commit request. The kind says whether a call without a receipt succeeded or failed
// in the period. The result is empty if the initiator has not called any service.
func (s *Scope) Periods() ext.Periods {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.ledger.Periods()
}

// LostCall returns the path of a failed call of a handler that may have left
// unmarked branches behind, or "". It also returns "" if the handler's receipt
// allows unmarked branches anyway, because they may be wanted work.
func (s *Scope) LostCall() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.ledger.LostCall()
}

// ServesRetry reports whether s is the scope of a handler in a transaction that retries a rolled-back transaction.
func (s *Scope) ServesRetry() bool { return s.UsesReceipts() && s.config.Retry && s.config.IsHandler() }

// NoteLookup records that the handler has looked at data that its service writes. If it then does no work, its reply
// is not taken for a cached one.
func (s *Scope) NoteLookup() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.ledger.NoteLookup()
}

func (s *Scope) lookedUp() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.ledger.LookedUp()
}

// NoteLookup records that the call's reply has ext.LookupNote.
func (c *Call) NoteLookup() {
	if s := c.scope; s != nil {
		s.mu.Lock()
		defer s.mu.Unlock()
		c.record.NoteLookup()
	}
}

// Attempts holds the initiator's record of the earlier, rolled-back attempts of a
// transaction. A retry uses it to notice a call that no longer does any work,
// because it gets a cached reply. The zero value means that there were no earlier
// attempts.
type Attempts struct {
	// LastXID is the XID of the latest attempt.
	LastXID string
	// requestsWithWork holds the requests that did work, or may have, in any of the attempts.
	requestsWithWork ledger.RequestSet
}

// Attempts returns the record for the next attempt: the earlier attempts plus this one. s must be the initiator's
// scope. orphaned is the name of a call that caused an orphan, or "".
func (s *Scope) Attempts(orphaned string) Attempts {
	s.mu.Lock()
	defer s.mu.Unlock()
	return Attempts{LastXID: s.config.XID, requestsWithWork: s.ledger.RequestsWithWork(orphaned)}
}
