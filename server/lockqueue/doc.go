// Package lockqueue decides what happens to requests that compete for row locks: which is tried next, which waits, and
// which is refused.
//
// It is a pure state machine. [Queue.Step] takes an [Event] and returns [Effect] values, which server/coordinator
// carries out. Only the store knows whether a row is free, so the queue orders writers but does not exclude them.
// DESIGN.md explains the rules, and testdata/transcripts shows them at work.
package lockqueue
