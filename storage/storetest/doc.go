// Package storetest is the conformance suite of storage.Store. Each store's tests call [Run].
//
// It reopens durable stores, and checks concurrent histories against the acknowledged Batches.
package storetest
