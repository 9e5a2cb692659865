// Package storage defines a coordinator's durable state, and the interface of its stores.
//
// A [Batch] is the unit of change, and [State.Apply] the only place where a transaction's state changes. server/txn
// computes Batches; a [Store] makes them durable.
package storage
