package storage

// ProgressObserver is an optional interface for an observer of finished
// transactions, such as the history. An observer that implements it is also notified
// of each Batch (one atomic change of a transaction) that does not finish its
// transaction.
type ProgressObserver interface {
	// Progressed is called after b was applied to a transaction in state before, and did not finish it. It must not
	// block. It may retain before.Branches, but no other part of its arguments.
	Progressed(before *State, b *Batch)
}
