package daemon

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"os/signal"
	"runtime"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	systemd "github.com/coreos/go-systemd/v22/daemon"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/qiao-tx/qiao/client/naming"
	"github.com/qiao-tx/qiao/internal/build"
	"github.com/qiao-tx/qiao/internal/certs"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/server/accounts"
	"github.com/qiao-tx/qiao/server/api"
	"github.com/qiao-tx/qiao/server/callback"
	"github.com/qiao-tx/qiao/server/cluster"
	"github.com/qiao-tx/qiao/server/config"
	"github.com/qiao-tx/qiao/server/console"
	"github.com/qiao-tx/qiao/server/coordinator"
	"github.com/qiao-tx/qiao/server/gateway"
	"github.com/qiao-tx/qiao/server/hazards"
	"github.com/qiao-tx/qiao/server/history"
	"github.com/qiao-tx/qiao/server/operator"
	"github.com/qiao-tx/qiao/server/peers"
	"github.com/qiao-tx/qiao/server/txn"
	"github.com/qiao-tx/qiao/storage"
	"github.com/qiao-tx/qiao/storage/replica"
)

// undoDeletionDelay is how long after the start clients are first told to
// delete old undo logs, as in Seata.
const undoDeletionDelay = 3 * time.Minute

// message is short for use in types of functions.
type message = protocol.Message

// decider is what decides here: a coordinator, or at a node of a cluster what finds
// the leader's.
type decider interface {
	gateway.Coordinator
	Operate(ctx context.Context, x string, a operator.Action, from string) error
	Trouble() coordinator.Trouble
	Examine(ctx context.Context, s *storage.State) ext.Report
	Drain(ctx context.Context) error
}

// coordinatorServer is a running server: its parts in the order in which they
// were started.
type coordinatorServer struct {
	cfg     config.Config // at the start
	inForce atomic.Pointer[Change]
	machine atomic.Pointer[txn.Machine]
	hazards *hazards.Recorder
	// origin is Parts.Origin.
	origin func(key string) string
	// configured is Parts.Warnings.
	configured func() []operator.Warning
	// address is where clients and other nodes reach this server.
	address    string
	logger     *slog.Logger
	store      Store
	storePlace string
	peers      *peers.Registry
	// history is nil where it is turned off. closeHistory is nil unless the server has to close it.
	history      *history.History
	closeHistory func()
	// certificates are nil where the port speaks no TLS.
	certificates *certs.Source
	// programs are nil where whoever can connect may register.
	programs *programs
	// callbacks end the branches that are enlisted over HTTP. httpNoted: see noteHTTP.
	callbacks *callback.Client
	httpNoted atomic.Bool
	// notes keep accounts and the audit record; nil is a store without.
	notes   accounts.Store
	decider decider
	// here takes requests of other nodes, which nodes lists; nil where there are none.
	here  cluster.Requests
	nodes func() []storage.Node
	// node, earlier, run and resign are a cluster's only.
	node    *replica.Store
	earlier *legacyLeader
	run     func(context.Context)
	resign  func(context.Context) error
	half    atomic.Pointer[error] // the store is half a copy, and this node leads

	readiness readiness
	close     func() // of the decider
	// mesh is nil where no other coordinator shares the store.
	mesh *cluster.Mesh
	// accounts are nil where the store keeps none.
	accounts *accounts.Accounts
	api      *api.Server
	gateway  *gateway.Server
	// announcement is nil where no registry is configured.
	announcement *announcement

	cancel context.CancelFunc // ends work
	work   sync.WaitGroup
	served chan error
}

// heapFloor makes the garbage collector wait until this much garbage has
// gathered: a coordinator keeps little and throws away much, and would otherwise
// collect a few megabytes many times a second.
const heapFloor = 64 << 20

