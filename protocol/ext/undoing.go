package ext

import (
	"strconv"
	"strings"
)

// maxFailedScopes limits the scopes in a FailedWorkNote, which shares a reply's header with the receipt.
const maxFailedScopes = 8

// FailedWorkNote returns the note by which a handler lists the failed work that its receipt leaves out, so that the
// initiator can check that a rollback covers it. It follows the final receipt in Qiao-Receipt, after a comma.
func FailedWorkNote(transaction int64, failed []Work) string {
	text := append(strconv.AppendInt(nil, transaction, 10), " undo"...)
	for _, w := range failed[:min(len(failed), maxFailedScopes)] {
		text = appendPair(append(text, ' '), w.Scope, w.Branches)
	}
	return string(text)
}

// ParseFailedWorkNote returns the work in a FailedWorkNote of the transaction, or nil if text is no such note.
func ParseFailedWorkNote(text string, transaction int64) []Work {
	id, scopes, isNote := strings.Cut(text, " undo ")
	if !isNote {
		return nil
	}
	r, _ := ParseReceipt(id + " " + scopes)
	if r.Transaction != transaction {
		return nil
	}
	return r.Scopes
}

// Misses reports whether the rollback leaves out a branch that known counts. It returns false if e has no receipt.
func (e Undoing) Misses(known Receipt) bool {
	covered, ok := ParseReceipt(e.Branches)
	if !ok {
		return false
	}
	others := make(map[uint64]uint64, len(covered.Scopes))
	for _, w := range covered.Scopes {
		others[w.Scope] = w.Branches
	}
	// A scope that one of the receipts has folded can only be counted.
	unmatched := known.Folded.Count
	var absent uint64
	for _, w := range known.Scopes {
		branches, listed := others[w.Scope]
		delete(others, w.Scope)
		switch {
		case listed && branches < w.Branches:
			return true
		case !listed && w.Branches > 0:
			absent++
		}
	}
	return absent > covered.Folded.Count || absent+unmatched > covered.Folded.Count+uint64(len(others))
}
