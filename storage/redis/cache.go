package redis

import "sync"

// maxCached is the maximum number of transactions in the cache.
const maxCached = 1 << 16

// cache holds the records of the transactions that this node has read or written, by
// XID. With it, a Batch (one atomic change of a transaction) can be translated into
// Redis commands without a read from Redis. A stale entry is harmless. Each write
// stores a new version stamp, the record's mark, and the script apply.lua compares
// it before it writes.
type cache struct {
	mu      sync.Mutex
	records map[string]*record
	// mayHaveLostWrites is set once Redis has restarted or failed over, and may have lost acknowledged writes. A
	// revision number can then occur a second time with different content. So a Batch is accepted only if its
	// transaction has been read again since.
	mayHaveLostWrites bool
}

func newCache() *cache { return &cache{records: make(map[string]*record)} }

func (c *cache) get(x string) (r *record, mayHaveLostWrites bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.records[x], c.mayHaveLostWrites
}

// put stores r. If the cache is full, it evicts an arbitrary record.
func (c *cache) put(r *record) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(c.records) >= maxCached {
		for x := range c.records { // map iteration picks a random entry
			delete(c.records, x)
			break
		}
	}
	c.records[r.XID] = r
}

func (c *cache) drop(x string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	delete(c.records, x)
}

// invalidate empties the cache after a restart or failover of Redis. It also sets mayHaveLostWrites, so that Batches
// based on earlier reads are refused.
func (c *cache) invalidate() {
	c.mu.Lock()
	defer c.mu.Unlock()
	clear(c.records)
	c.mayHaveLostWrites = true
}
