// Package format1 reads data directories of format 1, which release 0.1.0 wrote, with hashicorp/raft and
// raft-wal. It changes nothing in them.
//
// It verifies the whole directory, distinguishes damage from a torn write, and returns the entries, the snapshot, and
// the node's term and vote. storage/replica converts these to the current format.
package format1
