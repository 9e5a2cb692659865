// Package inflight tracks the work that this process has under way in a global transaction, so that a commit can wait
// for it. Data sources, actions and RPC filters report their operations; the transaction manager awaits them.
//
// Job: count the operations of each transaction that began here, and refuse new writes once its commit is requested.
// Owner: tm, which opens and closes a Group for each transaction.
// It must not know: what an operation does.
package inflight
