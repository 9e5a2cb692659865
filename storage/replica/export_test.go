package replica

import "github.com/qiao-tx/qiao/storage/quorum"

// Stall blocks the Raft loop until the channel is closed, as if the disk did not respond.
func (s *Store) Stall(until <-chan struct{}) { s.inbox.call(func(*quorum.Node) { <-until }) }

const NearEnough = maxPromotionLag
