package daemon

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/qiao-tx/qiao/internal/sleep"
	"github.com/qiao-tx/qiao/server/peers"
)

// After the drain has been cut short, the other parts get stopGrace to end before the store is closed under them,
// and the store then gets storeGrace to close.
const stopGrace, storeGrace = time.Second, 4 * time.Second

// stop drains until ctx ends, for drain-timeout at most, and returns soon after that whatever the store does.
// Abandoning a store is as safe as a crash: only what is durable has been acknowledged.
func (s *coordinatorServer) stop(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, s.cfg.DrainTimeout)
	defer cancel()
	if s.node != nil {
		go s.cancelIfStalled(ctx, cancel)
	}
	closeStore := sync.OnceValue(s.closeStore)
	stopped := make(chan error, 1)
	go func() {
		s.stopServing(ctx)
		stopped <- closeStore()
	}()
	select {
	case err := <-stopped:
		return err
	case <-ctx.Done():
	}
	// The coordinator waits for its writes, and closing the store fails those that cannot be committed.
	defer time.AfterFunc(stopGrace, func() { _ = closeStore() }).Stop()
	select {
	case err := <-stopped:
		return err
	case <-time.After(stopGrace + storeGrace):
		return fmt.Errorf("the store in %s did not close in time; nothing acknowledged is lost; "+
			"check that it answers, or raise drain-timeout", s.storePlace)
	}
}

// stalledTimeouts is after how many election time-outs without a commit a stopping leader gives up.
const stalledTimeouts = 5

// cancelIfStalled ends the drain of a leader that commits nothing: followers that answer heartbeats but take no
// entries keep it in office, and only its exit lets them elect another.
func (s *coordinatorServer) cancelIfStalled(ctx context.Context, cancel func()) {
	applied := s.node.Role().Applied
	for stalled := 0; stalled < stalledTimeouts; {
		if sleep.For(ctx, max(time.Second, s.cfg.Cluster.ElectionTimeout)) != nil {
			return
		}
		role := s.node.Role()
		if role.Leader == role.Name && role.Applied == applied && (role.Last > applied || s.node.Hangs()) {
			stalled++
		} else {
			stalled, applied = 0, role.Applied
		}
	}
	s.logger.Warn("this node leads but cannot commit, so it stops without waiting for the requests under way")
	cancel()
}

// handOver has another node lead. Java clients with registry.type=raft send only to the leader that they last heard of,
// and repeat neither a begin nor a registration, so this node forwards their requests until they have had time to
// switch. They watch the followers, so it cannot tell them from other Java clients.
func (s *coordinatorServer) handOver(ctx context.Context) {
	if s.node == nil {
		return
	}
	leads := func() bool { role := s.node.Role(); return role.Leader == role.Name }
	mayFollowLeader := func(c peers.Client) bool { return !c.Qiao && c.Version >= peers.NewVersion(2, 0, 0) }
	led := leads()
	s.resignLeadership(ctx)
	if !led || leads() || !slices.ContainsFunc(s.peers.Clients(), mayFollowLeader) {
		return
	}
	wait := s.cfg.RegistryLeaveWait
	if deadline, ok := ctx.Deadline(); ok {
		wait = min(wait, time.Until(deadline)/2) // the rest is for the drain
	}
	if sleep.For(ctx, wait) == nil {
		s.resignLeadership(ctx) // it may have been elected again
	}
}

// stopServing ends all parts but the store, in reverse order. When ctx ends first it does not
// wait for requests under way; what they decided is durable all the same.
func (s *coordinatorServer) stopServing(ctx context.Context) {
	s.readiness.stopping.Store(true)
	if s.announcement != nil {
		s.announcement.withdraw(ctx, s.cfg.RegistryLeaveWait)
	}
	s.handOver(ctx) // while the next leader can still connect
	s.gateway.Stop()
	if err := s.decider.Drain(ctx); err != nil {
		s.logger.Warn("stopping although requests are under way; their clients will ask again", "error", err)
	}
	if err := s.gateway.Close(ctx); err != nil {
		s.logger.Warn("stopping although clients have not read their answers; they will ask again", "error", err)
	}
	s.api.Close()
	s.cancel()
	s.work.Wait()
	if s.close != nil {
		s.close()
	}
	s.callbacks.Close()
}
