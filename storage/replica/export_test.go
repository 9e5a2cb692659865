package replica

import (
	"context"

	"github.com/qiao-tx/qiao/storage"
	"github.com/qiao-tx/qiao/storage/quorum"
)

// ScanApplied is like Scan, but also works on a follower.
func (s *Store) ScanApplied(ctx context.Context, after int64, f func(storage.State) bool) error {
	return s.state.Scan(ctx, after, f)
}

// Stall blocks the Raft loop until the channel is closed, as if the disk did not respond.
func (s *Store) Stall(until <-chan struct{}) { s.inbox.call(func(*quorum.Node) { <-until }) }

const NearEnough = maxPromotionLag
