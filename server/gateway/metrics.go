package gateway

import (
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"

	"github.com/qiao-tx/qiao/internal/build"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/server/cluster"
	"github.com/qiao-tx/qiao/server/coordinator"
	"github.com/qiao-tx/qiao/server/peers"
	"github.com/qiao-tx/qiao/storage"
)

// newMetrics returns a Prometheus registry with the metrics of the server and of the process.
func (s *Server) newMetrics() *prometheus.Registry {
	r := prometheus.NewRegistry()
	r.MustRegister(
		collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}),
		collectors.NewGoCollector(),
		collector{s, metrics()},
		buildInfo(s.cfg.Build),
	)
	r.MustRegister(s.cfg.Collectors...)
	if s.cfg.Hazards != nil {
		for _, kind := range ext.HazardKinds() {
			r.MustRegister(s.hazardCounter(kind))
		}
	}
	return r
}

func (s *Server) hazardCounter(kind ext.HazardKind) prometheus.Collector {
	opts := prometheus.CounterOpts{
		Name: "qiao_hazards_total", Help: "Signs that a transaction may not be atomic, by kind; qiao doctor gives the latest.",
		ConstLabels: prometheus.Labels{"kind": string(kind)},
	}
	if kind.Warning() {
		opts.Name = "qiao_hazard_warnings_total"
		opts.Help = "Hazards that correct programs can cause and that fire no alert, by kind; qiao doctor gives the latest."
	}
	return prometheus.NewCounterFunc(opts, func() float64 { return float64(s.cfg.Hazards.Total(kind)) })
}

// buildInfo returns a gauge that is always 1, and whose labels describe the build.
func buildInfo(b build.Info) prometheus.Collector {
	return prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "qiao_build_info", Help: "Always 1; the labels name the version, the commit and the Go version of the server.",
		ConstLabels: prometheus.Labels{"version": b.Version, "commit": b.Commit, "goversion": b.Go},
	}, func() float64 { return 1 })
}

// snapshot holds the statistics of all components, read once for each scrape.
type snapshot struct {
	coordinator coordinator.Stats
	store       storage.Stats
	peers       peers.Stats
	mesh        cluster.Stats
	server      *Server
}

// ready returns 1 if the server is healthy, and otherwise 0.
func (s *snapshot) ready() int {
	if s.server.cfg.Health() != nil {
		return 0
	}
	return 1
}

// metric describes one counter or gauge, and how to get its value from a snapshot.
type metric struct {
	desc  *prometheus.Desc
	kind  prometheus.ValueType
	value func(*snapshot) float64
}

func counter(name, help string, value func(*snapshot) uint64) metric {
	return metric{
		prometheus.NewDesc("qiao_"+name+"_total", help, nil, nil), prometheus.CounterValue,
		func(s *snapshot) float64 { return float64(value(s)) },
	}
}

func gauge[N int | int64 | float64](name, help string, value func(*snapshot) N) metric {
	return metric{
		prometheus.NewDesc("qiao_"+name, help, nil, nil), prometheus.GaugeValue,
		func(s *snapshot) float64 { return float64(value(s)) },
	}
}

