// Package inflight tracks the work that this process has under way in a global transaction, so that a commit can wait
// for it. Data sources, actions and RPC filters report their operations; the transaction manager awaits them.
//
// A [Scope] has the operations, the tasks and the receipt of one function or handler; see tm/DESIGN.md.
package inflight
