// Package replica is the embedded store: a Raft log on one node or several, with the state in memory.
//
// It drives a quorum.Node, proposes Batches as log entries, applies committed entries, and serves reads from memory
// while its lease holds. See DESIGN.md.
package replica