// Run serves until ctx ends, and then until what is under way is done. A signal while
// it waits for that makes it stop at once.
func Run(ctx context.Context, cfg config.Config, logger *slog.Logger, with Parts) error {
	floor := make([]byte, min(heapFloor, boundMemory(logger)/floorShare)) // never touched: it takes address space, not memory
	defer runtime.KeepAlive(floor)
	cfg, err := ForCluster(cfg, logger)
	if err != nil {
		return err
	}
	if err := checkCertificate(&cfg, with.Origin, logger); err != nil {
		return err
	}
	listeners, err := listenAll(&cfg, logger)
	if errors.Is(err, errPortInUse) && cfg.Cluster.Nodes != "" {
		return fmt.Errorf("%w; or is node %s started already, and cluster.node of this one wrong?", err, cfg.Cluster.Node)
	}
	if err != nil {
		return err
	}
	s, err := startServer(ctx, cfg, logger, listeners, with)
	if err != nil {
		for _, l := range listeners {
			err = errors.Join(err, l.Close())
		}
		return err
	}
	if s.announcement != nil && cfg.RegistryWait > 0 {
		if err := s.announcement.awaitListed(ctx, cfg.RegistryWait); err != nil {
			return errors.Join(err, s.stop(ctx))
		}
	}
	if cfg.PortFile != "" {
		if err := writePortFile(cfg.PortFile, listeners[0].Addr()); err != nil {
			return errors.Join(err, s.stop(ctx))
		}
	}
	notifySystemd(systemd.SdNotifyReady, logger)
	var failure error
	select {
	case <-ctx.Done():
		logger.Info("stopping: no new transactions; waiting for what is under way; a second signal stops at once")
	case <-s.store.Failed():
		failure = fmt.Errorf("the store in %s failed: %w", s.storePlace, s.store.Err())
		if !errors.Is(failure, replica.ErrDamaged) {
			failure = fmt.Errorf("%w; nothing acknowledged is lost; repair the cause and start again", failure)
		}
	case failure = <-s.served:
	}
	notifySystemd(systemd.SdNotifyStopping, logger)
	patience, done := context.WithCancel(context.WithoutCancel(ctx))
	defer done()
	patience, release := signal.NotifyContext(patience, os.Interrupt, syscall.SIGTERM)
	defer release()
	// A third signal kills as it kills any program.
	defer context.AfterFunc(patience, func() { signal.Reset(os.Interrupt, syscall.SIGTERM) })()
	if failure != nil {
		done() // nobody can be given an answer
	}
	err = s.stop(patience)
	logger.Info("stopped")
	if failure != nil {
		if err != nil {
			logger.Warn("the store did not close as it should", "error", err)
		}
		return failure
	}
	return err
}

// startServer opens the store and starts to serve the listeners.
func startServer(ctx context.Context, cfg config.Config, logger *slog.Logger, listeners []net.Listener, with Parts) (*coordinatorServer, error) {
	address, err := advertisedAddress(cfg.Advertise, listeners[0].Addr(), net.InterfaceAddrs)
	if err != nil {
		return nil, err
	}
	known, err := openPrograms(cfg.CredentialsFile, logger)
	if err != nil {
		return nil, err
	}
	callbacks, err := openCallbacks(&cfg.HTTP, logger)
	if err != nil {
		return nil, err
	}
	var registry Registry
	if with.OpenRegistry != nil {
		if registry, err = with.OpenRegistry(&cfg, logger); err != nil {
			return nil, err
		}
	}
	opened, err := with.OpenStore(ctx, &cfg, address, logger)
	if err != nil {
		return nil, err
	}
	store, certificates := opened.Store, opened.certificates
	if certificates == nil {
		if certificates, err = openCertificates(&cfg, logger); err != nil {
			return nil, errors.Join(err, store.Close())
		}
	}
	s := &coordinatorServer{
		cfg: cfg, address: address, logger: logger, store: store, storePlace: opened.Place, peers: peers.New(logger), certificates: certificates, programs: known,
		served: make(chan error, len(listeners)), origin: with.Origin, configured: with.Warnings, callbacks: callbacks,
		hazards: hazards.New(logger, time.Now),
	}
	s.hazards.WordRemediesFor(s.peers.ClientKindOf)
	s.inForce.Store(&Change{cfg, with.Origin})
	machine := machineOf(&cfg)
	s.machine.Store(&machine)
	if err := s.decide(ctx, opened, address); err != nil {
		return nil, errors.Join(err, s.closeStore())
	}
	s.accounts = s.openAccounts()
	s.openGateway()
	background := s.start(ctx, listeners)
	s.work.Go(func() { s.api.RecordActivity(background) })
	if with.Follow != nil {
		s.work.Go(func() { with.Follow(background, s.change) })
	}
	running := build.Read()
	logger.Info("serving", "address", listeners[0].Addr().String(), "advertised", address, "store", opened.Place,
		"version", running.Version, "commit", running.Commit, "go", running.Go, "platform", running.Platform)
	if registry != nil {
		if r, wants := registry.(naming.Grouped); wants {
			r.ServeGroups(throttledRead(s.groups().Served))
		}
		s.announcement = announce(background, registry, address, opened.Sole, logger)
	}
	return s, nil
}

