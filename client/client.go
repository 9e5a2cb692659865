package client

import (
	"context"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/qiao-tx/qiao/client/internal/claim"
	"github.com/qiao-tx/qiao/internal/hazard"
	"github.com/qiao-tx/qiao/internal/phasetwo"
	"github.com/qiao-tx/qiao/internal/tracing"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/compress"
	"github.com/qiao-tx/qiao/protocol/rpc"
	"github.com/qiao-tx/qiao/rm"
	"github.com/qiao-tx/qiao/tm"
)

// Client is an application's connection to the coordinator. It reconnects automatically until it is closed, and
// requests wait while no node is connected. It is safe for concurrent use.
type Client struct {
	cfg             Config
	log             *slog.Logger
	resources       *rm.Manager
	pool            *pool // the connections to the coordinator's nodes
	phaseTwo        *dispatcher
	hazards         hazardReporter // reports signs that a transaction may not be atomic
	leases          leases         // the open transactions that need keep-alives
	timeoutWarnings shortenedTimeouts
	seataWarning    sync.Once // seataWarning makes warnOfSeata log only once.
	traces          tracing.Branches
	tm              *tm.Manager
	timeouts        atomic.Pointer[timeouts]
	// compressors holds the compression buffers that all connections share.
	compressors compress.Pool
	// handlePhaseTwo receives the phase-two requests of all connections.
	handlePhaseTwo func(*rpc.Conn, rpc.Request)
	stop           context.CancelFunc
	stopped        <-chan struct{} // closed by stop

	mu      sync.Mutex
	closing bool
	// running counts the goroutines started by spawn, which end when stop is called.
	running sync.WaitGroup

	// sharing and readTracking cache whether the coordinator supports shared locks and read tracking. See
	// branches.supports.
	sharing, readTracking atomic.Pointer[feature]
}

// Open connects to the coordinator, and returns once the application is registered with one node. With
// Config.DoNotWait, it returns immediately.
//
// Open waits until ctx ends or Config.TMTimeout has passed. It then releases everything that it has started, and
// returns an error that wraps tm.ErrUnavailable and describes each node's problem. It fails without waiting if every
// node refuses the client, for example because a certificate is missing.
//
// The Client outlives ctx. Call Close to end it.
func Open(ctx context.Context, cfg Config) (*Client, error) {
	cfg, err := cfg.withDefaults()
	if err != nil {
		return nil, fmt.Errorf("open client: %w", err)
	}

	clientCtx, stop := context.WithCancel(context.WithoutCancel(ctx))
	c := &Client{
		cfg:       cfg,
		log:       cfg.Logger,
		resources: rm.NewManager(cfg.Logger),
		pool:      newPool(),
		stop:      stop,
		stopped:   clientCtx.Done(),
	}
	c.phaseTwo = newDispatcher(c.resources, &c.traces, cfg)
	c.phaseTwo.withdraw = func(conn *rpc.Conn, resource string) {
		// Send UnregisterRM only to Qiao's nodes, because most Java coordinators do not know that message. Earlier
		// releases of Qiao cannot decode it in protobuf.
		if c.pool.isQiao(conn) && cfg.codec != rpc.CodecProtobuf {
			// If this fails, the next phase-two request for the resource triggers it again.
			_ = conn.Send(&protocol.UnregisterRM{Identity: c.identity(), ResourceIDs: resource})
		}
	}
	c.tm = tm.NewManager(transactions{c}, cfg.TM)
	c.setTimeouts(cfg)
	c.startReporter(clientCtx)
	hazardCtx := hazard.NewContext(clientCtx, &c.hazards.Client)
	phaseTwoCtx := phasetwo.NewContext(hazardCtx)
	c.handlePhaseTwo = func(conn *rpc.Conn, r rpc.Request) { c.phaseTwo.submit(phaseTwoCtx, conn, r) }
	// Let message consumers in this process ask the coordinator, through this
	// client, whether a message is a duplicate.
	claim.Serve(clientCtx, branches{c}.claim)

	c.spawn(func() { c.watchNodes(clientCtx) })
	c.spawn(func() { c.compareNodes(clientCtx) })
	c.spawn(func() { c.tm.Probe(clientCtx) })
	if cfg.has(LiveInitiators) {
		c.spawn(func() { c.keepAlive(clientCtx) })
	}
	if centreCfg := cfg.centre; centreCfg != nil {
		centreCfg.onChange = c.setTimeouts
		c.spawn(func() { centreCfg.follower.Run(clientCtx) })
	}
	if cfg.DoNotWait {
		return c, nil
	}

	waitCtx, cancel := context.WithTimeoutCause(ctx, cfg.TMTimeout, errRequestTimeout)
	defer cancel()
	wanted := criteria{failIfAllRefuse: true, oneCoordinator: true}
	if _, err := c.pool.pick(waitCtx, wanted); err != nil {
		c.disconnect()
		// disconnect has closed the resolver from the configuration centre, but the
		// program may use the Config again.
		if centreCfg := cfg.centre; centreCfg != nil && centreCfg.nodes != nil {
			centreCfg.nodes.reopen()
		}
		return nil, &tm.Unavailable{Op: "open client", SafeToRetry: true, Cause: err}
	}
	return c, nil
}

