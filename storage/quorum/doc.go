// Package quorum replicates a log with etcd's Raft, and adds a leader lease.
//
// It starts no goroutine, reads no clock and opens no connection. The caller drives a [Node]: a loop in
// storage/replica, or the simulator's scheduler. See DESIGN.md.
package quorum
