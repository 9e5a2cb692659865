// Package isolation tests the isolation between concurrent global transactions in AT mode.
//
// The tests run concurrent transactions over several databases, through the SDK and a real coordinator. They check the
// values that were read, and the final data, against the promised isolation level.
package isolation
