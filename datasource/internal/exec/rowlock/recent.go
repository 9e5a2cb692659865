package rowlock

import (
	"hash/maphash"
	"sync/atomic"
	"time"

	"github.com/qiao-tx/qiao/datasource/internal/lockkey"
)

// recentKeyTTL is how long an entry stays in recentKeys.
const recentKeyTTL = 10 * time.Second

var recentSeed = maphash.MakeSeed()

// recentKeys is a lock-free set of recently added lock keys. Each key hashes to a slot that holds its expiry time, in
// Unix nanoseconds. Keys can share a slot, so a lookup may give a false positive.
type recentKeys [4096]atomic.Int64

func (r *recentKeys) slot(keys lockkey.Set) *atomic.Int64 {
	index := maphash.String(recentSeed, keys.String()) % uint64(len(r))
	return &r[index]
}

func (r *recentKeys) add(keys lockkey.Set) {
	r.slot(keys).Store(time.Now().Add(recentKeyTTL).UnixNano())
}

func (r *recentKeys) has(keys lockkey.Set) bool {
	return time.Now().UnixNano() <= r.slot(keys).Load()
}
