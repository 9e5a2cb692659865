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
	s.ApplyInBackground(pipelineFrom, onGoroutine)
	defer s.awaitApplied()
	var todo batch
	// closeBy is the deadline for pending proposals once a cluster node is closing, or 0.
	var closeBy time.Duration
	timer := time.NewTimer(0)
	defer timer.Stop()
	for {
		s.inbox.take(&todo, timer)
		if len(todo.calls) > 0 {
			s.awaitApplied()
		}
		now := clock()
		for _, m := range todo.messages {
			node.Receive(m, now)
		}
		s.Propose(node, now, todo.requests)
		for _, f := range todo.calls {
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
		s.last.Store(s.log.Last())
		s.dropStaleSnapshots(node.Applied().Index)
		wantsSnapshot := s.bytesSinceSnapshot >= s.config.SnapshotBytes || node.WantsSnapshot()
		canSnapshot := s.writing == nil && now >= s.postponed
		if wantsSnapshot && canSnapshot {
			s.snapshot(node.Applied())
		}

		if todo.closing && closeBy == 0 && s.links != nil {
			// Limit the wait for pending proposals, because followers may respond to heartbeats and still accept no
			// entries. After the deadline, the outcome of these proposals is reported as unknown.
			closeBy = clock() + s.config.Cluster.ElectionTimeout
		}
		closeTimedOut := closeBy != 0 && now >= closeBy
		if todo.closing && (len(s.pending) == 0 || closeTimedOut) {
			if s.links == nil {
				return nil // a standalone node can work out its commit index alone after a restart
			}
			return node.Stop()
		}
		timer.Reset(max(0, node.Wake()-clock()))
	}
}
