package etcd

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"

	"github.com/qiao-tx/qiao/client/naming"
)

// keyPrefix is the prefix of all keys in Seata's registry.
const keyPrefix = "registry-seata-"

const (
	// pingInterval is how long a connection may be idle before gRPC sends a keep-alive ping. etcd allows at most one
	// ping in five seconds.
	pingInterval = 10 * time.Second

	// These are the initial and the maximum backoff with which gRPC reconnects.
	minBackoff = 100 * time.Millisecond
	maxBackoff = 5 * time.Second
	// maxNodes limits the number of entries that Resolve reads.
	maxNodes = 10_000
)

// ErrClosed is returned when a Registry is used after Close.
var ErrClosed = errors.New("the etcd registry is closed")

// Registry finds and registers the nodes of one coordinator cluster in etcd. It is safe for concurrent use.
type Registry struct {
	cfg    Config
	prefix string // prefix is the prefix of the cluster's keys.

	// closed and cancelLogin are atomic so that Close can interrupt a login, which holds mu while it waits for etcd.
	closed      atomic.Bool
	cancelLogin atomic.Pointer[context.CancelFunc]

	mu     sync.Mutex
	client *clientv3.Client
	// lastInvalid holds the invalid entries of the previous read, by key. They are not logged again.
	lastInvalid map[string]string
	// revision is the revision that etcd reported last.
	revision int64
	// dataLost is closed and replaced when the revision goes backwards, which means that etcd has lost its data.
	// Watches then restart.
	dataLost chan struct{}
}

var (
	_ naming.Watcher   = (*Registry)(nil)
	_ naming.Clustered = (*Registry)(nil)
	_ naming.Announcer = (*Registry)(nil)
)

// New returns a Registry. It connects when it is first used.
func New(cfg Config) (*Registry, error) {
	cfg, err := cfg.withDefaults()
	if err != nil {
		return nil, err
	}
	return &Registry{cfg: cfg, prefix: keyPrefix + cfg.Cluster + "-", dataLost: make(chan struct{})}, nil
}

// OfCluster implements naming.Clustered.
func (r *Registry) OfCluster(name string) (naming.Resolver, error) {
	cfg := r.cfg
	cfg.Cluster = name
	return New(cfg)
}

// Close disconnects from etcd; pending requests fail. Close the Client that uses the Registry first. It may be called
// more than once.
func (r *Registry) Close() error {
	r.closed.Store(true)
	if cancel := r.cancelLogin.Load(); cancel != nil {
		(*cancel)()
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.client == nil {
		return nil
	}
	client := r.client
	r.client = nil
	if err := client.Close(); err != nil && !errors.Is(err, context.Canceled) {
		return fmt.Errorf("close the connection to etcd: %w", err)
	}
	return nil
}

// getClient returns the etcd client, and creates it if necessary. If a password is configured, creating the client
// includes a login, which fails unless etcd is reachable.
func (r *Registry) getClient(ctx context.Context) (*clientv3.Client, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.client != nil {
		return r.client, nil
	}

	// The etcd client uses this context for its whole life. So the caller's ctx is linked to it only during the login.
	clientCtx, cancel := context.WithCancel(context.Background())
	r.cancelLogin.Store(&cancel)
	if r.closed.Load() {
		// This check follows the Store, so that a concurrent Close either cancels the login or is noticed here.
		return nil, ErrClosed
	}
	detach := context.AfterFunc(ctx, cancel)

	client, err := clientv3.New(clientv3.Config{
		Context:              clientCtx,
		Endpoints:            r.cfg.Endpoints,
		TLS:                  r.cfg.TLS,
		Username:             r.cfg.Username,
		Password:             r.cfg.Password,
		DialTimeout:          naming.RequestWait,
		DialKeepAliveTime:    pingInterval,
		DialKeepAliveTimeout: naming.RequestWait,
		MaxUnaryRetries:      3,
		DialOptions: []grpc.DialOption{
			grpc.WithChainUnaryInterceptor(failFast),
			grpc.WithConnectParams(grpc.ConnectParams{
				Backoff:           backoff.Config{BaseDelay: minBackoff, Multiplier: 1.6, Jitter: 0.2, MaxDelay: maxBackoff},
				MinConnectTimeout: naming.RequestWait,
			}),
		},
		Logger: zap.NewNop(), // Errors are returned instead of logged.
	})
	detached := detach()
	if err != nil {
		return nil, r.wrap("connect", err)
	}
	if !detached {
		_ = client.Close() // ctx ended just now, and has cancelled the client's context.
		return nil, r.wrap("connect", ctx.Err())
	}
	r.client = client
	return client, nil
}

// failFast is a gRPC interceptor that makes a request fail at once, with the cause, when there is no connection. By
// default the etcd client would wait for a connection until the request times out.
func failFast(ctx context.Context, method string, request, reply any, cc *grpc.ClientConn, invoke grpc.UnaryInvoker, options ...grpc.CallOption) error {
	return invoke(ctx, method, request, reply, cc, append(slices.Clip(options), grpc.WaitForReady(false))...)
}

// disconnect closes client if it is still the current one. The next call of getClient creates a new client.
func (r *Registry) disconnect(client *clientv3.Client) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.client == client {
		r.client = nil
		_ = client.Close() // The client is discarded, so an error does not matter.
	}
}