// openGateway makes the API and the gateway, which call each other.
func (s *coordinatorServer) openGateway() {
	cfg := s.apiConfig(s.address)
	cfg.Applications = s.applications()
	s.api = api.New(cfg)
	s.gateway = gateway.New(s.gatewayConfig())
	if cfg.Applications != nil {
		cfg.Applications.Gateway = s.gateway
	}
}

// decide makes what decides, over the open store.
func (s *coordinatorServer) decide(ctx context.Context, opened Opened, address string) error {
	cfg := &s.cfg
	base := coordinator.Config{
		Store: s.store, Sole: opened.Sole, Dispatcher: dispatcher{s.peers, s}, Address: addressInXIDs(address), WorkerID: opened.WorkerID, Worker: opened.Worker, Logger: s.logger,
		AnswerTimeout: cfg.AnswerTimeout, Current: &s.machine, Recorder: s.openHistory(&opened), Hazards: s.hazards,
		Aliases: s.peers.Aliases, RememberDatabase: s.peers.RememberDatabase, NoteTables: s.peers.NoteTables,
	}
	if opened.Node != nil {
		s.joinCluster(opened.Node, base, address)
	} else {
		base.Arbiter, base.MissesKeepAlives = s.forwardToArbiter, s.missesKeepAlives
		c, err := coordinator.New(ctx, base)
		if err == nil {
			err = s.startWhenStoreAnswers(ctx, c)
		}
		if err != nil {
			return err
		}
		s.decider, s.close = c, c.Close
		if shared, ok := s.store.(storage.Shared); ok {
			s.here, s.nodes = c, shared.Nodes
		}
	}
	if s.nodes != nil {
		s.mesh = cluster.New(cluster.Config{
			Address: address, Name: cfg.Cluster.Node, Nodes: s.nodes, Peers: s.peers, Requests: limited{s.here, s}, Logger: s.logger, AnswerTimeout: cfg.AnswerTimeout,
			Dial: nodeDialer(s.certificates), ServesHTTP: cfg.HTTP.Allow != "",
		})
	}
	return nil
}

// forwardToArbiter is called only after a client's request, so the mesh is set by then if there is one.
func (s *coordinatorServer) forwardToArbiter(from coordinator.Caller, m protocol.Message, head map[string]string,
	done func(protocol.Message, map[string]string, error),
) bool {
	return s.mesh != nil && s.mesh.ForwardToArbiter(from, m, head, done)
}

// missesKeepAlives is also called only after a client's request.
func (s *coordinatorServer) missesKeepAlives() bool {
	store, ok := s.store.(interface{ BesideJava() bool })
	return ok && store.BesideJava() || s.mesh != nil && s.mesh.MissesKeepAlives()
}

// dispatcher sends phase-two requests to the connected clients, including those of other nodes.
type dispatcher struct {
	*peers.Registry
	server *coordinatorServer
}

// Serves implements coordinator.Reacher. As long as a node has no link to this one, it may have
// any client.
func (o dispatcher) Serves(resourceID, clientID string, reach txn.Reach) bool {
	return o.missesNode() || o.Registry.Serves(resourceID, clientID, reach)
}

// Inquire implements coordinator.Inquirer.
func (o dispatcher) Inquire(q ext.Inquiry, clientID string) ext.Report {
	r := o.Registry.Inquire(q, clientID)
	if o.missesNode() {
		r.Error = "a node of the coordinator is unreachable, and may have other clients: start or remove it"
	}
	return r
}

func (o dispatcher) missesNode() bool {
	if o.server.mesh == nil {
		return false
	}
	s := o.server.mesh.Stats()
	return s.Guests < s.Nodes
}

// limited takes requests of other nodes as the gateway takes those of clients here.
type limited struct {
	cluster.Requests
	server *coordinatorServer
}

func (l limited) Handle(from coordinator.Caller, m protocol.Message, head map[string]string, reply coordinator.Replier) bool {
	return l.server.gateway.Pass(l.Requests.Handle, from, m, head, reply)
}

