package storage

// SeveralGroups is the Lock.Group of a holder that has a row in more than one group, and so shares it with nobody. No
// group can have this name.
const SeveralGroups = ","

// LockGrouper is a LockSharer that may keep named lock groups (Branch.Groups).
type LockGrouper interface {
	// GroupsLocks reports whether new branches may have them.
	GroupsLocks() bool
}

// GroupsLocks reports whether new branches of a store may have named lock groups.
func GroupsLocks(s Store) bool {
	grouper, ok := s.(LockGrouper)
	return ok && grouper.GroupsLocks()
}

// Shares reports whether the branch has shared locks.
func (b *Branch) Shares() bool { return b.Shared > 0 || b.Groups != "" }

// SharedAt reports whether the row at an offset of the lock key is shared, and within which group.
func (b *Branch) SharedAt(offset int) (group string, shared bool) {
	if offset < b.Shared || b.Groups == "" {
		return "", offset < b.Shared
	}
	for end, name := range b.Groups.All() {
		if offset < end {
			return name, true
		}
	}
	return "", false
}