// TM returns the transaction manager, which runs global transactions.
func (c *Client) TM() *tm.Manager { return c.tm }

// RM returns the coordinator for resource managers. Pass it to datasource.Open or tcc.Register.
func (c *Client) RM() rm.Coordinator { return branches{c} }

// closeGrace is how long Close waits for the client's own goroutines after its context has ended.
const closeGrace = time.Second

// Close shuts the client down gracefully. It refuses new transactions, and waits for the transactions that this client
// has begun (see tm.Manager.Shutdown). It then refuses all requests, waits for running phase-two requests, and
// disconnects.
//
// If ctx ends first, Close rolls back the open transactions, cancels phase two, and returns the context's error within
// two seconds. A resource that ignores its context may then still be running. Close may be called more than once.
func (c *Client) Close(ctx context.Context) error {
	// Every step runs even if an earlier step has failed. Only the first error is returned.
	shutdownErr := c.tm.Shutdown(ctx, ErrClosed)
	c.pool.close()
	drainErr := c.phaseTwo.drain(ctx)
	c.flushHazards(ctx)
	disconnectErr := c.disconnectWithin(ctx)

	switch {
	case shutdownErr != nil:
		return fmt.Errorf("close client: %w", shutdownErr)
	case drainErr != nil:
		return fmt.Errorf("close client: %w", fmt.Errorf("phase-two orders are still running: %w", drainErr))
	case disconnectErr != nil:
		return fmt.Errorf("close client: %w", disconnectErr)
	}
	return nil
}

// disconnectWithin calls disconnect, and waits for it until closeGrace after ctx has ended. The limit is needed because
// the client's goroutines call the application's resolver and dialer, which may hang.
func (c *Client) disconnectWithin(ctx context.Context) error {
	done := make(chan struct{})
	go func() {
		defer close(done)
		c.disconnect()
	}()
	select {
	case <-done:
		return nil
	case <-ctx.Done():
	}
	select {
	case <-done:
		return nil
	case <-time.After(closeGrace):
		return fmt.Errorf("a registry or a connection has not stopped: %w", contextError(ctx))
	}
}

// disconnect stops the client's goroutines, waits for them, and closes the resource manager.
func (c *Client) disconnect() {
	c.pool.close()
	c.mu.Lock()
	c.closing = true
	c.mu.Unlock()
	c.stop()
	c.running.Wait()
	c.resources.Close()
}

// spawn runs fn on a new goroutine, for which disconnect waits. If the client is already closing, spawn returns false
// without running fn.
func (c *Client) spawn(fn func()) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.closing {
		return false
	}
	c.running.Go(fn)
	return true
}
