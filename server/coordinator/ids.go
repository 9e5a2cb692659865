package coordinator

import (
	"sync/atomic"
	"time"

	"github.com/qiao-tx/qiao/storage"
)

// The layout of an id is Seata's (org.apache.seata.common.util.IdWorker): ten
// bits of worker id, then storage.SequenceBits.
const maxWorkerID = 1023

const (
	sequenceMask = 1<<storage.SequenceBits - 1
	// idRange is how many sequences are reserved at a time: enough for a second of a busy server. The last one of each
	// range is the mark that the store keeps, and no transaction's.
	idRange = 1 << 16
)

// ids makes transaction and branch ids that were never used before.
type ids struct {
	worker func() int
	clock  func() time.Time
	// was is the worker id of the latest id.
	was, counter atomic.Int64
	// reserved is a sequence above which every later coordinator begins.
	reserved  atomic.Int64
	reserving atomic.Bool
}

// newIDs starts above last, the latest id that was ever stored by any node: an
// id leaves the node only after it is stored or reserved, so no clock set back can repeat one.
func newIDs(worker func() int, clock func() time.Time, last int64) *ids {
	g := &ids{worker: worker, clock: clock}
	g.was.Store(int64(worker()))
	g.counter.Store(max(storage.SequenceAt(clock()), last&sequenceMask))
	return g
}

func (g *ids) next() int64 {
	worker := int64(g.worker())
	if worker != g.was.Load() { // a node that had this worker id may have started later, and so with higher sequences
		for now, n := storage.SequenceAt(g.clock()), g.counter.Load(); n < now && !g.counter.CompareAndSwap(n, now); {
			n = g.counter.Load()
		}
		g.was.Store(worker)
	}
	n := g.counter.Add(1)
	if n%idRange == idRange-1 {
		n = g.counter.Add(1)
	}
	return worker<<storage.SequenceBits | n
}

// reserved reports whether id may leave the node although nothing is stored under it, and sees to it that the ids after
// it may.
func (c *Coordinator) reserved(id int64) bool {
	g, sequence := c.ids, id&sequenceMask
	reserved := g.reserved.Load()
	if sequence+idRange > reserved && g.reserving.CompareAndSwap(false, true) {
		mark := (sequence/idRange+2)*idRange - 1
		if c.cfg.Store.Submit(storage.Used(int64(g.worker())<<storage.SequenceBits|mark), func(err error) {
			if err == nil {
				g.reserved.Store(mark)
			}
			g.reserving.Store(false)
		}) != nil {
			g.reserving.Store(false)
		}
	}
	return sequence < reserved
}
