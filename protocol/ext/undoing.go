package ext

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
