package api

import (
	"encoding/binary"
	"fmt"
	"strings"

	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/protocol/xid"
)

// This file lets applications that use the HTTP API give and check receipts, which they
// treat as opaque texts. See "Receipts" in tm/DESIGN.md.

// markFor returns the mark for the request key of a new branch, and the receipt that lists the branch. call is the header
// Qiao-Call that the application has received, or "".
//
// The mark depends only on the idempotency key, so that a repeated call still gets the same branch.
func markFor(q *request, call string) (mark, receipt string) {
	if call == "" {
		return "", ""
	}
	r := ext.Receipt{Transaction: xid.ID(q.xid)}
	if c := ext.ParseCall(call); c.XID != q.xid || c.Path == "" { // No receipt would reach the commit.
		return "", r.String()
	}
	scope := binary.BigEndian.Uint64(q.keyHash[:])
	r.Scopes = []ext.Work{{Scope: scope, Branches: 1}}
	return ext.Mark{Scope: scope}.String(), r.String()
}

// combineReceipts returns the receipt for the commit of transaction x, given the receipts of the initiator's calls.
func combineReceipts(x string, receipts []string) (ext.Receipt, error) {
	combined := ext.Receipt{Transaction: xid.ID(x)}
	for _, text := range receipts {
		withoutNotes, _, _ := strings.Cut(text, ",")
		r, ok := ext.ParseReceipt(withoutNotes)
		if !ok || r.Transaction != combined.Transaction {
			return r, badRequest("roll back if a reply has no such receipt: it may come from a cache, or its handler has failed",
				fmt.Sprintf("%.80q is not a receipt of %s", text, x))
		}
		combined.Scopes = append(combined.Scopes, r.Scopes...)
		combined.Unverified = append(combined.Unverified, r.Unverified...)
		combined.Folded.Count += r.Folded.Count
		combined.Folded.Sum += r.Folded.Sum
	}
	return combined, nil
}