// metrics lists the counters and gauges that are computed from a snapshot.
func metrics() []metric {
	return []metric{
		counter("transactions_begun", "Global transactions begun.", func(s *snapshot) uint64 { return s.coordinator.Begun }),
		counter("begins_refused", "Requests of this server's clients to begin a transaction that were refused, for any reason; qiao doctor gives the latest.",
			func(s *snapshot) uint64 { return s.server.beginRefusals.count() }),
		counter("transactions_committed", "Decisions to commit.", func(s *snapshot) uint64 { return s.coordinator.Committed }),
		counter("transactions_rolled_back", "Decisions to roll back on a client's request.", func(s *snapshot) uint64 { return s.coordinator.RolledBack }),
		counter("transactions_timed_out", "Decisions to roll back because the transaction took too long: for its time-out, for its caller, or for one of its calls.", func(s *snapshot) uint64 { return s.coordinator.TimedOut }),
		counter("transactions_parked", "Global transactions that failed and wait for an operator, including those found at the start.", func(s *snapshot) uint64 { return s.coordinator.Found + s.coordinator.Parked }),
		counter("transactions_newly_parked", "Global transactions that failed on this server and began to wait for an operator.",
			func(s *snapshot) uint64 { return s.coordinator.NewlyParked }),
		gauge("transactions_for_operator", "Global transactions that wait for an operator.", func(s *snapshot) int { return s.coordinator.ForOperator }),
		gauge("transactions_failing", "Decided global transactions whose phase two fails and is retried. Each counts on the node that tried it last. Sagas that only wait do not count.",
			func(s *snapshot) int { return s.coordinator.Failing }),
		gauge("transactions_failing_age_seconds", "Time since the first failure of the oldest transaction whose phase two fails. It survives restarts and changes of leader.",
			func(s *snapshot) float64 { return s.coordinator.FailingFor.Seconds() }),
		counter("branches_registered", "Branches registered.", func(s *snapshot) uint64 { return s.coordinator.Branches }),
		counter("lock_conflicts", "Registrations that met another transaction's row lock.", func(s *snapshot) uint64 { return s.coordinator.LockConflicts }),
		counter("requests_refused", "Requests answered with a failure.", func(s *snapshot) uint64 { return s.coordinator.Refused }),
		counter("batches", "Decisions made durable.", func(s *snapshot) uint64 { return s.coordinator.Batches }),
		counter("batches_moved", "Decisions taken again because another node was faster.", func(s *snapshot) uint64 { return s.coordinator.Moved }),
		counter("orders", "Phase-two requests given to resource managers.", func(s *snapshot) uint64 { return s.coordinator.Orders }),
		counter("orders_unanswered", "Phase-two requests without a proper answer.", func(s *snapshot) uint64 { return s.coordinator.Unanswered }),
		counter("orders_withheld", "Phase-two requests withheld because the server was suspended after deciding them.", func(s *snapshot) uint64 { return s.coordinator.Withheld }),
		gauge("orders_waiting", "Phase-two requests that wait for a slow resource manager.", func(s *snapshot) int { return s.coordinator.OrdersWaiting }),
		gauge("transactions_ticking", "Global transactions that the due-loop is processing.", func(s *snapshot) int { return s.coordinator.Ticking }),

		gauge("store_ready", "1 while the store accepts writes, 0 while it does not: /health says so too.", func(s *snapshot) int { return s.ready() }),
		gauge("store_transactions", "Global transactions in the store.", func(s *snapshot) int64 { return s.store.Globals }),
		gauge("store_branches", "Branches in the store.", func(s *snapshot) int64 { return s.store.Branches }),
		gauge("store_locks", "Row locks in the store.", func(s *snapshot) int64 { return s.store.Locks }),
		gauge("store_tombstones", "Outcomes of finished transactions that are remembered.", func(s *snapshot) int64 { return s.store.Tombstones }),
		gauge("store_damaged", "Global transactions whose record in the store was edited and is invalid: the log names them.", func(s *snapshot) int64 { return s.store.Damaged }),
		counter("store_batches", "Batches applied by the store.", func(s *snapshot) uint64 { return s.store.Batches }),
		counter("store_entries", "Records, each with one fsync, that carried the batches.", func(s *snapshot) uint64 { return s.store.Entries }),

		gauge("transaction_managers", "Connected transaction managers.", func(s *snapshot) int { return s.peers.TMs }),
		gauge("resource_managers", "Connected resource managers.", func(s *snapshot) int { return s.peers.RMs }),
		gauge("resources", "Different resource ids served by connected resource managers.", func(s *snapshot) int { return s.peers.Resources }),

		gauge("resource_managers_remote", "Resource managers connected to other nodes that phase-two requests may go to.", func(s *snapshot) int { return s.peers.Remote }),

		gauge("nodes", "Other coordinators that share the store.", func(s *snapshot) int { return s.mesh.Nodes }),
		gauge("nodes_linked", "Other coordinators that this one has a link to.", func(s *snapshot) int { return s.mesh.Links }),
		gauge("nodes_linking", "Other coordinators that have a link to this one.", func(s *snapshot) int { return s.mesh.Guests }),
		counter("orders_relayed", "Phase-two requests given by way of another coordinator.", func(s *snapshot) uint64 { return s.mesh.Relayed }),
		counter("orders_carried", "Phase-two requests of other coordinators given to resource managers of this one.", func(s *snapshot) uint64 { return s.mesh.Carried }),
		counter("requests_forwarded", "Requests of clients passed on to another coordinator.", func(s *snapshot) uint64 { return s.mesh.Forwarded }),
		counter("requests_taken", "Requests passed on by other coordinators.", func(s *snapshot) uint64 { return s.mesh.Taken }),

		gauge("connections", "Open connections.", func(s *snapshot) int64 { return s.server.connections.active.Load() }),
		counter("connections_refused", "Connections closed because there were too many.", func(s *snapshot) uint64 { return s.server.connections.refused.Load() }),
		gauge("requests_under_way", "Requests without an answer yet.", func(s *snapshot) int64 { return s.server.limits.all.active.Load() }),
		counter("requests_overloaded", "Requests refused because of a limit: too many were under way, or the server was overloaded.", func(s *snapshot) uint64 { return s.server.limits.all.refused.Load() }),
	}
}

var beginSeconds = prometheus.NewDesc("qiao_begin_seconds", "Time to begin a transaction. A begin waits for a database or Redis to store it. It waits for the embedded log only when that log is slow.", nil, nil)

// beginTimes returns the histogram qiao_begin_seconds.
func (s *snapshot) beginTimes() prometheus.Metric {
	buckets := make(map[float64]uint64)
	count := uint64(0)
	for i, n := range s.coordinator.BeginTimes {
		count += n
		// The last count has no upper bound. Prometheus derives that bucket from the total.
		if i < len(s.coordinator.BeginTimes)-1 {
			buckets[coordinator.TimesBound(i).Seconds()] = count
		}
	}
	return prometheus.MustNewConstHistogram(beginSeconds, count, s.coordinator.BeginTime.Seconds(), buckets)
}

// collector is a prometheus.Collector that takes a snapshot on each scrape.
type collector struct {
	server  *Server
	metrics []metric
}

func (c collector) Describe(ch chan<- *prometheus.Desc) {
	for _, m := range c.metrics {
		ch <- m.desc
	}
	ch <- beginSeconds
}

func (c collector) Collect(ch chan<- prometheus.Metric) {
	cfg := &c.server.cfg
	s := &snapshot{
		coordinator: cfg.Coordinator.Stats(), store: cfg.StoreStats(), peers: cfg.Peers.Stats(), server: c.server,
	}
	if cfg.Mesh != nil {
		s.mesh = cfg.Mesh.Stats()
	}
	for _, m := range c.metrics {
		ch <- prometheus.MustNewConstMetric(m.desc, m.kind, m.value(s))
	}
	ch <- s.beginTimes()
}
