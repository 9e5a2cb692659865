package replica

import "github.com/qiao-tx/qiao/storage"

// Observer is notified as a node applies the log, on the leader and on followers alike. After a restart it sees the
// entries since the last snapshot again. Only Open and Close may block.
type Observer interface {
	// Open is called before all other methods, and Close after them. The data directory is locked during both calls.
	Open()
	Close()
	// Finished reports that the change b has ended a transaction; before is the
	// transaction's previous state. Finished must not retain b.
	Finished(before *storage.State, b *storage.Batch)
	// Applied reports that the entries up to index have been applied.
	Applied(index uint64)
	// Restored reports that a snapshot has replaced the entries up to index.
	Restored(index uint64)
}

type noObserver struct{}

func (noObserver) Open()                                   {}
func (noObserver) Close()                                  {}
func (noObserver) Finished(*storage.State, *storage.Batch) {}
func (noObserver) Applied(uint64)                          {}
func (noObserver) Restored(uint64)                         {}
