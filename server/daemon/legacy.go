package daemon

import (
	"context"
	"log/slog"
	"net/http"
	"sync/atomic"
	"time"

	"github.com/qiao-tx/qiao/storage/replica"
)

// legacyLeader finds who leads those nodes of the cluster that still run a release with another form of the log. As long as
// they are most of the nodes, they decide, and this node has no part in that; it passes its clients' requests on.
type legacyLeader struct {
	store  *replica.Store
	logger *slog.Logger
	leader atomic.Pointer[string] // its address
}

// address is that of the leader, or empty.
func (e *legacyLeader) address() string {
	if leader := e.leader.Load(); leader != nil {
		return *leader
	}
	return ""
}

// legacyPollInterval is how often the leader is looked for.
const legacyPollInterval = 250 * time.Millisecond

// follow keeps the address up to date until ctx ends.
func (e *legacyLeader) follow(ctx context.Context, client *http.Client) {
	tick := time.NewTicker(legacyPollInterval)
	defer tick.Stop()
	for {
		found := ""
		if leader, _ := e.store.Leader(); leader.Name == "" {
			if others := e.store.Earlier(); 2*len(others) > len(e.store.Members()) {
				found = leaderAmong(ctx, client, others)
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

// leaderAmong returns the address of the node that says of itself that it leads.
func leaderAmong(ctx context.Context, client *http.Client, nodes []replica.Member) string {
	for _, node := range nodes {
		if _, err := appliedAt(ctx, client, node); err == nil {
			return node.Address
		}
	}
	return ""
}
