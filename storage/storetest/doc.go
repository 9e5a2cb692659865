// Package storetest is the conformance suite of storage.Store. The tests of each store implementation call [Run], which
// checks that the store keeps the contract of the interface. Start reading in suite.go, which lists the subtests and
// defines their helpers.
//
// Most checks on a durable store run twice, before and after the store is closed and reopened. The concurrent tests
// compare the store's final content with the Batches that it acknowledged.
package storetest