// groups are the transaction groups of this server's cluster.
func (s *coordinatorServer) groups() gateway.Groups {
	store, _ := s.store.(gateway.GroupStore) // nil when the store keeps none
	if notes, shared := s.notes.(clusterNotes); shared {
		store = notes // any node takes a change
	}
	return gateway.Groups{Store: store, Namespace: s.cfg.Namespace, Cluster: s.cfg.NamingCluster}
}

func (s *coordinatorServer) gatewayConfig() gateway.Config {
	cfg := &s.cfg
	g := gateway.Config{
		Groups:      s.groups(),
		Coordinator: s.decider, Peers: s.peers, Mesh: s.mesh, StoreStats: s.store.Stats, Health: s.health, Ready: s.ready, API: s.api, Console: console.Handler(),
		Logger: s.logger, Build: build.Read(), TLS: securedBy(cfg, s.certificates, s.nodes),
		Admit: s.api.Admitted, Protected: cfg.Accounts.Protected(), Topology: s.topology, DistrustLoopback: cfg.DistrustLoopback,
		MaxConnections: cfg.MaxConnections, MaxRequests: cfg.MaxRequests,
		MaxApplicationRequests: cfg.MaxApplicationRequests, OverloadLatency: cfg.OverloadLatency,
		FirstBytesTimeout: cfg.FirstBytesTimeout, ReadIdleTimeout: cfg.ReadIdleTimeout,
		BatchResponses: cfg.BatchResponses, Hazards: s.hazards, Identify: s.identifier(), OverloadRemedy: overloadRemedy(cfg.StoreMode),
	}
	if store, ok := s.store.(interface{ Behind() time.Duration }); ok {
		g.StoreBehind = store.Behind
	}
	if s.programs != nil {
		g.Programs = s.programs.book.Load
	}
	g.Collectors = []prometheus.Collector{
		prometheus.NewGaugeFunc(prometheus.GaugeOpts{
			Name: "qiao_transactions_blocking", Help: "Old undecided global transactions whose row locks block other transactions, 10 at most.",
		}, func() float64 { return float64(s.api.Blocking(context.Background())) }),
		prometheus.NewGaugeFunc(prometheus.GaugeOpts{
			Name: "qiao_warnings", Help: "Warnings that need an operator soon, such as a filling disk, an expiring certificate, or one database registered under two names; qiao doctor lists them.",
		}, func() float64 { return float64(len(s.warnings())) }),
	}
	if s.history != nil {
		g.Collectors = append(g.Collectors, historyMetrics(s.history.Stats)...)
	}
	g.Collectors = append(g.Collectors, callbackMetrics(s.callbacks)...)
	if s.node != nil {
		g.Store, g.Outside = s.node.Serve, func() bool { return s.node.Outside() || s.node.Recovering() || s.node.Hangs() }
		g.Collectors = append(g.Collectors, clusterMetrics(s.node.Role)...)
		g.Standing = func() any { return standingOf(s.node) }
	}
	return g
}

// health reports why this server cannot work, for good or now, or nil.
func (s *coordinatorServer) health() error {
	if half := s.half.Load(); half != nil {
		return *half
	}
	if store, ok := s.store.(interface{ Ready() error }); ok {
		return store.Ready()
	}
	return s.store.Err()
}

// start starts the server's goroutines. They work until cancel is called.
func (s *coordinatorServer) start(ctx context.Context, listeners []net.Listener) context.Context {
	var background context.Context
	background, s.cancel = context.WithCancel(context.WithoutCancel(ctx))
	for _, l := range listeners {
		s.work.Go(func() { s.served <- s.gateway.Serve(l) })
	}
	if s.programs != nil {
		s.work.Go(func() { s.programs.follow(background, func(changes string) { s.programsChanged(background, changes) }) })
	}
	if s.mesh != nil {
		s.work.Go(func() { s.mesh.Run(background) })
	}
	s.work.Go(func() { s.noteHTTP(background) })
	s.work.Go(func() { s.beginAccounts(background) })
	if s.run != nil {
		s.work.Go(func() { s.run(background) })
	}
	if s.node != nil {
		s.work.Go(func() { s.catchUp(background) })
		s.work.Go(func() { s.watchLeader(background) })
		s.work.Go(func() { s.watchDisk(background) })
		s.work.Go(func() { s.earlier.follow(background, s.clientForNodes()) })
	}
	s.work.Go(func() { s.peers.DeleteUndoLogsEvery(background, undoDeletionDelay, s.cfg.UndoDeletePeriod, s.undoDays) })
	return background
}
