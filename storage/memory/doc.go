// Package memory keeps transactions in memory: the reference Store, the state
// machine under the durable log, and the simulator's store.
//
// It applies Batches atomically and in order, and maintains the row locks, the due index, tombstones and snapshots. It
// is deterministic: the same Batches in the same order give the same state.
package memory
