// Package storage defines a coordinator's durable state, and the interface of its stores.
//
// A [State] holds one global transaction with its branches. A [Batch] is an atomic change of one transaction, and
// [State.Apply] is the only place where a state changes. server/txn computes the Batches, and a [Store] makes them
// durable. The implementations of Store are in subpackages, such as replica (the embedded Raft log), sqldb and redis.
//
// Start reading at state.go and store.go.
package storage
