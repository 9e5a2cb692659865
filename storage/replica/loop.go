package replica

import (
	"time"

	"github.com/qiao-tx/qiao/storage/quorum"
)

// loop is the Raft loop, the only goroutine that uses node. In each round it takes everything from the inbox, passes it
// to the node, and calls Turn, which writes and syncs the log once.
//
// It returns when the store is closing and the pending proposals have finished or timed out. It also returns at the
// first error, after which nothing more is written.
func (s *Store) loop(node *quorum.Node) error {
	s.ApplyInBackground(pipelineMinBatches, onGoroutine)
	defer s.awaitApplied()
	var input inboxContents
	// closeDeadline is the deadline for pending proposals once a cluster node is closing, or 0.
	var closeDeadline time.Duration
	timer := time.NewTimer(0)
	defer timer.Stop()
	for {
		s.inbox.take(&input, timer)
		if len(input.calls) > 0 {
			s.awaitApplied()
		}
		now := clock()
		for _, m := range input.messages {
			node.Receive(m, now)
		}
		s.Propose(node, now, input.requests)
		for _, f := range input.calls {
			f(node)
		}
		if err := node.Turn(now); err != nil {
			return err
		}
		if err := s.Err(); err != nil { // a snapshot failed, or an entry could not be applied
			return err
		}

		if s.allApplied() {
			s.applied.Store(node.Applied().Index) // also covers entries without batches, which Commit does not see
			s.observer.Applied(node.Applied().Index)
		}
		s.lastIndex.Store(s.log.Last())
		s.dropStaleSnapshots(node.Applied().Index)
		wantsSnapshot := s.bytesSinceSnapshot >= s.config.SnapshotBytes || node.WantsSnapshot()
		canSnapshot := s.snapshotInProgress == nil && now >= s.snapshotRetryAt
		if wantsSnapshot && canSnapshot {
			s.startSnapshot(node.Applied())
		}

		if input.closing && closeDeadline == 0 && s.links != nil {
			// Limit the wait for pending proposals, because followers may respond to heartbeats and still accept no
			// entries. After the deadline, the outcome of these proposals is reported as unknown.
			closeDeadline = clock() + s.config.Cluster.ElectionTimeout
		}
		closeTimedOut := closeDeadline != 0 && now >= closeDeadline
		if input.closing && (len(s.pending) == 0 || closeTimedOut) {
			if s.links == nil {
				return nil // a standalone node can work out its commit index alone after a restart
			}
			return node.Stop()
		}
		timer.Reset(max(0, node.Wake()-clock()))
	}
}
