// Package inflight tracks the work that this process does in a global transaction. The commit uses it to wait for
// running work, and to check that the work that commits is the work that the application has seen succeed. Data
// sources, actions and RPC filters report their work here, and package tm awaits it.
//
// # Where to start
//
// Start with [Scope] in scope.go, which also states the locking rules. A Scope combines two parts under one mutex:
//   - The ledger (package ledger) records branches and calls, and computes receipts. It is pure, and its transcripts
//     show each rule with an example. receipt.go and call.go have the methods that lead to it.
//   - The tracker (tracker.go) counts the running tasks and operations, and wakes the goroutines that wait for them.
//     task.go, op.go and seal.go have the methods that lead to it.
//
// Then read [Scope.End] in end.go, which consults both parts when the scope's code has returned. timeout.go limits a
// handler's work by its caller's deadline. See tm/DESIGN.md for the whole mechanism.
//
// # Terms
//
//   - The initiator is the code that began the transaction. A handler is code that serves a call within the
//     transaction.
//   - A scope is one execution of the initiator's function or of a handler.
//   - An operation ([Op]) is a running write or unary call. A task is a function that was started with tm.Go.
//   - A path is the position of a [Call] in the tree of calls. For example, "2." is the initiator's second call, and
//     "2.1." is a call made by its handler. A trail is a random path that a handler generates if its caller does not
//     support receipts.
//   - A mark is the suffix of a branch's request key that names the branch's scope and path. Branches of Java services
//     have no mark.
//   - A receipt lists the scopes whose work a caller knows of. Replies carry receipts back to the initiator, which
//     sends its receipt with the commit.
//   - An orphan is a branch with work to commit that the initiator's receipt does not account for.
//   - An unverified path is one whose branches are exempt from that comparison, usually because its call succeeded
//     without a receipt.
package inflight
