package ledger

import (
	"slices"
	"strconv"
	"strings"

	"github.com/qiao-tx/qiao/protocol/ext"
)

// This file handles replies that begin before their handler has returned, such as a
// streamed HTTP response.
//
// A reply carries a receipt, which lists the work of this run of the handler (its
// scope) and of the calls that it has made. At the commit, the coordinator objects
// to branches that no receipt lists. But when the headers leave, the handler's work
// is not complete. The headers therefore carry a provisional receipt, and the final
// receipt follows in the trailers, which a proxy may drop.
//
// Each call has a path, its position in the tree of calls: "2.5." is a call made by
// the handler of call "2.". A path that a receipt declares as unverified is exempt
// from the comparison, with all branches below it. A revocation is a message to the
// coordinator that takes back a part of the provisional receipt.

// IssueProvisional returns the receipt for a reply whose headers are sent while the handler is still running. The
// caller may never read the final receipt, so this receipt declares the scope's unfinished and future calls as
// unverified.
//
// Future calls get an extra path segment that is specific to this run, so that the calls of another run of the handler
// are not exempted too. For example, the handler of "2." declares "2.0k7." as unverified, and its next call has a path
// such as "2.0k7.5.".
func (l *Ledger) IssueProvisional() ext.Receipt {
	r := l.Receipt()
	if !l.config.UsesReceipts() {
		return r
	}
	// The segment is a 0 followed by the top 24 bits of the scope's random id. It
	// cannot collide with a call's number, because no number begins with 0. If it
	// does not fit into a path, the handler's own path is declared instead.
	segment := "0" + strconv.FormatUint(l.config.ID>>40, 36) + "."
	if len(l.config.Path)+len(segment) <= ext.MaxPath {
		l.futureSegment = segment
	}
	l.provisionalPaths = []string{l.config.Path + l.futureSegment}
	for _, c := range l.calls {
		if c.outcome == Unanswered {
			l.provisionalPaths = append(l.provisionalPaths, c.header.Path)
		}
	}
	// These paths go to the front, because a long receipt is truncated.
	r.Unverified = slices.Concat(l.provisionalPaths, r.Unverified)
	return r
}

// Revocations returns the corrections to a provisional receipt that a handler must send to the coordinator when it
// ends, in case its final receipt is lost. It returns nil if there was no provisional receipt.
//
// If the handler failed, the whole scope is revoked. Otherwise each unverified path
// is revoked, except for the work that its calls' receipts list. That costs extra
// requests, so it is done only in a checked transaction, where a mismatch prevents
// the commit.
func (l *Ledger) Revocations(handlerFailed bool) []ext.Revocation {
	if l.provisionalPaths == nil {
		return nil
	}
	if handlerFailed {
		return []ext.Revocation{{Scope: l.config.ID, Path: l.config.Path}}
	}
	if !l.config.Checked {
		return nil
	}
	var revocations []ext.Revocation
	for _, path := range l.provisionalPaths {
		if path == l.config.Path {
			// In a very deep call chain, calls share the handler's own path. Revoking it would revoke the handler's
			// branches too.
			continue
		}
		calls := l.callsBelow(path)
		if len(calls) > 0 {
			revocations = append(revocations, ext.Revocation{Path: path, Except: l.mergeReceipts(nil /* own */, calls)})
		}
	}
	return revocations
}

// callsBelow returns the calls whose paths begin with path.
func (l *Ledger) callsBelow(path string) []*Call {
	isElsewhere := func(c *Call) bool { return !strings.HasPrefix(c.header.Path, path) }
	return slices.DeleteFunc(slices.Clone(l.calls), isElsewhere)
}
