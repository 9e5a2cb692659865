package daemon

import (
	"context"
	"log/slog"
	"net/http"
	"sync/atomic"
	"time"

	"github.com/qiao-tx/qiao/storage/replica"
)

// legacyLeader tracks the leader during a rolling upgrade from a release with an older log format. As long as the nodes
// of that release are the majority, they elect a leader and decide transactions among themselves. This node cannot take
// part in their log, so it finds their leader over HTTP and forwards its clients' requests there.
type legacyLeader struct {
	store  *replica.Store
	logger *slog.Logger
	leader atomic.Pointer[string] // the leader's address
}

// address returns the leader's address, or "" if no node of the earlier release is known to lead.
func (e *legacyLeader) address() string {
	if leader := e.leader.Load(); leader != nil {
		return *leader
	}
	return ""
}

// legacyPollInterval is how often follow looks for the leader.
const legacyPollInterval = 250 * time.Millisecond

// follow keeps the leader's address up to date until ctx ends.
func (e *legacyLeader) follow(ctx context.Context, client *http.Client) {
	tick := time.NewTicker(legacyPollInterval)
	defer tick.Stop()
	for {
		found := ""
		if leader, _ := e.store.Leader(); leader.Name == "" {
			legacyNodes := e.store.Earlier()
			areMajority := 2*len(legacyNodes) > len(e.store.Members())
			if areMajority {
				found = leaderAmong(ctx, client, legacyNodes)
			}
		}
		if found != e.address() {
			e.leader.Store(&found)
			if found != "" {
				e.logger.Info("most nodes of the cluster run an earlier release, and decide without this one, which passes requests on: upgrade the next node", "leader", found)
			}
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
			return
		}
	}
}

// leaderAmong asks each of the nodes for its status, and returns the address of the first node that claims to be the
// leader, or "".
func leaderAmong(ctx context.Context, client *http.Client, nodes []replica.Member) string {
	for _, node := range nodes {
		if _, err := leaderAppliedIndex(ctx, client, node); err == nil {
			return node.Address
		}
	}
	return ""
}
