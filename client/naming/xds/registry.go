package xds

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"time"

	core "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	"google.golang.org/grpc/keepalive"

	"github.com/qiao-tx/qiao/client/naming"
	"github.com/qiao-tx/qiao/internal/certs"
)

// tlsAdvice holds the advice that is added to errors when TLS is missing or misconfigured.
var tlsAdvice = certs.Other{
	Name: "the control plane", Encrypt: "give it the type tls in channel_creds of the bootstrap file",
	Authorities: "ca_certificate_file of its channel_creds", Own: "certificate_file and private_key_file of its channel_creds",
}

// ErrClosed is returned when a Registry is used after Close.
var ErrClosed = errors.New("the registry behind xDS is closed")

// Config locates the control plane and selects the coordinator nodes. Only Cluster is required.
type Config struct {
	// Cluster is the name of the xDS cluster whose endpoints are the coordinators. For example, Istio names port 8091
	// of the Service qiao in the namespace seata "outbound|8091||qiao.seata.svc.cluster.local".
	Cluster string
	// Bootstrap is the path of a gRPC xDS bootstrap file, which gives the control plane's address and this client's
	// identity. By default, the path comes from the environment variable GRPC_XDS_BOOTSTRAP. If that is not set either,
	// the file's content comes from GRPC_XDS_BOOTSTRAP_CONFIG.
	Bootstrap string
	// Logger receives warnings about invalid endpoints. Nil means slog.Default.
	Logger *slog.Logger
}

// Registry finds the nodes of one coordinator cluster through an xDS control plane. A background goroutine receives
// updates, and Resolve returns the latest one. It is safe for concurrent use.
type Registry struct {
	cluster         string
	node            *core.Node
	servers         []controlPlane
	entries         naming.Entries
	keepaliveParams keepalive.ClientParameters

	// start starts the background goroutine on its first call. stop stops the goroutine.
	start   func()
	stop    context.CancelFunc
	running sync.WaitGroup

	mu     sync.Mutex
	latest snapshot
}

// snapshot is the latest known state of the cluster: the control plane's last response, or an error.
type snapshot struct {
	// settled is true if addresses or err holds a result. It is false while a new stream waits for its first response;
	// Resolve then waits too.
	settled   bool
	addresses []string
	err       error
	// version counts the successful results so far. Watch reports a change when it increases.
	version int
	// changed is closed when another snapshot replaces this one.
	changed chan struct{}
}

var _ naming.Watcher = (*Registry)(nil)

// New returns a Registry. It connects when it is first used.
func New(cfg Config) (*Registry, error) {
	if cfg.Cluster == "" {
		return nil, errors.New("xds: Config.Cluster is empty: name the cluster of the coordinators, in Istio outbound|8091||HOST")
	}
	if cfg.Logger == nil {
		cfg.Logger = slog.Default()
	}
	node, servers, err := readBootstrap(cfg.Bootstrap)
	if err != nil {
		return nil, err
	}
	ctx, stop := context.WithCancel(context.Background())
	r := &Registry{
		cluster: cfg.Cluster, node: node, servers: servers, stop: stop,
		entries: naming.Entries{Logger: cfg.Logger, Of: "xDS, cluster " + cfg.Cluster},
		// The same values as in gRPC's own xDS client. A server may close a connection that pings more often.
		keepaliveParams: keepalive.ClientParameters{Time: 5 * time.Minute, Timeout: 20 * time.Second},
		latest:          snapshot{changed: make(chan struct{})},
	}
	r.start = sync.OnceFunc(func() { r.running.Go(func() { r.follow(ctx) }) })
	return r, nil
}

// Close disconnects from the control plane. Close the Client that uses the Registry first. It may be called more than
// once.
func (r *Registry) Close() error {
	r.stop()
	r.start() // If the goroutine has not started yet, it starts now and exits at once. This prevents a later start.
	r.running.Wait()
	return nil
}

// follow keeps a stream to a control plane open until ctx ends. If a stream fails without any response, follow backs
// off and tries the next control plane.
func (r *Registry) follow(ctx context.Context) {
	for attempt := 0; ; attempt++ {
		server := r.servers[attempt%len(r.servers)]
		answered, err := r.stream(ctx, server)
		if ctx.Err() != nil {
			r.update(snapshot{settled: true, err: ErrClosed})
			return
		}
		if answered {
			// Control planes close streams from time to time, so this is not an error. Resolve waits for the next
			// stream's response.
			attempt = -1 // The loop's increment makes this 0, which resets the backoff and selects the first control plane.
			r.update(snapshot{})
		} else {
			r.update(snapshot{settled: true, err: fmt.Errorf("control plane %s: %w", server.URI, tlsAdvice.Explain(err))})
		}
		naming.Pause(ctx, max(attempt, 0))
	}
}

// update replaces the snapshot.
func (r *Registry) update(next snapshot) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.replaceLocked(next)
}

// replaceLocked installs next as the current snapshot, and wakes the goroutines that wait for a change. r.mu must be
// held.
func (r *Registry) replaceLocked(next snapshot) {
	next.version = r.latest.version
	next.changed = make(chan struct{})
	if next.settled && next.err == nil {
		next.version++
	}
	close(r.latest.changed)
	r.latest = next
}

// onResponseTimeout is called when a stream has had no response for firstResponseTimeout. It treats the cluster as having no endpoints,
// unless there is already a successful result.
func (r *Registry) onResponseTimeout() {
	r.mu.Lock()
	defer r.mu.Unlock()
	hasSuccessfulResult := r.latest.settled && r.latest.err == nil
	if !hasSuccessfulResult {
		r.replaceLocked(snapshot{settled: true})
	}
}

func (r *Registry) current() snapshot {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.latest
}

// Resolve returns the endpoints that the control plane considers healthy, sorted.
func (r *Registry) Resolve(ctx context.Context) ([]string, error) {
	r.start()
	state := r.current()
	for !state.settled {
		select {
		case <-state.changed:
		case <-ctx.Done():
			return nil, fmt.Errorf("registry behind xDS: no answer from %s yet: %w", r.servers[0].URI, ctx.Err())
		}
		state = r.current()
	}
	if state.err != nil {
		return nil, fmt.Errorf("registry behind xDS: %w", state.err)
	}
	if len(state.addresses) == 0 {
		return nil, fmt.Errorf("registry behind xDS: no coordinator is listed under the cluster %s: "+
			"the control plane knows no cluster of this name, or none of its endpoints is ready", r.cluster)
	}
	return slices.Clone(state.addresses), nil
}

// Watch implements naming.Watcher.
func (r *Registry) Watch(ctx context.Context, changed func()) {
	r.start()
	seenVersion := 0
	for {
		state := r.current()
		if state.version != seenVersion {
			seenVersion = state.version
			changed()
		}
		select {
		case <-state.changed:
		case <-ctx.Done():
			return
		}
	}
}
