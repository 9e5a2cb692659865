// Package memory keeps global transactions in memory. Its [Store] is the reference implementation of storage.Store, the
// state machine to which the Raft log of storage/replica is applied, and the simulator's store.
//
// The store applies Batches, each a change of one transaction, atomically and in
// order. It maintains the row locks, an index of the times at which transactions
// need attention, and tombstones, which record the outcomes of finished
// transactions. It can write and restore snapshots. It is deterministic: the same
// Batches in the same order produce the same state.
//
// Start reading at store.go, and then at the method apply in content.go.
package memory
