package replica

import "github.com/qiao-tx/qiao/storage/quorum"

// Stall has the node do nothing until a channel is closed, as if its disk did not answer.
func (s *Store) Stall(until <-chan struct{}) { s.inbox.call(func(*quorum.Node) { <-until }) }

const NearEnough = maxPromotionLag
