package daemon

import (
	"context"
	"errors"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/qiao-tx/qiao/server/coordinator"
	"github.com/qiao-tx/qiao/server/internal/elected"
	"github.com/qiao-tx/qiao/server/lead"
	"github.com/qiao-tx/qiao/server/operator"
	"github.com/qiao-tx/qiao/storage/shared"
)

// joinElection sets up the server as a node that elects an active node through a shared store. base is the configuration
// of a coordinator that shares the store.
func (s *coordinatorServer) joinElection(store shared.Electoral, base coordinator.Config) {
	base.Elects = true
	s.elector = elected.New(store, s.address, s.logger)
	s.nodes = store.Nodes
	s.routeBy(s.elector, func(ctx context.Context, t lead.Term) (*coordinator.Coordinator, error) {
		term, active := t.(*elected.Term)
		if !active {
			return startCoordinator(ctx, base)
		}
		return startSuccessor(ctx, forTerm(base, term), term)
	})
}

// leaveTimeout is how long a stopping node tries to hand its term over.
const leaveTimeout = 5 * time.Second

// leaveElection hands the term over if this node is active, and keeps it from being elected again. Without a standby,
// the node first finishes the requests under way.
func (s *coordinatorServer) leaveElection(ctx context.Context) {
	if hasStandby := s.electsNow() && s.mesh.Stats().Guests > 0; !hasStandby {
		_ = s.decider.(*lead.Router).DrainLocal(ctx) // Drain reports that ctx has ended.
	}
	ctx, cancel := context.WithTimeout(ctx, leaveTimeout)
	defer cancel()
	if err := s.elector.Leave(ctx); err != nil && !errors.Is(err, context.Canceled) {
		s.logger.Warn("could not hand over; the next active node waits two seconds, and lacks the reads of the open transactions", "error", err)
	}
}

// electsNow reports whether the nodes of a shared store elect an active node, and no other coordinator prevents that.
func (s *coordinatorServer) electsNow() bool { return s.elector != nil && !s.elector.Status().Shared }

// activeNode implements api.Config.Active.
func (s *coordinatorServer) activeNode() string {
	if s.elector == nil {
		return ""
	}
	return s.elector.Status().Active
}

// electionNotices returns a notice if a database or Redis store has no election, and queries therefore lock their rows.
func (s *coordinatorServer) electionNotices() []operator.Warning {
	if _, isShared := s.store.(shared.Electoral); !isShared || s.electsNow() {
		return nil
	}
	notice := operator.Warning{
		Node: s.address, Found: "no node is elected, so each query in a global transaction locks its rows, and repeatable reads are refused",
		Remedy: "set store.elect on all nodes, once no Java coordinator uses the store (docs/stores.md)",
	}
	if s.elector != nil {
		notice.Remedy = "another coordinator uses the store without store.elect: set it there, or stop Java's coordinator"
	}
	return []operator.Warning{notice}
}

// electionMetrics returns the gauges of a node with store.elect. Each gauge calls status when it is collected.
func electionMetrics(address string, status func() elected.Status) []prometheus.Collector {
	gauge := func(name, help string, holds func(elected.Status) bool) prometheus.Collector {
		return prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: "qiao_election_" + name, Help: help}, func() float64 {
			return boolToFloat(holds(status()))
		})
	}
	return []prometheus.Collector{
		gauge("active", "1 while this node is the active one.", func(e elected.Status) bool { return e.Active == address }),
		gauge("has_active", "1 while this node knows which node is active.", func(e elected.Status) bool { return e.Active != "" }),
		gauge("prevented", "1 while a coordinator without store.elect uses the store.", func(e elected.Status) bool { return e.Shared }),
	}
}
