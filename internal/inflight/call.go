package inflight

import (
	"context"
	"strconv"

	"github.com/qiao-tx/qiao/internal/hazard"
	"github.com/qiao-tx/qiao/internal/inflight/ledger"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/protocol/xid"
)

// This file records the calls that a scope makes to other services. A scope is one
// execution of code in a global transaction: the function that began it (the
// initiator), or one run of a request handler.
//
// A called Go service returns a receipt, a reply header that counts the branches it
// has registered. The caller adds the receipts of its successful calls to its own,
// and the initiator sends the result with the commit. Each branch carries a mark
// that names its scope, so the coordinator can find branches that no receipt covers.
// For example, an order service calls a stock service, times out, and calls again.
// Both runs register a branch, but only the second is in the receipt, so the
// duplicate is detected.
//
// A call's path is its position in the tree of calls: "2.1." is a call made by the
// handler of the initiator's second call. If a call succeeds without a receipt, its
// path becomes unverified, which exempts the branches below it from the comparison.

// Call tracks one outgoing call from a scope to another service. The called service's work is covered by the scope's
// receipt only after Accept or Unverified.
type Call struct {
	// Call holds the fields that are sent in the request's Qiao-Call header.
	ext.Call
	// scope is nil if the call has no scope, or if its scope does not use receipts. The call's outcome is then ignored.
	scope *Scope
	// queueLimit is the header parameter that limits the called service's wait for row locks, or "".
	queueLimit string
	// record is the call's entry in the scope's ledger. It is guarded by scope.mu.
	record ledger.Call
	// watch is nil unless the call's context has a CallWatch.
	watch *CallWatch
	// mayHaveBranch is set by SetProbe.
	mayHaveBranch func() bool
}

// NewCall starts tracking an outgoing call in the transaction of ctx, and assigns its path.
func NewCall(ctx context.Context) *Call {
	c := &Call{Call: ext.Call{XID: xid.Active(ctx)}, watch: callWatchOf(ctx)}
	branchType := xid.ActiveType(ctx)
	if branchType != xid.TypeAT {
		c.BranchType = branchType
	}
	s := ScopeOf(ctx)
	if s == nil {
		return c
	}
	c.queueLimit = s.queueLimit(ctx)
	if s.config.UsesReceipts() {
		c.scope = s
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.ledger.AddCall(&c.record, &c.Call)
	return c
}

// Describe records the name of the called method, and the request's idempotency key, which may be "".
func (c *Call) Describe(name, idempotencyKey string) {
	s := c.scope
	if s == nil {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	c.record.Describe(ledger.Request{Name: name, IdempotencyKey: idempotencyKey})
}

// MayOutlast records that the called service may keep working after it has replied.
func (c *Call) MayOutlast() {
	s := c.scope
	if s == nil {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	c.record.MayOutlast()
}

// Header returns the value of the request's Qiao-Call header.
//
// The value always differs from the header that the scope received, even if the path is too long to be extended. A
// request with an identical header would be taken for a forwarded one.
func (c *Call) Header() string {
	s := c.scope
	if s != nil && c.Path == s.config.Path {
		return c.String() + ";from=" + strconv.FormatUint(s.config.ID, 36) + c.queueLimit
	}
	return c.String() + c.queueLimit
}

// Accept records that the call succeeded with receipt r. r becomes part of the scope's receipt, and replaces any
// receipt that the call contributed before.
func (c *Call) Accept(r ext.Receipt) { c.AcceptWith(r, ext.HiddenError{}) }

// AcceptWith is like Accept, but also records the reply's hidden error, if any. That
// is an exception that a Java handler threw although it replied with success.
func (c *Call) AcceptWith(r ext.Receipt, hidden ext.HiddenError) {
	c.settle(ledger.Reply{Outcome: ledger.Verified, Receipt: r, HiddenError: hidden})
}

// Unverified records that the call succeeded without a receipt, which makes its path unverified.
func (c *Call) Unverified() { c.settle(ledger.Reply{Outcome: ledger.Unverified}) }

// Replayed is like Unverified, for a call that may write and whose reply carries the
// receipt of another transaction. Such a reply came from a cache.
func (c *Call) Replayed() { c.settle(ledger.Reply{Outcome: ledger.Replayed}) }

// Withdraw records that the call failed. If it was accepted before, its receipt is removed.
func (c *Call) Withdraw() { c.settle(ledger.Reply{Outcome: ledger.Withdrawn}) }

// Lose is like Withdraw, for a failed call whose receipt is missing or has
// unverified paths. Such a call may have left branches without marks, such as those
// of a Java service, which the comparison cannot attribute to the call.
func (c *Call) Lose() { c.settle(ledger.Reply{Outcome: ledger.Lost}) }

// Excuse is like Lose, for a call whose error the application accepts. Branches
// without marks that registered during the call may commit.
func (c *Call) Excuse() { c.settle(ledger.Reply{Outcome: ledger.Excused}) }

func (c *Call) settle(reply ledger.Reply) {
	s := c.scope
	if s == nil {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.ledger.Settle(&c.record, reply)
	c.watch.note(reply.Receipt)
}

// NoteNoReceipt warns that the call has succeeded without the receipt that a
// middleware would have sent. Only a sample of such calls is reported to the
// coordinator at once. The others are kept for ReportUnverified.
func (c *Call) NoteNoReceipt(ctx context.Context, name string) {
	unreported := hazard.NoteUnverified(ctx, c.XID, name)
	s := c.scope
	if unreported == nil || s == nil {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.unreportedCalls = append(s.unreportedCalls, unreported)
}

// ReportUnverified reports the calls without a receipt that sampling has left out. The initiator calls it if the
// transaction has not committed, because the writes of those calls may then need a repair.
func (s *Scope) ReportUnverified() {
	if s == nil {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, call := range s.unreportedCalls {
		call.Report()
	}
	s.unreportedCalls = nil
}

type acceptErrorsKey struct{}

// AcceptErrors returns a context whose calls accept the receipts of error replies, too.
func AcceptErrors(ctx context.Context) context.Context {
	return context.WithValue(ctx, acceptErrorsKey{}, true)
}

// AcceptsErrors reports whether ctx comes from AcceptErrors.
func AcceptsErrors(ctx context.Context) bool { return ctx.Value(acceptErrorsKey{}) != nil }

// Answer wraps the error of a call to which the called application has given a definite answer, such as HTTP's 404. That
// answer may depend on the application's reads.
type Answer struct{ Err error }

func (a Answer) Error() string { return a.Err.Error() }

type deliveryKey struct{}

// WithDelivery marks ctx as the context in which a message is delivered or handled. If the code returns nil, the message
// is gone, so a call that a framework silently drops must fail.
func WithDelivery(ctx context.Context) context.Context {
	return context.WithValue(ctx, deliveryKey{}, true)
}

// IsDelivery reports whether ctx comes from WithDelivery.
func IsDelivery(ctx context.Context) bool { return ctx.Value(deliveryKey{}) != nil }
