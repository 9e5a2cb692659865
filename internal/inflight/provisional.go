package inflight

import (
	"slices"
	"strconv"
	"strings"

	"github.com/qiao-tx/qiao/protocol/ext"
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
	if step := "0" + strconv.FormatUint(s.id>>40, 36) + "."; len(s.call.Path+step) <= ext.MaxPath { // no call's number begins with 0
		s.later = step
	}
	s.excused = []string{s.call.Path + s.later}
	for _, c := range s.calls {
		if c.state == unanswered {
			s.excused = append(s.excused, c.Path)
		}
	}
	r.Unverified = slices.Concat(s.excused, r.Unverified) // first, since a long receipt is cut
	return r
}

// Revocations returns what the coordinator must hear in case the final receipt of an ended handler is lost: that the
// handler has failed, or else what has come of the calls that were left unverified. Only a checked transaction pays
// requests for the latter.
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
		if len(below) > 0 && path != s.call.Path { // in a deep chain, calls have the handler's own path
			all = append(all, ext.Revocation{Path: path, Except: s.receiptOf(nil, below)})
		}
	}
	return all
}
