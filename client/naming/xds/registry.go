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

// remedies are what to do about TLS, or the lack of it.
var remedies = certs.Other{
	Name: "the control plane", Encrypt: "give it the type tls in channel_creds of the bootstrap file",
	Authorities: "ca_certificate_file of its channel_creds", Own: "certificate_file and private_key_file of its channel_creds",
}

// ErrClosed reports a Registry that is closed.
var ErrClosed = errors.New("the registry behind xDS is closed")

// Config says which endpoints are the coordinators. Only Cluster is required.
type Config struct {
	// Cluster is the name under which the control plane has the coordinators' endpoints. In Istio the port 8091 of the
	// Service qiao in the namespace seata is outbound|8091||qiao.seata.svc.cluster.local.
	Cluster string
	// Bootstrap is the path of the file that says where the control plane is and who asks, in gRPC's form. Default: the
	// file that the environment variable GRPC_XDS_BOOTSTRAP names, or the text in GRPC_XDS_BOOTSTRAP_CONFIG.
	Bootstrap string
	// Logger gets warnings of invalid endpoints. Nil means slog.Default.
	Logger *slog.Logger
}

// Registry knows the coordinators of one cluster. It is safe for concurrent use.
type Registry struct {
	cluster string
	node    *core.Node
	servers []controlPlane
	entries naming.Entries
	alive   keepalive.ClientParameters

	// begin starts to follow the control plane, once; end has it stop.
	begin   func()
	end     context.CancelFunc
	running sync.WaitGroup

	mu    sync.Mutex
	known snapshot
}

// snapshot is the control plane's latest response.
type snapshot struct {
	// settled: there is an answer, or a reason why there is none. Otherwise one of them comes soon.
	settled   bool
	addresses []string
	err       error
	// answers counts the different ones; changed is closed when another snapshot replaces this one.
	answers int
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
	ctx, end := context.WithCancel(context.Background())
	r := &Registry{
		cluster: cfg.Cluster, node: node, servers: servers, end: end,
		entries: naming.Entries{Logger: cfg.Logger, Of: "xDS, cluster " + cfg.Cluster},
		// As in gRPC's own client for xDS: a server may end a connection over which it is asked more often.
		alive: keepalive.ClientParameters{Time: 5 * time.Minute, Timeout: 20 * time.Second},
		known: snapshot{changed: make(chan struct{})},
	}
	r.begin = sync.OnceFunc(func() { r.running.Go(func() { r.follow(ctx) }) })
	return r, nil
}

// Close disconnects from the control plane. Close the Client that uses the Registry first. It may be called more than
// once.
func (r *Registry) Close() error {
	r.end()
	r.begin() // it ends at once, and nobody starts it later
	r.running.Wait()
	return nil
}

// follow has one stream after the other until ctx ends.
func (r *Registry) follow(ctx context.Context) {
	for attempt := 0; ; attempt++ {
		server := r.servers[attempt%len(r.servers)]
		answered, err := r.stream(ctx, server)
		if ctx.Err() != nil {
			r.update(snapshot{settled: true, err: ErrClosed})
			return
		}
		if answered {
			// Control planes end streams now and then. Who asks meanwhile waits for the next one.
			attempt = -1
			r.update(snapshot{})
		} else {
			r.update(snapshot{settled: true, err: fmt.Errorf("control plane %s: %w", server.URI, remedies.Explain(err))})
		}
		naming.Pause(ctx, max(attempt, 0))
	}
}

// update replaces the snapshot.
func (r *Registry) update(k snapshot) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.replace(k)
}

func (r *Registry) replace(k snapshot) {
	k.answers, k.changed = r.known.answers, make(chan struct{})
	if k.settled && k.err == nil {
		k.answers++
	}
	close(r.known.changed)
	r.known = k
}

// silent is called when the control plane has not answered for a while.
func (r *Registry) silent() {
	r.mu.Lock()
	defer r.mu.Unlock()
	if !r.known.settled || r.known.err != nil {
		r.replace(snapshot{settled: true})
	}
}

func (r *Registry) current() snapshot {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.known
}

// Resolve returns the endpoints that the control plane considers healthy, sorted.
func (r *Registry) Resolve(ctx context.Context) ([]string, error) {
	r.begin()
	k := r.current()
	for ; !k.settled; k = r.current() {
		select {
		case <-k.changed:
		case <-ctx.Done():
			return nil, fmt.Errorf("registry behind xDS: no answer from %s yet: %w", r.servers[0].URI, ctx.Err())
		}
	}
	if k.err != nil {
		return nil, fmt.Errorf("registry behind xDS: %w", k.err)
	}
	if len(k.addresses) == 0 {
		return nil, fmt.Errorf("registry behind xDS: no coordinator is listed under the cluster %s: "+
			"the control plane knows no cluster of this name, or none of its endpoints is ready", r.cluster)
	}
	return slices.Clone(k.addresses), nil
}

// Watch implements naming.Watcher.
func (r *Registry) Watch(ctx context.Context, changed func()) {
	r.begin()
	for answers := 0; ; {
		k := r.current()
		if k.answers != answers {
			answers = k.answers
			changed()
		}
		select {
		case <-k.changed:
		case <-ctx.Done():
			return
		}
	}
}
