package coordinator

import (
	"cmp"
	"maps"
	"slices"

	"github.com/qiao-tx/qiao/storage"
)

// Blocker is a transaction because of whose row locks requests of others were refused lately.
type Blocker struct {
	XID string
	// Refused counts these requests; there may have been more.
	Refused int
	// Last is when the latest was refused, in milliseconds since 1970, and Row what it asked for.
	Last int64
	Row  storage.RowKey
}

const (
	// blocksFor is how long a refusal is remembered, in milliseconds.
	blocksFor = 60_000
	// maxBlockers caps the transactions that are remembered.
	maxBlockers = 100
)

// blockers are the transactions that others have met most often. They are remembered because a look at who waits
// now mostly misses them: whoever waits for a row gives up after some seconds, and tries again later.
type blockers map[string]Blocker

// refused is for a request that met a lock and does not wait for it any longer.
func (b blockers) refused(held *storage.LockHeld, now int64) {
	one, known := b[held.Holder.XID]
	if known || len(b) < maxBlockers {
		b[held.Holder.XID] = Blocker{XID: held.Holder.XID, Refused: one.Refused + 1, Last: now, Row: held.Key}
		return
	}
	// Busy rows have many holders, each for a moment. Whoever is met in more than one of maxBlockers refusals
	// stays (Misra and Gries, Finding repeated elements, 1982).
	for x, one := range b {
		one.Refused--
		if one.Refused == 0 {
			delete(b, x)
		} else {
			b[x] = one
		}
	}
}

// list has those first that others have met most often. Some may have ended since.
func (b blockers) list(now int64) []Blocker {
	maps.DeleteFunc(b, func(_ string, one Blocker) bool { return now-one.Last > blocksFor })
	return slices.SortedFunc(maps.Values(b), func(one, other Blocker) int {
		return cmp.Or(cmp.Compare(other.Refused, one.Refused), cmp.Compare(one.XID, other.XID))
	})
}
