package storage

// SeveralGroups is the value of Lock.Group for a transaction that has locked a row in more than one lock group. That
// transaction shares the row with no other transaction. No real group can have this name.
const SeveralGroups = ","

// LockGrouper is implemented by a [LockSharer] that may support named lock groups (Branch.Groups). Transactions can
// share a row's lock only if they are in the same group, for example because they all decrease the same counter.
type LockGrouper interface {
	// GroupsLocks reports whether new branches may use named lock groups.
	GroupsLocks() bool
}

// GroupsLocks reports whether new branches of a store may have named lock groups.
func GroupsLocks(s Store) bool {
	grouper, ok := s.(LockGrouper)
	return ok && grouper.GroupsLocks()
}

// Shares reports whether the branch has shared locks.
func (b *Branch) Shares() bool { return b.Shared > 0 || b.Groups != "" }

// SharedAt reports whether the row at the given offset in b.LockKey is locked in
// shared mode, and returns its lock group. The rows in the prefix of length b.Shared
// are in the unnamed group "". b.Groups divides the text after that prefix into
// named groups, each given by its end offset. Any remaining rows are locked
// exclusively.
func (b *Branch) SharedAt(offset int) (group string, shared bool) {
	if offset < b.Shared {
		return "", true
	}
	if b.Groups == "" {
		return "", false
	}
	for end, name := range b.Groups.All() {
		if offset < end {
			return name, true
		}
	}
	return "", false
}
