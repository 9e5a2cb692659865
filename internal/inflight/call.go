package inflight

import (
	"cmp"
	"context"
	"slices"
	"strconv"

	"github.com/qiao-tx/qiao/internal/preset"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/protocol/xid"
)

// Call tracks one outgoing call from a scope to another service. The called service's work is covered by the scope's
// receipt only after Accept or Unverified.
type Call struct {
	// Call holds the fields that are sent in the request's Qiao-Call header.
	ext.Call
	scope *Scope
	// queueLimit is the header parameter that limits the called service's wait for row locks, or "".
	queueLimit string

	// The other fields are guarded by scope.mu.

	request request
	state   callState
	// receipt is empty unless the call is accepted.
	receipt ext.Receipt
	// hidden is the hidden error of the accepted reply, if any: an exception that a Java handler threw although it
	// replied with success.
	hidden ext.HiddenError
	// first is the earliest period in which the call can have begun, and last is the latest in which it can have ended.
	// See period.go.
	first, last int
	// outlasts is true if the service may keep working after it has replied, as with a stream.
	outlasts bool
}

// callState is the outcome of a call so far.
type callState uint8

const (
	unanswered callState = iota
	// withdrawn means that the call failed, and all branches that it may have registered have marks.
	withdrawn
	// lost means that the call failed, and may have registered branches without marks.
	lost
	// verified means that the call succeeded with a receipt.
	verified
	// unverified means that the call succeeded without a receipt.
	unverified
	// replayed means that a call that may write succeeded with the receipt of another transaction, so its reply came
	// from a cache.
	replayed
)

// NewCall starts tracking an outgoing call in the transaction of ctx, and assigns its path.
func NewCall(ctx context.Context) *Call {
	s := ScopeOf(ctx)
	c := &Call{Call: ext.Call{XID: xid.FromContext(ctx)}}
	if t := xid.BranchType(ctx); t != xid.TypeAT {
		c.BranchType = t
	}
	if s == nil {
		return c
	}
	c.queueLimit = s.queueLimit(ctx)
	c.Checked = s.call.Checked
	c.Retry = s.call.Retry
	c.Trail = s.call.Trail
	s.mu.Lock()
	defer s.mu.Unlock()
	c.first = s.period
	s.calls = append(s.calls, c)
	if s.id != 0 {
		c.scope = s
		c.Path = s.callPath(uint64(len(s.calls)))
	}
	return c
}

// Describe records the name of the called method, and the request's idempotency key, which may be "".
func (c *Call) Describe(name, idempotencyKey string) {
	if s := c.scope; s != nil {
		s.mu.Lock()
		defer s.mu.Unlock()
		c.request = request{name, idempotencyKey}
	}
}

// Header returns the value of the request's Qiao-Call header.
//
// The value always differs from the header that the scope received, even if the path is too long to be extended. A
// request with an identical header would be taken for a forwarded one.
func (c *Call) Header() string {
	if s := c.scope; s != nil && c.Path == s.call.Path {
		return c.String() + ";from=" + strconv.FormatUint(s.id, 36) + c.queueLimit
	}
	return c.String() + c.queueLimit
}

// firstNumbers is the size of the range from which a handler picks the starting number of its calls.
const firstNumbers = 1 << 20

// callPath returns the path of the scope's call with the given number. If that would exceed ext.MaxPath, the number is
// omitted. The caller holds s.mu.
func (s *Scope) callPath(number uint64) string {
	if s.call.Path != "" {
		// random offset, so that an unverified path does not also exempt the calls of another run of the handler
		number += s.id % firstNumbers
	}
	if path := s.call.Path + s.later + strconv.FormatUint(number, 36) + "."; len(path) <= ext.MaxPath {
		return path
	}
	return s.call.Path + s.later
}

// Accept records that the call succeeded with receipt r. r becomes part of the scope's receipt, and replaces any
// receipt that the call contributed before.
func (c *Call) Accept(r ext.Receipt) { c.AcceptWith(r, ext.HiddenError{}) }

// AcceptWith is like Accept, but also records the reply's hidden error, if any.
func (c *Call) AcceptWith(r ext.Receipt, hidden ext.HiddenError) { c.settleWith(verified, r, hidden) }

// Unverified records that the call succeeded without a receipt, which makes its path unverified.
func (c *Call) Unverified() { c.settle(unverified, ext.Receipt{Unverified: []string{c.Path}}) }

