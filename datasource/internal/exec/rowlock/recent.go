package rowlock

import (
	"hash/maphash"
	"sync/atomic"
	"time"

	"github.com/qiao-tx/qiao/datasource/internal/lockkey"
)

// recentFor is how long recentKeys has a lock key.
const recentFor = 10 * time.Second

var recentSeed = maphash.MakeSeed()

// recentKeys is a set of lock keys that may have false positives. Its slots are the Unix times, in nanoseconds, at which
// the keys of a hash expire.
type recentKeys [4096]atomic.Int64

func (r *recentKeys) slot(keys lockkey.Set) *atomic.Int64 {
	return &r[maphash.String(recentSeed, keys.String())%uint64(len(r))]
}

func (r *recentKeys) add(keys lockkey.Set) {
	r.slot(keys).Store(time.Now().Add(recentFor).UnixNano())
}

func (r *recentKeys) has(keys lockkey.Set) bool {
	return time.Now().UnixNano() <= r.slot(keys).Load()
}
