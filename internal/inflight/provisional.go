package inflight

import (
	"slices"
	"strconv"
	"strings"

	"github.com/qiao-tx/qiao/protocol/ext"
)

// Provisional returns the receipt for a reply whose headers are sent while the handler is still running. The caller may
// never read the final receipt, so this receipt declares the scope's unfinished and future calls as unverified.
//
// Future calls get an extra path segment that is specific to this run, so that the calls of another run of the handler
// are not exempted too.
func (s *Scope) Provisional() ext.Receipt {
	s.mu.Lock()
	defer s.mu.Unlock()
	r := s.receipt(s.id != 0)
	if s.id == 0 {
		return r
	}
	if step := "0" + strconv.FormatUint(s.id>>40, 36) + "."; len(s.call.Path+step) <= ext.MaxPath { // no call's number begins with 0
		s.later = step
	}
	s.excused = []string{s.call.Path + s.later}
	for _, c := range s.calls {
		if c.state == unanswered {
			s.excused = append(s.excused, c.Path)
		}
	}
	r.Unverified = slices.Concat(s.excused, r.Unverified) // at the front, because a long receipt is truncated
	return r
}

// Revocations returns the corrections to a provisional receipt that a handler must send to the coordinator when it
// ends, in case its final receipt is lost. It returns nil if there was no provisional receipt.
//
// If the handler failed, the whole scope is revoked. Otherwise each unverified path is revoked, except for the work
// that its calls' receipts list. That costs extra requests, so it is done only in a checked transaction.
func (s *Scope) Revocations(failed bool) (all []ext.Revocation) {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case s.excused == nil:
		return nil
	case failed:
		return []ext.Revocation{{Scope: s.id, Path: s.call.Path}}
	case !s.call.Checked:
		return nil
	}
	for _, path := range s.excused {
		below := slices.DeleteFunc(slices.Clone(s.calls), func(c *Call) bool { return !strings.HasPrefix(c.Path, path) })
		if len(below) > 0 && path != s.call.Path { // in a very deep call chain, calls share the handler's own path
			all = append(all, ext.Revocation{Path: path, Except: s.receiptOf(nil, below)})
		}
	}
	return all
}
