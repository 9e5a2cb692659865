// Package format1 reads data directories of format 1, which release 0.1.0 wrote with hashicorp/raft and raft-wal. It
// needs neither library, and never modifies the directory.
//
// [Open] verifies the whole directory, and returns the log entries, the snapshot, and the node's term and vote.
// storage/replica converts these to the current format. [Read] instead replays the log to recover the transactions, and
// also works on the intact part of a damaged directory. Both distinguish damage from a torn write, the incomplete last
// write of a crashed process.
//
// DESIGN.md describes the format and the conversion.
package format1
