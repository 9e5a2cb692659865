// Package inflight tracks the work that this process does in a global transaction. The commit uses it to wait for
// running work, and to check that the work that commits is the work that the application has seen succeed. Data
// sources, actions and RPC filters report their work here, and package tm awaits it.
//
// Start with [Scope], and see tm/DESIGN.md for the mechanism. The package uses these terms:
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
