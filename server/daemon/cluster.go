package daemon

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"net/netip"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/qiao-tx/qiao/internal/certs"
	"github.com/qiao-tx/qiao/server/config"
	"github.com/qiao-tx/qiao/server/coordinator"
	"github.com/qiao-tx/qiao/server/lead"
	"github.com/qiao-tx/qiao/storage"
	"github.com/qiao-tx/qiao/storage/move"
	"github.com/qiao-tx/qiao/storage/replica"
)

// lookupTimeout is the timeout of each DNS lookup at startup.
const lookupTimeout = 5 * time.Second

// ForCluster completes cfg for a node of a Raft cluster: it finds this node in the list of nodes, and derives the
// listening and advertised addresses from that entry. It returns the configuration of a single server unchanged.
func ForCluster(cfg config.Config, logger *slog.Logger) (config.Config, error) {
	if cfg.Cluster.Nodes == "" {
		return cfg, nil
	}
	cfg, warning, err := cfg.ForNode(config.Network{
		Cards: net.InterfaceAddrs,
		Lookup: func(host string) ([]netip.Addr, error) {
			ctx, cancel := context.WithTimeout(context.Background(), lookupTimeout)
			defer cancel()
			return net.DefaultResolver.LookupNetIP(ctx, "ip", host)
		},
	})
	if warning != "" {
		logger.Warn(warning)
	}
	return cfg, err
}

// clusterOf returns the cluster configuration for the embedded store, or nil if the server is not a node of a cluster.
func clusterOf(cfg *config.Config, source *certs.Source) (*replica.Cluster, error) {
	nodes, err := cfg.Cluster.List()
	if err != nil {
		return nil, err
	}
	if len(nodes) == 0 {
		return nil, nil
	}
	c := &replica.Cluster{
		Name: cfg.Cluster.Name, Self: cfg.Cluster.Node, ElectionTimeout: cfg.Cluster.ElectionTimeout, Recover: cfg.Cluster.Recover,
		Dial: nodeDialer(source),
	}
	for _, n := range nodes {
		c.Members = append(c.Members, replica.Member{Name: n.Name, Address: n.Address})
	}
	return c, nil
}

// election adapts the replicated store to the lead.Election interface.
type election struct {
	store *replica.Store
}

func (e election) Lead(ctx context.Context) (lead.Term, error) {
	term, err := e.store.Lead(ctx)
	if err != nil {
		return nil, err
	}
	return term, nil
}

func (e election) Leader() (string, <-chan struct{}) {
	leader, changed := e.store.Leader()
	return leader.Address, changed
}

// joinCluster sets up the server as a node of a Raft cluster. Its decider, the
// component that handles client requests, is a lead.Router. The router runs a
// coordinator while this node leads, and otherwise forwards requests to the leader.
//
// base is the template for the configuration of each term's coordinator.
func (s *coordinatorServer) joinCluster(store *replica.Store, base coordinator.Config) {
	s.routeBy(election{store}, func(ctx context.Context, t lead.Term) (*coordinator.Coordinator, error) {
		if err := s.awaitCompleteCopy(ctx, store, t); err != nil {
			return nil, err
		}
		return startSuccessor(ctx, forTerm(base, t), t.(*replica.Leadership))
	})
	s.resign = store.Resign
	s.nodes = func() []storage.Node {
		var all []storage.Node
		for _, m := range store.Members() {
			all = append(all, storage.Node{Address: m.Address, Name: m.Name})
		}
		return all
	}
	s.node = store
}

// awaitCompleteCopy keeps a new leader from serving a store that an unfinished "qiao store copy" has filled only in
// part. It returns nil immediately if there is no unfinished copy. Otherwise it marks the server as unhealthy, blocks
// until term t or ctx ends, and returns the reason. Checking again earlier would be useless, because the copy cannot be
// finished while this node leads.
func (s *coordinatorServer) awaitCompleteCopy(ctx context.Context, store *replica.Store, t lead.Term) error {
	err := move.Unfinished(ctx, store)
	if err == nil {
		return nil
	}
	s.logger.Error("nothing is decided; stop the servers of the cluster, and see qiao store copy --help", "error", err)
	s.unfinishedCopyErr.Store(&err)
	defer s.unfinishedCopyErr.Store(nil)
	select {
	case <-t.Ended():
	case <-ctx.Done():
	}
	return err
}

// Standing is a node's Raft status, which it serves as JSON at /cluster. The fields correspond to those of
// [replica.Role].
type Standing struct {
	Node    string `json:"node"`
	Leader  string `json:"leader"`
	Term    uint64 `json:"term"`
	Last    uint64 `json:"last"`
	Applied uint64 `json:"applied"`
	// SilentMillis is the time since a follower last heard from its leader.
	SilentMillis int64 `json:"silentMillis"`
	// LeaseExpired is true if the node still considers itself the leader, although another node may have been elected.
	LeaseExpired bool `json:"leaseExpired,omitempty"`
}

func standingOf(store *replica.Store) any {
	r := store.Role()
	return Standing{r.Name, r.Leader, r.Term, r.Last, r.Applied, r.Silent.Milliseconds(), r.LeaseExpired}
}

// clusterMetrics returns the Raft gauges of a cluster node. Each gauge calls role when it is collected.
func clusterMetrics(role func() replica.Role) []prometheus.Collector {
	gauge := func(name, help string, value func(replica.Role) float64) prometheus.Collector {
		return prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: "qiao_cluster_" + name, Help: help}, func() float64 { return value(role()) })
	}
	return []prometheus.Collector{
		gauge("leads", "1 while this node leads the cluster.", func(r replica.Role) float64 { return boolToFloat(r.Leader == r.Name) }),
		gauge("has_leader", "1 while this node knows who leads the cluster.", func(r replica.Role) float64 { return boolToFloat(r.Leader != "") }),
		gauge("term", "Number of the present leadership.", func(r replica.Role) float64 { return float64(r.Term) }),
		gauge("log_last", "Last entry of the log at this node.", func(r replica.Role) float64 { return float64(r.Last) }),
		gauge("log_applied", "Last entry of the log that this node has applied.", func(r replica.Role) float64 { return float64(r.Applied) }),
		gauge("leader_silent_seconds", "Time since this node last heard from its leader; 0 at the leader.", func(r replica.Role) float64 { return r.Silent.Seconds() }),
	}
}

func boolToFloat(b bool) float64 {
	if b {
		return 1
	}
	return 0
}

// resignTimeout is how long a stopping leader tries to transfer its leadership.
const resignTimeout = 2 * time.Second

// resignLeadership transfers the leadership to another node if this node is the leader, so that clients need not wait
// for an election.
func (s *coordinatorServer) resignLeadership(ctx context.Context) {
	if s.resign == nil {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, resignTimeout)
	defer cancel()
	if err := s.resign(ctx); err != nil && !errors.Is(err, context.Canceled) {
		s.logger.Warn("could not hand leadership over; the other nodes will elect a leader", "error", err)
	}
}
