package memory

import (
	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/storage"
)

// prefetch pulls the data that apply will read for a chunk of batches into the CPU cache. With thousands of open
// transactions, apply mostly waits for one cache miss after another. In these short loops, the CPU can overlap the
// misses of different batches.
func (c *content) prefetch(batches []*storage.Batch) {
	var (
		ids   [applyChunkSize]int64
		found [applyChunkSize]*txn
		sum   int
	)
	for _, b := range batches {
		sum += lastByte(b.XID) + len(b.Notes) + lockKeyBytes(b.Add)
	}
	for i, b := range batches {
		ids[i] = xid.ID(b.XID)
	}
	live := found[:0]
	for _, id := range ids[:len(batches)] {
		if t := c.live[shardOf(id)][id]; t != nil {
			live = append(live, t)
		}
	}
	for _, t := range live {
		sum += lastByte(t.state.XID) + len(t.state.Branches)
	}
	for _, t := range live {
		sum += lockKeyBytes(t.state.Branches)
	}
	c.prefetched = sum // The sum means nothing, but storing it keeps the compiler from removing the loads.
}

// lockKeyBytes touches the strings of the branches to load them into the cache. It reads only the first few branches,
// because a transaction may have thousands.
func lockKeyBytes(branches []storage.Branch) (sum int) {
	for i := range min(len(branches), 4) {
		sum += lastByte(branches[i].LockKey) + lastByte(branches[i].ResourceID)
	}
	return sum
}

func lastByte(s string) int {
	if s == "" {
		return 0
	}
	return int(s[len(s)-1])
}
