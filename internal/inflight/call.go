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

// Call is a call from a scope to another service. Its work counts only after Accept or Unverified.
type Call struct {
	// Call is what the request carries.
	ext.Call
	scope *Scope
	// queueLimit is the parameter that limits the called service's wait for rows, or "".
	queueLimit string

	// The other fields are guarded by scope.mu.

	request request
	state   callState
	// receipt is empty unless the call is accepted.
	receipt ext.Receipt
	// hidden is the hidden error of the accepted reply, if it has one.
	hidden ext.HiddenError
	// first and last are the earliest period in which the call can have begun, and the latest in which it can have ended.
	first, last int
	// outlasts: the service may go on working after the call has been answered.
	outlasts bool
}

// callState says what has come of a call.
type callState uint8

const (
	unanswered callState = iota
	// withdrawn: it has failed, and all its work has marks.
	withdrawn
	// lost: it has failed, and may have work without marks.
	lost
	// verified: it has succeeded with a receipt.
	verified
	// unverified: it has succeeded without one.
	unverified
	// replayed: it has succeeded with the receipt of another transaction, although it may write.
	replayed
)

// NewCall begins a call in the transaction of ctx.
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

// Describe names the called method. idempotencyKey is that of the request, or "".
func (c *Call) Describe(name, idempotencyKey string) {
	if s := c.scope; s != nil {
		s.mu.Lock()
		defer s.mu.Unlock()
		c.request = request{name, idempotencyKey}
	}
}

// Header returns the value that the request carries. It differs from the one that the scope has received even if the
// path has no room for another number: a request with the same value counts as forwarded.
func (c *Call) Header() string {
	if s := c.scope; s != nil && c.Path == s.call.Path {
		return c.String() + ";from=" + strconv.FormatUint(s.id, 36) + c.queueLimit
	}
	return c.String() + c.queueLimit
}

// firstNumbers is the range in which a handler's numbering of its calls begins.
const firstNumbers = 1 << 20

func (s *Scope) callPath(number uint64) string {
	if s.call.Path != "" { // an unverified call must not excuse the calls of another run of the handler
		number += s.id % firstNumbers
	}
	if path := s.call.Path + s.later + strconv.FormatUint(number, 36) + "."; len(path) <= ext.MaxPath {
		return path
	}
	return s.call.Path + s.later
}

// Accept makes r a part of the scope's receipt, in place of what the call had contributed.
func (c *Call) Accept(r ext.Receipt) { c.AcceptWith(r, ext.HiddenError{}) }

// AcceptWith is Accept for a reply that may report a hidden error.
func (c *Call) AcceptWith(r ext.Receipt, hidden ext.HiddenError) { c.settleWith(verified, r, hidden) }

// Unverified records a success without a receipt.
func (c *Call) Unverified() { c.settle(unverified, ext.Receipt{Unverified: []string{c.Path}}) }

// Replayed is Unverified for a call that may write, and whose reply has the receipt of another transaction.
func (c *Call) Replayed() { c.settle(replayed, ext.Receipt{Unverified: []string{c.Path}}) }

// Withdraw records a failure, also after a success.
func (c *Call) Withdraw() { c.settle(withdrawn, ext.Receipt{}) }

// Lose is Withdraw for a failure whose receipt is missing, or leaves paths unverified.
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

// HiddenError returns the hidden error of the first successful call that has one, or the zero value.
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

// Receipt returns the receipt of a scope that goes on. It also covers the branches that the scope itself will register.
func (s *Scope) Receipt() ext.Receipt {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.receipt(s.id != 0)
}

func (s *Scope) receipt(listed bool) ext.Receipt {
	var own []ext.Work
	if listed {
		own = []ext.Work{{Scope: s.id, Branches: s.branches - min(s.unmarked, s.branches)}}
	}
	r := s.receiptOf(own, s.calls)
	if s.forwarded != "" {
		r.Unverified = slices.Insert(r.Unverified, 0, s.forwarded) // first, since a long receipt is cut
	}
	if s.excusesAll() && s.call.Path != "" {
		r.Unverified = slices.Insert(r.Unverified, 0, nowhere)
	}
	return r
}

func (s *Scope) receiptOf(own []ext.Work, calls []*Call) ext.Receipt {
	r := ext.Receipt{Transaction: xid.ID(s.call.XID), Scopes: own}
	for _, c := range calls {
		r.Scopes = append(r.Scopes, c.receipt.Scopes...)
		r.Unverified = append(r.Unverified, c.receipt.Unverified...)
		r.Folded.Count += c.receipt.Folded.Count
		r.Folded.Sum += c.receipt.Folded.Sum
	}
	// A cache may have given one reply twice.
	slices.SortFunc(r.Scopes, func(a, b ext.Work) int { return cmp.Compare(a.Scope, b.Scope) })
	r.Scopes = slices.CompactFunc(r.Scopes, func(a, b ext.Work) bool { return a.Scope == b.Scope })
	// Scopes without a branch so far cannot be folded, so they get the room first.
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
