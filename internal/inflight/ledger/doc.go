// Package ledger records the branches and the outgoing calls of one scope, and
// computes the scope's receipt from them. A scope is one execution of code in a
// global transaction: the function that began it, or one run of a request handler.
// Its receipt lists the work that it knows of, including the work of its successful
// calls. Each branch of a Go service carries a mark that names its scope. The
// coordinator compares the receipt with the registered branches to decide whether a
// commit is safe. For example, it finds the extra branch of a call that a proxy has
// repeated. tm/DESIGN.md explains the mechanism.
//
// The package is pure: it has no lock, clock or random source, and sends nothing. Its user, inflight.Scope, serializes
// the method calls, supplies the random ids, and passes the results on.
//
// Start with [Ledger] and the transcripts in testdata, which show each rule with an example. The files are:
//   - ledger.go: the scope's own branches, its receipt, and its end.
//   - call.go: outgoing calls and their outcomes.
//   - provisional.go: receipts that are sent before the handler has returned, and their revocations.
//   - period.go: checkpoints and periods, which attribute branches without marks to calls.
//   - retry.go: the detection of cached replies when a transaction is retried.
package ledger
