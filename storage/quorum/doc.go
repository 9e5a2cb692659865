// Package quorum replicates a log with etcd's Raft library, and adds a leader lease, which lets the leader answer
// queries from memory. It is the consensus layer of the embedded store. It writes to disk through storage/journal.
//
// The package starts no goroutine, reads no clock and opens no connection. The caller drives a [Node]: a loop in
// storage/replica, or the simulator's scheduler. Start reading at [Node.Turn], and see DESIGN.md for the lease and for
// membership changes.
package quorum
