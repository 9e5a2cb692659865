package replica

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/qiao-tx/qiao/internal/backoff"
	"github.com/qiao-tx/qiao/storage"
	"github.com/qiao-tx/qiao/storage/links"
	"github.com/qiao-tx/qiao/storage/shared"
)

// Opening is how a connection between the stores of two nodes begins; what accepts connections gives those that begin so
// to Store.Serve.
const Opening = links.Opening

// Duty is a node's mode: Serve for a server, Copy for the node that copies the store, and Lend for one that only
// replicates the log meanwhile.
type Duty = links.Duty

// The duties of nodes: see package links.
const (
	Serve = links.Serve
	Lend  = links.Lend
	Copy  = links.Copy
)

// inCopyMode reports whether this node copies the cluster's store. The others then only replicate the log, so nobody
// else writes: once this node has led, its applied state stays current.
func (s *Store) inCopyMode() bool { return s.config.Cluster != nil && s.config.Cluster.Duty == Copy }

// reads directs reads to the state that is current.
func (s *Store) reads() shared.Reads {
	if s.inCopyMode() {
		return func() (storage.Store, error) { return s.state, nil }
	}
	return shared.ReadsOf(s.currentLeadership)
}

// applyWithRetry applies a Batch on a node in Copy mode. If the node loses the leadership, it retries once it leads
// again.
func (s *Store) applyWithRetry(ctx context.Context, b *storage.Batch) error {
	for doubted := false; ; {
		err := shared.Apply(ctx, b, s.Submit)
		lost := errors.Is(err, storage.ErrLeadLost)
		switch {
		case doubted && errors.Is(err, storage.ErrMoved):
			return nil // by an earlier attempt
		case !lost && !errors.Is(err, storage.ErrUnavailable) || s.Err() != nil || ctx.Err() != nil:
			return err
		}
		doubted = doubted || lost
		s.pause(20 * time.Millisecond) // the lead may be lost before that is known
		if _, e := s.Lead(ctx); e != nil {
			return errors.Join(err, e)
		}
	}
}

// Away reports why other nodes of the cluster were not reached the last time, by their names.
func (s *Store) Away() map[string]error {
	away := map[string]error{}
	for _, p := range s.links.Peers() {
		if p.Away != nil {
			away[p.Name] = p.Away
		}
	}
	return away
}

// Returned is closed when the node that copies has said that it is done: a node that lends its log may end then.
func (s *Store) Returned() <-chan struct{} { return s.done }

// Return tells the nodes that lend their logs that the copy is done. The error names those that have not heard it, which
// have to be ended by hand, as does one that has not yet told this node that it lends.
func (s *Store) Return() (err error) {
	for _, p := range s.links.Peers() {
		if p.Duty != Lend {
			continue
		}
		if e := s.notifyCopyDone(p.Member); e != nil {
			err = errors.Join(err, fmt.Errorf("node %s: %w", p.Name, e))
		}
	}
	return err
}

// notifyCopyDone tells one node, and tries again for a while: a busy machine may have ended the connection before it was read.
func (s *Store) notifyCopyDone(m Member) error {
	const patience = 10 * time.Second
	for began := time.Now(); ; {
		_, err := s.links.Ask(context.Background(), m, links.Copied)
		if err == nil || time.Since(began) > patience || !s.pause(s.config.Cluster.ElectionTimeout/4) {
			return err
		}
	}
}

// detectDuplicateNode calls the address at which the others look for this node, until this very process answers. Another one that
// answers under its name is what the others take for it: then two processes would vote, and lead, as one node. This one
// ends.
func (s *Store) detectDuplicateNode() {
	const patience, longestPause = 10 * time.Second, 5 * time.Second
	self, began, told := s.config.Cluster.self(), time.Now(), false
	for attempt := 0; s.pause(backoff.Delay(attempt, 50*time.Millisecond, longestPause)); attempt++ {
		theirs, err := s.links.Ask(context.Background(), self, s.config.Cluster.Duty)
		switch {
		case s.links.Itself(&theirs):
			return
		case theirs.Name == self.Name && theirs.Cluster == s.config.Cluster.Name:
			s.fail(fmt.Errorf("another process is node %s of cluster %s as well, and answers at its address %s: stop one of the two, or give this one the name of its own (cluster.node)",
				self.Name, s.config.Cluster.Name, self.Address))
			return
		}
		if !told && time.Since(began) > patience {
			told = true
			s.config.Logger.Warn("this node does not reach itself at its address in the list of nodes; the others may not either: compare cluster.nodes and listen",
				"node", self.Name, "address", self.Address, "reason", err)
		}
	}
}
