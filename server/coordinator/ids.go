package coordinator

import (
	"sync/atomic"
	"time"

	"github.com/qiao-tx/qiao/storage"
)

// Ids have Seata's layout (org.apache.seata.common.util.IdWorker): a worker id of ten bits, followed by a sequence
// number of storage.SequenceBits bits.
const maxWorkerID = 1023

const (
	sequenceMask = 1<<storage.SequenceBits - 1
	// idRange is how many sequence numbers are reserved at a time, enough for one second on a busy server. The last
	// number of each range is never given to a transaction or branch. It is written to the store to mark the range as
	// used.
	idRange = 1 << 16
)

// ids generates transaction and branch ids that have never been used before, even across restarts.
type ids struct {
	worker func() int
	clock  func() time.Time
	// lastWorker is the worker id of the latest id, and counter is its sequence number.
	lastWorker, counter atomic.Int64
	// reserved is the end of the durably reserved ranges. Every later coordinator starts above it. reserving is true
	// while a reservation is being written.
	reserved  atomic.Int64
	reserving atomic.Bool
}

// newIDs returns a generator that starts above last, the highest id that any node has stored. An id leaves a node only
// after it has been stored or reserved, so ids do not repeat even if the clock is set back.
func newIDs(worker func() int, clock func() time.Time, last int64) *ids {
	g := &ids{worker: worker, clock: clock}
	g.lastWorker.Store(int64(worker()))
	g.counter.Store(max(storage.SequenceAt(clock()), last&sequenceMask))
	return g
}

func (g *ids) next() int64 {
	worker := int64(g.worker())
	if worker != g.lastWorker.Load() {
		// The worker id has changed. Its previous owner may have started later than this node, and used higher sequence
		// numbers, so advance the counter to the current time.
		now := storage.SequenceAt(g.clock())
		for {
			current := g.counter.Load()
			if current >= now || g.counter.CompareAndSwap(current, now) {
				break
			}
		}
		g.lastWorker.Store(worker)
	}
	n := g.counter.Add(1)
	if n%idRange == idRange-1 { // The last number of a range is used only to mark the range in the store.
		n = g.counter.Add(1)
	}
	return worker<<storage.SequenceBits | n
}

// isIDReserved reports whether id lies in a durably reserved range, so that it can
// be given to a client before its transaction is stored. When less than one range is
// left, it starts reserving the next range in the background. If that write fails, a
// later call tries again.
func (c *Coordinator) isIDReserved(id int64) bool {
	g := c.ids
	sequence := id & sequenceMask
	reserved := g.reserved.Load()
	if sequence+idRange > reserved && g.reserving.CompareAndSwap(false, true) {
		mark := (sequence/idRange+2)*idRange - 1 // the last number of the next range
		// The write makes Store.LastID return at least mark, so that a restarted
		// coordinator begins above it.
		batch := storage.Used(int64(g.worker())<<storage.SequenceBits | mark)
		err := c.cfg.Store.Submit(batch, func(err error) {
			if err == nil {
				g.reserved.Store(mark)
			}
			g.reserving.Store(false)
		})
		if err != nil {
			g.reserving.Store(false)
		}
	}
	return sequence < reserved
}
