package client

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
)

// sharingTTL is how long the answer to SharesLocks is cached. It changes when a cluster's last node is upgraded.
const sharingTTL = 5 * time.Second

// sharing is the coordinator's last answer to SharesLocks.
type sharing struct {
	shares     bool
	at         time.Time
	refreshing atomic.Bool
}

// SharesLocks implements rm.LockSharer.
func (b branches) SharesLocks(ctx context.Context) bool {
	last := b.c.sharing.Load()
	if last != nil && (time.Since(last.at) < sharingTTL || last.refreshing.Swap(true)) {
		return last.shares
	}
	answer, _, err := b.queryConfirmed(ctx, "ask for shared locks", request{
		message: &protocol.GlobalLockQuery{Type: protocol.TypeAT}, needs: ext.CanShare, head: ext.AskSharing{}.Head(),
	})
	shares := err == nil
	switch {
	case shares, errors.Is(err, errors.ErrUnsupported):
	case last != nil:
		shares = last.shares
	case answer.Message == nil:
		return false
	}
	b.c.sharing.Store(&sharing{shares: shares, at: time.Now()})
	return shares
}
