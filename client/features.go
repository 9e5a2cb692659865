package client

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
)

// featureTTL is how long the client caches whether the coordinator supports a feature. Support can change, for example
// when a node of a shared store is elected.
const featureTTL = 5 * time.Second

// feature caches whether the coordinator supports a feature that depends on its store or on its other nodes. The
// capabilities that one node lists at registration are not enough to decide that.
type feature struct {
	supported bool
	checkedAt time.Time
	// refreshing is set by the caller that renews an expired entry. Other callers use the old value meanwhile.
	refreshing atomic.Bool
}

// SharesLocks implements rm.LockSharer. It reports whether the coordinator supports
// shared row locks.
func (b branches) SharesLocks(ctx context.Context) bool {
	// An error can be ignored, because exclusive locks are always safe.
	shares, _ := b.supports(ctx, &b.c.sharing, "ask for shared locks", ext.OpAskSharing, ext.CanShare)
	return shares
}

// supports reports whether the coordinator supports op, one of Qiao's protocol
// extensions. It sends a lock query without rows and with the header of op, and
// checks whether the response repeats that header. It caches the result for
// featureTTL. If the request fails, the cached result is kept. Without a cached
// result, a refusal counts as "not supported". supports returns an error only if
// there is neither a response nor a cached result.
func (b branches) supports(ctx context.Context, cache *atomic.Pointer[feature], name string, op ext.Op, needs ext.Capabilities) (bool, error) {
	cached := cache.Load()
	if cached != nil {
		isFresh := time.Since(cached.checkedAt) < featureTTL
		// Only the first caller that finds an expired entry renews it. For the other callers, Swap returns true.
		if isFresh || cached.refreshing.Swap(true) {
			return cached.supported, nil
		}
	}

	answer, _, err := b.queryConfirmed(ctx, name, request{
		message: &protocol.GlobalLockQuery{Type: protocol.TypeAT}, needs: needs, head: op.Confirm(nil),
	})
	var supported bool
	switch {
	case err == nil:
		supported = true
	case errors.Is(err, errors.ErrUnsupported):
		supported = false
	case cached != nil: // The request failed, so keep the cached result.
		supported = cached.supported
	case answer.Message == nil: // No node has responded.
		return false, err
	}
	cache.Store(&feature{supported: supported, checkedAt: time.Now()})
	return supported, nil
}
