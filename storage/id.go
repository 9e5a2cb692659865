package storage

import (
	"cmp"
	"time"
)

// SequenceBits is the number of low bits in a transaction or branch id that hold the sequence number. The bits above
// them hold the worker id of the node that generated the id. This is Seata's layout
// (org.apache.seata.common.util.IdWorker).
const SequenceBits = 53

// EncryptedBits is the size of the sequence number in the id of a transaction, which Qiao encrypts. Plain sequence numbers
// are larger. So only the ids of branches, and of other coordinators' transactions, are ordered by time.
const EncryptedBits = 49

// sequenceMask is the bit mask for an id's sequence number.
const sequenceMask = 1<<SequenceBits - 1

// CompareIDs orders ids by their sequence numbers, and by their worker ids only if those are equal.
func CompareIDs(a, b int64) int {
	return cmp.Or(cmp.Compare(a&sequenceMask, b&sequenceMask), cmp.Compare(a, b))
}

// LaterID returns the id that CompareIDs puts last.
//
// A node that starts above the latest sequence number of all nodes cannot reuse any of its own earlier ids.
func LaterID(a, b int64) int64 {
	if CompareIDs(a, b) > 0 {
		return a
	}
	return b
}

// A node's first sequence number is the number of milliseconds since idEpochMillis, times 4096. After that, the node
// only increments the number and does not read the clock.
const (
	idsPerMilliBits = 12
	idEpochMillis   = 1_588_435_200_000 // 2020-05-03T00:00:00+08:00
)

// SequenceAt returns the first sequence number of a node that starts at now and has never generated an id.
func SequenceAt(now time.Time) int64 { return (now.UnixMilli() - idEpochMillis) << idsPerMilliBits }

// clockTolerance is the largest difference between machines' clocks that SequenceSince allows for.
const clockTolerance = 30 * 24 * time.Hour

// SequenceSince returns a sequence number above any that a node can have reached by now, given that last was the latest
// id at the time at. It is used to restore a backup, which does not know the ids that were generated after it.
//
// The bound holds because no node generates more than 4096 ids per millisecond, and each node starts either at
// SequenceAt or just above the latest id.
func SequenceSince(last int64, at, now time.Time) int64 {
	elapsed := max(now.Sub(at), 0) + clockTolerance
	maxGenerated := elapsed.Milliseconds() << idsPerMilliBits
	return max(last&sequenceMask, SequenceAt(now)) + maxGenerated
}
