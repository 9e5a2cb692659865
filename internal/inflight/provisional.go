package inflight

import (
	"slices"
	"strconv"

	"github.com/qiao-tx/qiao/protocol/ext"
)

// replyState says whether a handler's reply has begun while the handler ran.
type replyState uint8

const (
	notBegun replyState = iota
	begun
)

// Provisional is Receipt for a reply that begins while its handler runs. The final receipt may never be read, so this
// one leaves the scope's open and further calls unverified. Another run of the handler gets other paths for the latter.
func (s *Scope) Provisional() ext.Receipt {
	s.mu.Lock()
	defer s.mu.Unlock()
	r := s.receipt(s.id != 0)
	if s.id == 0 {
		return r
	}
	s.reply = begun
	for _, c := range s.calls {
		if c.state == unanswered {
			c.excused = true
			r.Unverified = append(r.Unverified, c.Path)
		}
	}
	if step := "0" + strconv.FormatUint(s.id>>40, 36) + "."; len(s.call.Path+step) <= ext.MaxPath { // no call's number begins with 0
		s.later = step
	}
	r.Unverified = slices.Insert(r.Unverified, 0, s.call.Path+s.later) // first, since a long receipt is cut
	return r
}

// Revocations returns what the provisional receipt of an ended handler has wrongly vouched for: the scope if it has
// failed, and otherwise the excused calls that have. Only a checked transaction pays requests for the latter.
func (s *Scope) Revocations(failed bool) (all []ext.Revocation) {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case s.reply != begun:
		return nil
	case failed:
		return []ext.Revocation{{Scope: s.id, Path: s.call.Path}}
	case !s.call.Checked:
		return nil
	}
	for _, c := range s.calls {
		ownPath := c.Path != s.call.Path && c.Path != s.call.Path+s.later // in a deep chain, calls share their path
		if c.excused && !c.succeeded() && ownPath {
			all = append(all, ext.Revocation{Path: c.Path})
		}
	}
	return all
}
