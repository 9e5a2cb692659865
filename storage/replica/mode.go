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

// Opening is the first bytes of a connection between the stores of two nodes. The server's listener must pass
// connections that begin with it to Store.Serve.
const Opening = links.Opening

// Duty is a node's mode. A server runs in Serve mode. While the store is being copied, the copying node runs in Copy
// mode, and the other nodes run in Lend mode, in which they only replicate the log and vote.
type Duty = links.Duty

// The modes of a node: see Duty and package links.
const (
	Serve = links.Serve
	Lend  = links.Lend
	Copy  = links.Copy
)

// inCopyMode reports whether this node copies the cluster's store. The other nodes then only replicate the log, and
// write nothing. Once this node has been the leader, its applied state therefore stays current.
func (s *Store) inCopyMode() bool { return s.config.Cluster != nil && s.config.Cluster.Duty == Copy }

// reads returns the Reads through which the Store serves queries. They use the current leadership, or in Copy mode the
// applied state directly.
func (s *Store) reads() shared.Reads {
	if s.inCopyMode() {
		return func() (storage.Store, error) { return s.state, nil }
	}
	return shared.ReadsOf(s.currentLeadership)
}

// applyWithRetry applies a Batch on a node in Copy mode. If the node loses the leadership, it retries once it leads
// again.
func (s *Store) applyWithRetry(ctx context.Context, b *storage.Batch) error {
	outcomeUnknown := false // whether an earlier attempt may have applied b
	for {
		err := shared.Apply(ctx, b, s.Submit)
		if outcomeUnknown && errors.Is(err, storage.ErrMoved) {
			return nil // the transaction has changed, so an earlier attempt has applied b
		}
		leadershipLost := errors.Is(err, storage.ErrLeadLost)
		retryable := leadershipLost || errors.Is(err, storage.ErrUnavailable)
		if !retryable || s.Err() != nil || ctx.Err() != nil {
			return err
		}
		if leadershipLost {
			outcomeUnknown = true
		}

		s.pause(20 * time.Millisecond) // s.leadership may still hold the leadership that was just lost
		if _, leadErr := s.Lead(ctx); leadErr != nil {
			return errors.Join(err, leadErr)
		}
	}
}

// Away returns, for each node that this node could not reach at the last attempt, the reason. The keys are node names.
func (s *Store) Away() map[string]error {
	away := map[string]error{}
	for _, p := range s.links.Peers() {
		if p.Away != nil {
			away[p.Name] = p.Away
		}
	}
	return away
}

// Returned returns a channel that is closed when the copying node has announced that the copy is done. A node in Lend
// mode may then exit.
func (s *Store) Returned() <-chan struct{} { return s.copyDone }

// Return notifies the nodes in Lend mode that the copy is done. The error lists the nodes that could not be notified.
// These must be stopped by hand, and so must a node that has not yet announced its Lend mode to this node.
func (s *Store) Return() (err error) {
	for _, p := range s.links.Peers() {
		if p.Duty != Lend {
			continue
		}
		if notifyErr := s.notifyCopyDone(p.Member); notifyErr != nil {
			err = errors.Join(err, fmt.Errorf("node %s: %w", p.Name, notifyErr))
		}
	}
	return err
}

// notifyCopyDone notifies one node that the copy is done. It retries for up to 10 seconds, because on a busy machine
// the connection may be closed before the message is read.
func (s *Store) notifyCopyDone(m Member) error {
	const retryFor = 10 * time.Second
	began := time.Now()
	for {
		_, err := s.links.Ask(context.Background(), m, links.Copied)
		if err == nil {
			return nil
		}
		if time.Since(began) > retryFor || !s.pause(s.config.Cluster.ElectionTimeout/4) {
			return err
		}
	}
}

// detectDuplicateNode checks that this node's address leads to this process. It dials that address repeatedly until
// this process responds.
//
// If a different process responds under this node's name, the other nodes treat that process as the node. Two processes
// would then vote and lead as one node, so detectDuplicateNode fails this store.
func (s *Store) detectDuplicateNode() {
	const warnAfter, maxBackoff = 10 * time.Second, 5 * time.Second
	self := s.config.Cluster.self()
	began := time.Now()
	warned := false
	for attempt := 0; s.pause(backoff.Delay(attempt, 50*time.Millisecond, maxBackoff)); attempt++ {
		reply, err := s.links.Ask(context.Background(), self, s.config.Cluster.Duty)
		switch {
		case s.links.Itself(&reply):
			return
		case reply.Name == self.Name && reply.Cluster == s.config.Cluster.Name:
			s.fail(fmt.Errorf("another process is node %s of cluster %s as well, and answers at its address %s: stop one of the two, or give this one the name of its own (cluster.node)",
				self.Name, s.config.Cluster.Name, self.Address))
			return
		}
		if !warned && time.Since(began) > warnAfter {
			warned = true
			s.config.Logger.Warn("this node does not reach itself at its address in the list of nodes; the others may not either: compare cluster.nodes and listen",
				"node", self.Name, "address", self.Address, "reason", err)
		}
	}
}
