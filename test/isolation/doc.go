// Package isolation tests what concurrent global transactions under AT see of each other.
//
// Job: run transactions over several databases at once, through the SDK and a real
// coordinator, and check what they read and left against the promised isolation level.
// Owner: tests only; no program imports it.
// It must not know: how locks, images or rollbacks work.
package isolation
