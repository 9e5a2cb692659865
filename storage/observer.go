package storage

// ProgressObserver is an observer of finished transactions that also wants all other Batches.
type ProgressObserver interface {
	// Progressed reports that b was applied to a transaction in state before, and has not ended it. It must not block,
	// and may keep the branches of before, but nothing else of its arguments.
	Progressed(before *State, b *Batch)
}
