package ledger

import (
	"maps"
	"slices"

	"github.com/qiao-tx/qiao/protocol/ext"
)

// This file detects stored replies when a transaction is retried. A service may
// cache its replies outside its database, in order to repeat them for the same
// idempotency key. Such a reply survives the rollback of its work. The next attempt
// would receive the cached reply, and commit without that work.
//
// The evidence is the receipt, a reply header that names the transaction and counts
// the branches that the call has registered. A reply is suspect if its receipt names
// another transaction (the outcome Replayed). It is also suspect if the receipt
// counts no branch, although the same request did work in an earlier attempt, unless the
// handler says that it has looked at its data (ext.LookupNote).

// Request identifies a call across the attempts of a transaction.
type Request struct {
	// Name is the name of the called method.
	Name string
	// IdempotencyKey is empty if the request has no such key.
	IdempotencyKey string
}

// RequestSet is a set of requests.
type RequestSet map[Request]bool

// RequestsWithWork returns the requests that may have done work in this attempt or
// in an earlier one. The result is the Config.EarlierWork of the next attempt.
// orphanedCall is the name of a call that left an orphan (a branch that no receipt
// listed), or "".
func (l *Ledger) RequestsWithWork(orphanedCall string) RequestSet {
	requests := RequestSet{}
	maps.Copy(requests, l.config.EarlierWork)
	for _, c := range l.calls {
		// With an idempotency key, the work may have been done by a duplicate request whose reply was lost.
		hasKey := c.request.IdempotencyKey != ""
		causedOrphan := orphanedCall != "" && ext.ShortCallName(c.request.Name) == orphanedCall
		if c.hasWork() || hasKey || causedOrphan {
			requests[c.request] = true
		}
	}
	return requests
}

// NoteLookup records that the handler has looked at data that its service writes.
func (l *Ledger) NoteLookup() { l.lookedUp = true }

// NoteLookup records that the call's reply has ext.LookupNote.
func (c *Call) NoteLookup() { c.lookedUp = true }

// LookedUp reports whether the handler, or a service that it has called successfully, has looked at data that it writes.
func (l *Ledger) LookedUp() bool {
	return l.lookedUp || slices.ContainsFunc(l.calls, func(c *Call) bool { return c.lookedUp && c.outcome == Verified })
}

// StoredReply returns the name of the first call that seems to have received a cached reply from an earlier attempt.
// Such a call either has the outcome Replayed, or was expected to do work and has done none.
func (l *Ledger) StoredReply() (callName string, found bool) {
	if !l.config.Retry {
		return "", false
	}
	// If a request is sent twice in this attempt, it is enough that one of the calls does the work.
	workedNow := RequestSet{}
	for _, c := range l.calls {
		if c.hasWork() {
			workedNow[c.request] = true
		}
	}
	for _, c := range l.calls {
		workIsMissing := l.expectsWork(c.request) && c.provesNoWork() && !workedNow[c.request]
		if c.outcome == Replayed || workIsMissing {
			return c.request.Name, true
		}
	}
	return "", false
}

// expectsWork reports whether request should register a branch in a retry.
func (l *Ledger) expectsWork(request Request) bool {
	if l.config.IsInitiator() {
		return l.config.EarlierWork[request]
	}
	// Only the initiator, which began the transaction, knows the earlier attempts. A
	// handler takes an idempotency key as the sign of a write instead.
	return request.IdempotencyKey != ""
}

// hasWork reports whether the call's receipt counts at least one branch.
func (c *Call) hasWork() bool { return c.receipt.HasWork() }

// provesNoWork reports whether the call's receipt proves that the call neither did work nor looked for any.
// That is possible only under the branch type AT, because under other types writes
// do not register branches. The receipt must also have no unverified paths, which
// stand for further calls whose work is unknown.
func (c *Call) provesNoWork() bool {
	isAT := c.header.BranchType == ""
	return isAT && c.outcome == Verified && !c.hasWork() && !c.lookedUp && len(c.receipt.Unverified) == 0
}
