package sqldb

import (
	"sync"
)

// maxCached is the largest number of transactions that a node caches.
const maxCached = 100_000

// recordCache is a write-through cache of transactions, keyed by XID. It saves reads
// for a group, which is a set of changes (Batches) that the store writes in one SQL
// transaction.
//
// Every Qiao node increments a transaction's revision with each change. A group
// first locks the transactions' rows and reads only their revisions. If a revision
// matches the cached record, the group need not read the rest of that transaction.
//
// Seata's Java coordinator may use the same tables. It does not increment revisions,
// so nothing is cached while it is present.
type recordCache struct {
	// javaPresent reports whether a Java coordinator is present.
	javaPresent func() bool

	mu      sync.Mutex
	records map[string]*record
}

// lookup returns the cached records, and the XIDs that missed.
func (m *recordCache) lookup(xids []string) (cached map[string]*record, missed []string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	cached = make(map[string]*record, len(xids))
	for _, x := range xids {
		if r := m.records[x]; r != nil {
			cached[x] = r
		} else {
			missed = append(missed, x)
		}
	}
	return cached, missed
}

// put caches the transactions that a group has written. It drops finished transactions, and transactions with branches
// that another program has registered.
func (m *recordCache) put(g *group) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.javaPresent() {
		return
	}
	for x, r := range g.after {
		if r.Finished() || len(r.foreignBranches) > 0 {
			delete(m.records, x)
			continue
		}
		if len(m.records) >= maxCached {
			for other := range m.records { // evict an arbitrary record; it is read again when needed
				delete(m.records, other)
				break
			}
		}
		m.records[x] = r
	}
}

// invalidate drops the transactions of a group that failed.
func (m *recordCache) invalidate(g *group) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, b := range g.batches {
		delete(m.records, b.XID)
	}
}

// invalidateAll empties the cache when a Java coordinator appears.
func (m *recordCache) invalidateAll() {
	m.mu.Lock()
	defer m.mu.Unlock()
	clear(m.records)
}
