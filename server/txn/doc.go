// Package txn is the state machine of a global transaction.
//
// Step takes a state and an event. It returns the transition as a Batch, and the Effects that may be sent once that
// Batch is durable. All transitions are rows of the table in table.go, from which STATES.md is generated. The
// package is pure: the time and new ids arrive with the event.
package txn
