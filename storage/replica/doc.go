// Package replica is the coordinator's embedded, default store. It keeps all transactions in memory, and makes them
// durable in a Raft log on one node or on a cluster of nodes.
//
// The package drives a quorum.Node, which implements consensus. It proposes Batches (atomic changes of one transaction)
// as log entries, and applies committed entries to the state in memory. The leader serves reads from memory while its
// lease is valid, that is, while no other node can have been elected.
//
// Start reading at [Open] and [Store]. [Machine] turns Batches into entries and applies them, and loop.go has the
// goroutine that drives Raft. [Leadership] serves requests during one term, and [View] decides on membership changes.
// DESIGN.md explains the mechanisms and their reasons.
package replica
