// Package isolation tests what concurrent global transactions under AT see of each other.
//
// Its job is to run transactions over several databases at once, through the SDK and a real coordinator, and check
// what they read and left against the promised isolation level.
package isolation
