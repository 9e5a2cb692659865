package storage

import "time"

// SequenceBits is how many low bits of a transaction's or branch's id count up;
// the bits above name the node that made it. The layout is Seata's
// (org.apache.seata.common.util.IdWorker).
const SequenceBits = 53

// sequence is the part of an id that counts up.
const sequence = 1<<SequenceBits - 1

// LastOfWorker is the highest id that the node which made an id can ever make. Only ids of one node are in the order of time.
func LastOfWorker(id int64) int64 { return id | sequence }

// LaterID returns that of two ids with the higher sequence, whichever node made
// it, and of two with the same one the higher id. A node that starts above the latest id
// of all nodes is above its own.
func LaterID(a, b int64) int64 {
	if x, y := a&sequence, b&sequence; x > y || x == y && a > b {
		return a
	}
	return b
}

// Ids begin at the milliseconds since idEpoch, each with space for 4096, and from then on only count.
const (
	idsPerMilliBits = 12
	idEpochMillis   = 1_588_435_200_000 // 2020-05-03T00:00:00+08:00
)

// SequenceAt is the sequence with which a node begins that has never given an id.
func SequenceAt(now time.Time) int64 { return (now.UnixMilli() - idEpochMillis) << idsPerMilliBits }

// clockTolerance is by how much the clocks of machines may differ in SequenceSince.
const clockTolerance = 30 * 24 * time.Hour

// SequenceSince is a sequence above every one that any node can have reached by now, when the latest
// id at a moment was last. No node gives more than 4096 ids in a millisecond, and each began
// at the time by its clock or above the latest id.
func SequenceSince(last int64, at, now time.Time) int64 {
	since := max(now.Sub(at), 0) + clockTolerance
	return max(last&sequence, SequenceAt(now)) + since.Milliseconds()<<idsPerMilliBits
}
