// Package relay provides a TCP proxy between clients and a coordinator, with which tests observe and disturb single
// messages of Seata's protocol.
//
// The address of a [Relay] stays the same when the coordinator's address changes. A test sets a [Trap] to run code
// before a chosen message is delivered, after it is delivered, or instead of delivering it.
package relay
