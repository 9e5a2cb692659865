// Package txn is the state machine of a global transaction.
//
// [Machine.Step] takes a transaction's state and an [Event], such as a commit request. It returns the state change as a
// storage.Batch, and a list of Effects, such as replies to clients and phase-two requests to resource managers. The
// caller, server/coordinator, stores the Batch, and carries out the Effects only when the Batch is durable.
//
// The package is pure: it does no I/O and reads no clock. The time and new ids arrive with the event.
//
// Start reading at table.go, where each transition is one row with an event, a condition and a list of actions.
// STATES.md is generated from that table, and has a diagram. Identifiers in this package call a phase-two request (the
// request to commit or roll back a branch) an "order", and its response an "answer".
package txn