// Replayed is like Unverified, for a call that may write and whose reply carries the receipt of another transaction.
func (c *Call) Replayed() { c.settle(replayed, ext.Receipt{Unverified: []string{c.Path}}) }

// Withdraw records that the call failed. If it was accepted before, its receipt is removed.
func (c *Call) Withdraw() { c.settle(withdrawn, ext.Receipt{}) }

// Lose is like Withdraw, for a failed call whose receipt is missing or has unverified paths. Such a call may have left
// branches without marks.
func (c *Call) Lose() { c.settle(lost, ext.Receipt{}) }

func (c *Call) settle(state callState, r ext.Receipt) { c.settleWith(state, r, ext.HiddenError{}) }

func (c *Call) settleWith(state callState, r ext.Receipt, hidden ext.HiddenError) {
	s := c.scope
	if s == nil {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.ended && c.state == unanswered && s.Has(preset.FinishedCalls) { // the function cannot have seen this reply
		return
	}
	c.state = state
	c.receipt = r
	c.hidden = hidden
	s.noteEnd(c)
}

// HiddenError returns the hidden error of the first successful call that has one, or the zero value. A hidden error is
// an exception that a Java handler threw although it replied with success.
func (s *Scope) HiddenError() ext.HiddenError {
	if s == nil {
		return ext.HiddenError{}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, c := range s.calls {
		if c.hidden.Exception != "" {
			return c.hidden
		}
	}
	return ext.HiddenError{}
}

// Reply returns the value of Qiao-Receipt for a handler's reply: the receipt r, and the scope's hidden error.
func (s *Scope) Reply(r ext.Receipt) string { return s.HiddenError().AppendTo(r.String()) }

// CallNames returns the names of the scope's calls.
func (s *Scope) CallNames() ext.CallNames {
	s.mu.Lock()
	defer s.mu.Unlock()
	names := make([]string, len(s.calls))
	for i, c := range s.calls {
		names[i] = c.request.name
	}
	return ext.NameCalls(names)
}

// Receipt returns the current receipt of a scope that is still running. It lists the scope even if it has no branch
// yet, so it also covers the branches that the scope registers later.
func (s *Scope) Receipt() ext.Receipt {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.receipt(s.id != 0)
}

// receipt builds the scope's receipt. If listed is false, the scope itself is left out. The caller holds s.mu.
func (s *Scope) receipt(listed bool) ext.Receipt {
	var own []ext.Work
	if listed {
		own = []ext.Work{{Scope: s.id, Branches: s.branches - min(s.unmarked, s.branches)}}
	}
	r := s.receiptOf(own, s.calls)
	if s.forwarded != "" {
		r.Unverified = slices.Insert(r.Unverified, 0, s.forwarded) // at the front, because a long receipt is truncated
	}
	if s.excusesAll() && s.call.Path != "" {
		r.Unverified = slices.Insert(r.Unverified, 0, nowhere)
	}
	return r
}

// receiptOf merges own with the receipts of calls.
func (s *Scope) receiptOf(own []ext.Work, calls []*Call) ext.Receipt {
	r := ext.Receipt{Transaction: xid.ID(s.call.XID), Scopes: own}
	for _, c := range calls {
		r.Scopes = append(r.Scopes, c.receipt.Scopes...)
		r.Unverified = append(r.Unverified, c.receipt.Unverified...)
		r.Folded.Count += c.receipt.Folded.Count
		r.Folded.Sum += c.receipt.Folded.Sum
	}
	// Remove duplicates: a cache may have returned the same reply twice.
	slices.SortFunc(r.Scopes, func(a, b ext.Work) int { return cmp.Compare(a.Scope, b.Scope) })
	r.Scopes = slices.CompactFunc(r.Scopes, func(a, b ext.Work) bool { return a.Scope == b.Scope })
	// A long receipt folds its last scopes into a count and a sum. Scopes that have no branch yet cannot be folded, so
	// they go first.
	slices.SortFunc(r.Scopes, func(a, b ext.Work) int { return cmp.Compare(a.Branches, b.Branches) })
	return r
}

type acceptErrorsKey struct{}

// AcceptErrors returns a context whose calls accept the receipts of error replies, too.
func AcceptErrors(ctx context.Context) context.Context {
	return context.WithValue(ctx, acceptErrorsKey{}, true)
}

// AcceptsErrors reports whether ctx comes from AcceptErrors.
func AcceptsErrors(ctx context.Context) bool { return ctx.Value(acceptErrorsKey{}) != nil }
