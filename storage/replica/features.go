package replica

import (
	"slices"

	"github.com/qiao-tx/qiao/storage/links"
)

// During a rolling upgrade, the leader must not use a feature that an older node
// does not understand. This file decides when three such features are enabled:
//   - shared locks: several transactions hold the lock on one row
//   - lock groups: only transactions of the same named group share a lock
//   - tracking of reads: the coordinator remembers the rows that a transaction has read, and checks its later writes against them
//
// Each node announces its features when it connects. Once all members have announced
// a feature, the leader records that in a note, which is a small key-value record in
// the replicated log.

// noteSharedLocks is the kind of the note which records that every node has announced support for shared locks. During
// a rolling upgrade, the feature stays off until this note exists. The fact is stored in the log so that the feature
// stays on under a new leader that has never heard from a node that is down.
const noteSharedLocks = "cluster shared locks"

// noteLockGroups is like noteSharedLocks, but records support for named lock groups.
const noteLockGroups = "cluster lock groups"

// noteTracksReads is like noteSharedLocks, but records that every node checks writes against reads.
const noteTracksReads = "cluster tracks reads"

// SharesLocks implements storage.LockSharer.
func (m *Machine) SharesLocks() bool { return !m.exclusiveOnly.Load() }

// SharesLocks implements storage.LockSharer.
func (l *Leadership) SharesLocks() bool { return l.machine.SharesLocks() }

// GroupsLocks implements storage.LockGrouper.
func (m *Machine) GroupsLocks() bool { return !m.lockGroupsDisabled.Load() }

// GroupsLocks implements storage.LockGrouper.
func (l *Leadership) GroupsLocks() bool { return l.machine.GroupsLocks() }

// TracksReads implements storage.ReadTracker.
func (m *Machine) TracksReads() bool { return !m.readsUntracked.Load() }

// TracksReads implements storage.ReadTracker.
func (l *Leadership) TracksReads() bool { return l.machine.TracksReads() }

func tracksReads(p links.Peer) bool         { return p.TracksReads }
func supportsSharedLocks(p links.Peer) bool { return p.SharedLocks }
func supportsLockGroups(p links.Peer) bool  { return p.LockGroups }

// allMembersSupport reports whether every member has announced support for a feature. The predicate supports tests one
// node for that feature.
func (v *View) allMembersSupport(supports func(links.Peer) bool) bool {
	for _, m := range v.members() {
		if !slices.ContainsFunc(v.peers, func(p links.Peer) bool { return p.Name == m.Name && supports(p) }) {
			return false
		}
	}
	return len(v.Wanted) > 0
}

// anyNodeLacks reports whether some node is known to lack a feature, according to the predicate supports. That node
// would stop at the first entry in a format that it cannot decode.
func (v *View) anyNodeLacks(supports func(links.Peer) bool) bool {
	// A peer's ID is 0 until the first handshake, so its features are still unknown.
	return slices.ContainsFunc(v.peers, func(p links.Peer) bool { return p.ID != 0 && !supports(p) })
}
