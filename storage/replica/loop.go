package replica

import (
	"time"

	"github.com/qiao-tx/qiao/storage/quorum"
)

// loop drives the node: it takes what has happened, and has all of it done in one round. It ends when the inbox is
// closed, or with the first error, after which nothing more is written.
func (s *Store) loop(node *quorum.Node) error {
	s.ApplyInBackground(pipelineFrom, onGoroutine)
	defer s.awaitApplied()
	var todo batch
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
		if err := s.Err(); err != nil { // of a snapshot, or of an entry that could not be applied
			return err
		}
		if s.allApplied() {
			s.applied.Store(node.Applied().Index) // which may be an entry without batches
			s.observer.Applied(node.Applied().Index)
		}
		s.last.Store(s.log.Last())
		s.dropStaleSnapshots(node.Applied().Index)
		if wanted := s.bytesSinceSnapshot >= s.config.SnapshotBytes || node.WantsSnapshot(); wanted && s.writing == nil && now >= s.postponed {
			s.snapshot(node.Applied())
		}
		if todo.closing && closeBy == 0 && s.links != nil {
			// Followers may answer heartbeats and still take no entries, whose outcome is then reported as unknown.
			closeBy = clock() + s.config.Cluster.ElectionTimeout
		}
		if todo.closing && (len(s.pending) == 0 || closeBy != 0 && now >= closeBy) {
			if s.links == nil {
				return nil // it needs nobody to find out what was decided
			}
			return node.Stop()
		}
		timer.Reset(max(0, node.Wake()-clock()))
	}
}