// wrap adds etcd's endpoints and the failed action to err.
func (r *Registry) wrap(action string, err error) error {
	return fmt.Errorf("etcd at %s: %s: %w", strings.Join(r.cfg.Endpoints, ","), action, err)
}

// Resolve returns the nodes of the cluster, sorted. Invalid entries are skipped, with a warning.
func (r *Registry) Resolve(ctx context.Context) ([]string, error) {
	client, err := r.getClient(ctx)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, naming.RequestWait)
	defer cancel()
	response, err := client.Get(ctx, r.prefix, clientv3.WithPrefix(), clientv3.WithLimit(maxNodes))
	if err != nil {
		return nil, r.wrap("read the coordinators of cluster "+r.cfg.Cluster, err)
	}
	r.checkRevision(response.Header.GetRevision())

	entries := make(map[string]string, len(response.Kvs))
	for _, kv := range response.Kvs {
		entries[string(kv.Key)] = string(kv.Value)
	}
	addresses, invalid := r.addresses(entries)
	r.warnInvalid(invalid)
	if len(addresses) > 0 {
		return addresses, nil
	}

	err = fmt.Errorf("no coordinator is listed under %s*: start one with registry.type etcd3 and registry.etcd3.cluster %s", r.prefix, r.cfg.Cluster)
	for _, key := range slices.Sorted(maps.Keys(invalid)) {
		err = fmt.Errorf("%w; %s is %.100q: want host:port, and the same at the end of the key", err, key, invalid[key])
	}
	return nil, r.wrap("resolve", err)
}

// addresses extracts the cluster's sorted addresses from entries, which maps keys to values. It returns the invalid
// entries separately.
//
// A valid key is the prefix followed by the value. A key with extra text between the two belongs to another cluster,
// and is ignored. For example, the prefix of cluster "default" also matches the keys of cluster "default-eu".
func (r *Registry) addresses(entries map[string]string) (addresses []string, invalid map[string]string) {
	invalid = make(map[string]string)
	for key, value := range entries {
		address, err := naming.FromSeata(value)
		if err != nil {
			invalid[key] = value
			continue
		}
		addressInKey, _ := naming.FromSeata(strings.TrimPrefix(key, r.prefix))
		switch {
		case addressInKey == address:
			if !slices.Contains(addresses, address) {
				addresses = append(addresses, address)
			}
		case strings.HasSuffix(key, "-"+strings.TrimSpace(value)):
			// This is a valid entry of another cluster.
		default:
			invalid[key] = value
		}
	}
	slices.Sort(addresses)
	return addresses, invalid
}

// warnInvalid logs the invalid entries that are new since the last read.
func (r *Registry) warnInvalid(invalid map[string]string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for key, value := range invalid {
		if old, known := r.lastInvalid[key]; !known || old != value {
			r.cfg.Logger.Warn("ignoring an etcd entry that is not the host:port of a coordinator, with the same at the end of its key", "key", key, "value", fmt.Sprintf("%.100q", value))
		}
	}
	r.lastInvalid = invalid
}

// Watch implements naming.Watcher.
func (r *Registry) Watch(ctx context.Context, changed func()) {
	r.follow(ctx, changed, r.prefix, clientv3.WithPrefix())
}

// follow watches key until ctx ends, or all keys with that prefix if options say so. It calls changed at the start,
// after each change, and after each outage.
func (r *Registry) follow(ctx context.Context, changed func(), key string, options ...clientv3.OpOption) {
	for attempt := 0; ctx.Err() == nil; attempt++ {
		if r.watch(ctx, changed, key, options...) {
			attempt = 0
		}
		naming.Pause(ctx, attempt)
	}
}

// watch runs one etcd watch for follow, until the watch fails, etcd loses its data or ctx ends. It reports whether the
// watch was established, in which case follow resets its backoff.
func (r *Registry) watch(ctx context.Context, changed func(), key string, options ...clientv3.OpOption) (established bool) {
	client, err := r.getClient(ctx)
	if err != nil {
		return false // The caller sees the error when it calls Resolve.
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	dataLost := r.nextDataLoss()
	// An etcd member without a leader would deliver no events, so make the watch fail in that case.
	events := client.Watch(clientv3.WithRequireLeader(ctx), key, append(options, clientv3.WithCreatedNotify())...)
	for {
		select {
		case event, ok := <-events:
			if !ok || event.Err() != nil {
				return established
			}
			established = true
			changed() // The watch's creation also counts as a change, to cover changes made before it.
		case <-dataLost:
			return established
		}
	}
}

// checkRevision records the revision of a response, and restarts all watches if the revision has gone backwards. That
// happens when etcd loses its data and counts from 1 again. The etcd client would resume a broken watch at its old
// revision, and would then get no events for a long time.
func (r *Registry) checkRevision(revision int64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if revision < r.revision {
		close(r.dataLost)
		r.dataLost = make(chan struct{})
	}
	r.revision = revision
}

// nextDataLoss returns a channel that is closed the next time the revision goes backwards.
func (r *Registry) nextDataLoss() <-chan struct{} {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.dataLost
}
