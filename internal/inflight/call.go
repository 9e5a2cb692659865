package inflight

import (
	"cmp"
	"context"
	"slices"
	"strconv"

	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/protocol/xid"
)

// Call is a call from a scope to another service. Its work counts only after Accept or Unverified.
type Call struct {
	// Call is what the request carries.
	ext.Call
	scope *Scope
	// receipt and answered are guarded by scope.mu.
	receipt  ext.Receipt
	answered bool
}

// NewCall begins a call in the transaction of ctx.
func NewCall(ctx context.Context) *Call {
	s := ScopeOf(ctx)
	c := &Call{Call: ext.Call{XID: xid.FromContext(ctx), Checked: s.Checked()}}
	if t := xid.BranchType(ctx); t != xid.TypeAT {
		c.BranchType = t
	}
	if s == nil {
		return c
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.calls++
	if s.id != 0 {
		c.scope = s
		c.Path = s.callPath(s.calls)
	}
	return c
}

// Header returns the value that the request carries. It differs from the one that the scope has received even if the
// path has no room for another number: a request with the same value counts as forwarded.
func (c *Call) Header() string {
	if s := c.scope; s != nil && c.Path == s.call.Path {
		return c.String() + ";from=" + strconv.FormatUint(s.id, 36)
	}
	return c.String()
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
func (c *Call) Accept(r ext.Receipt) {
	s := c.scope
	if s == nil {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if !c.answered {
		s.answered = append(s.answered, c)
	}
	c.receipt = r
	c.answered = true
}

// Unverified records a success without a receipt.
func (c *Call) Unverified() { c.Accept(ext.Receipt{Unverified: []string{c.Path}}) }

// Withdraw undoes Accept and Unverified.
func (c *Call) Withdraw() { c.Accept(ext.Receipt{}) }

// Receipt returns the receipt of a scope that goes on. It also covers the branches that the scope itself will register.
func (s *Scope) Receipt() ext.Receipt {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.receipt(s.id != 0)
}

// Provisional is Receipt for a reply that begins while its handler runs. The final receipt may never be read, so this
// one leaves the scope's open and further calls unverified. Another run of the handler gets other paths for the latter.
func (s *Scope) Provisional() ext.Receipt {
	s.mu.Lock()
	defer s.mu.Unlock()
	r := s.receipt(s.id != 0)
	if s.id == 0 {
		return r
	}
	answered := make(map[string]bool, len(s.answered))
	for _, c := range s.answered {
		answered[c.Path] = true
	}
	for n := range s.calls {
		if path := s.callPath(n + 1); !answered[path] {
			r.Unverified = append(r.Unverified, path)
		}
	}
	if step := "0" + strconv.FormatUint(s.id>>40, 36) + "."; len(s.call.Path+step) <= ext.MaxPath { // no call's number begins with 0
		s.later = step
	}
	r.Unverified = slices.Insert(r.Unverified, 0, s.call.Path+s.later) // first, since a long receipt is cut
	return r
}

func (s *Scope) receipt(listed bool) ext.Receipt {
	r := ext.Receipt{Transaction: xid.ID(s.call.XID)}
	if listed {
		r.Scopes = append(r.Scopes, ext.Work{Scope: s.id, Branches: s.branches - min(s.unmarked, s.branches)})
	}
	for _, c := range s.answered {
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
