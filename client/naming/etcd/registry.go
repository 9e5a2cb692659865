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

// keyPrefix is what all keys of Seata begin with.
const keyPrefix = "registry-seata-"

const (
	// pingAfter is how long a connection may be silent before etcd is asked whether
	// it is still there; etcd allows it every 5 s.
	pingAfter = 10 * time.Second

	firstDelay = 100 * time.Millisecond
	lastDelay  = 5 * time.Second
	// maxNodes caps the entries that are read.
	maxNodes = 10_000
)

// ErrClosed reports a Registry that is closed.
var ErrClosed = errors.New("the etcd registry is closed")

// Registry is the registry of one cluster of coordinators. It is safe for concurrent use.
type Registry struct {
	cfg    Config
	prefix string // of the cluster's keys

	// Close uses these without mu, which a login holds.
	closed      atomic.Bool
	cancelLogin atomic.Pointer[context.CancelFunc]

	mu     sync.Mutex
	client *clientv3.Client
	// invalid are the invalid entries of the last read, by key.
	invalid map[string]string
	// revision is the newest that etcd has reported. reset is closed and replaced when it reports an older one,
	// because it has lost its data.
	revision int64
	reset    chan struct{}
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
	return &Registry{cfg: cfg, prefix: keyPrefix + cfg.Cluster + "-", reset: make(chan struct{})}, nil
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

// connected returns the connection to etcd. With a password, making it needs an
// etcd that answers.
func (r *Registry) connected(ctx context.Context) (*clientv3.Client, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.client != nil {
		return r.client, nil
	}
	// The client keeps its context, so the caller may cancel it only during the login.
	login, cancel := context.WithCancel(context.Background())
	r.cancelLogin.Store(&cancel)
	if r.closed.Load() { // after the Store, so that Close cannot miss this login
		return nil, ErrClosed
	}
	detach := context.AfterFunc(ctx, cancel)
	client, err := clientv3.New(clientv3.Config{
		Context:   login,
		Endpoints: r.cfg.Endpoints, TLS: r.cfg.TLS,
		Username: r.cfg.Username, Password: r.cfg.Password,
		DialTimeout: naming.RequestWait, DialKeepAliveTime: pingAfter, DialKeepAliveTimeout: naming.RequestWait,
		MaxUnaryRetries: 3,
		DialOptions: []grpc.DialOption{
			grpc.WithChainUnaryInterceptor(failFast),
			grpc.WithConnectParams(grpc.ConnectParams{
				Backoff:           backoff.Config{BaseDelay: firstDelay, Multiplier: 1.6, Jitter: 0.2, MaxDelay: lastDelay},
				MinConnectTimeout: naming.RequestWait,
			}),
		},
		Logger: zap.NewNop(), // what goes wrong is returned
	})
	if !detach() && err == nil {
		_ = client.Close() // its context has ended
		err = ctx.Err()
	}
	if err != nil {
		return nil, r.wrap("connect", err)
	}
	r.client = client
	return client, nil
}

// failFast makes a request fail with the reason why there is no connection. The
// etcd client would have it wait for one until its time has run out.
func failFast(ctx context.Context, method string, question, answer any, cc *grpc.ClientConn, invoke grpc.UnaryInvoker, options ...grpc.CallOption) error {
	return invoke(ctx, method, question, answer, cc, append(slices.Clip(options), grpc.WaitForReady(false))...)
}

// disconnect gives a connection up; the next use makes another.
func (r *Registry) disconnect(client *clientv3.Client) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.client == client {
		r.client = nil
		_ = client.Close() // it is of no more use
	}
}

func (r *Registry) wrap(what string, err error) error {
	return fmt.Errorf("etcd at %s: %s: %w", strings.Join(r.cfg.Endpoints, ","), what, err)
}

// Resolve returns the nodes of the cluster, sorted. Invalid entries are skipped, with a warning.
func (r *Registry) Resolve(ctx context.Context) ([]string, error) {
	client, err := r.connected(ctx)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, naming.RequestWait)
	defer cancel()
	answer, err := client.Get(ctx, r.prefix, clientv3.WithPrefix(), clientv3.WithLimit(maxNodes))
	if err != nil {
		return nil, r.wrap("read the coordinators of cluster "+r.cfg.Cluster, err)
	}
	r.checkRevision(answer.Header.GetRevision())
	entries := make(map[string]string, len(answer.Kvs))
	for _, kv := range answer.Kvs {
		entries[string(kv.Key)] = string(kv.Value)
	}
	addresses, odd := r.addresses(entries)
	r.warnInvalid(odd)
	if len(addresses) > 0 {
		return addresses, nil
	}
	err = fmt.Errorf("no coordinator is listed under %s*: start one with registry.type etcd3 and registry.etcd3.cluster %s", r.prefix, r.cfg.Cluster)
	for _, key := range slices.Sorted(maps.Keys(odd)) {
		err = fmt.Errorf("%w; %s is %.100q: want host:port, and the same at the end of the key", err, key, odd[key])
	}
	return nil, r.wrap("resolve", err)
}

// addresses returns those in entries, sorted, and the invalid entries. A key that has more between the prefix and the
// value is of another cluster, whose name begins with this one's and a hyphen.
func (r *Registry) addresses(entries map[string]string) (addresses []string, odd map[string]string) {
	odd = make(map[string]string)
	for key, value := range entries {
		address, err := naming.FromSeata(value)
		named, _ := naming.FromSeata(strings.TrimPrefix(key, r.prefix))
		switch {
		case err != nil || named != address && !strings.HasSuffix(key, "-"+strings.TrimSpace(value)):
			odd[key] = value
		case named == address && !slices.Contains(addresses, address):
			addresses = append(addresses, address)
		}
	}
	slices.Sort(addresses)
	return addresses, odd
}

// warnInvalid logs the invalid entries that are new since the last read.
func (r *Registry) warnInvalid(odd map[string]string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for key, value := range odd {
		if old, known := r.invalid[key]; !known || old != value {
			r.cfg.Logger.Warn("ignoring an etcd entry that is not the host:port of a coordinator, with the same at the end of its key", "key", key, "value", fmt.Sprintf("%.100q", value))
		}
	}
	r.invalid = odd
}

// Watch implements naming.Watcher.
func (r *Registry) Watch(ctx context.Context, changed func()) {
	r.follow(ctx, changed, r.prefix, clientv3.WithPrefix())
}

// follow calls changed for each change of a key, or of those that begin with it, and after an outage.
func (r *Registry) follow(ctx context.Context, changed func(), key string, options ...clientv3.OpOption) {
	for attempt := 0; ctx.Err() == nil; attempt++ {
		if r.watch(ctx, changed, key, options...) {
			attempt = 0
		}
		naming.Pause(ctx, attempt)
	}
}

// watch does so until something goes wrong. It reports whether it had begun.
func (r *Registry) watch(ctx context.Context, changed func(), key string, options ...clientv3.OpOption) (begun bool) {
	client, err := r.connected(ctx)
	if err != nil {
		return false // Resolve says why
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	forgot := r.nextReset()
	// Without a leader the watch would get no events, so that is an error.
	events := client.Watch(clientv3.WithRequireLeader(ctx), key, append(options, clientv3.WithCreatedNotify())...)
	for {
		select {
		case event, ok := <-events:
			if !ok || event.Err() != nil {
				return begun
			}
			begun = true
			changed() // also at the start, for what happened before
		case <-forgot:
			return begun
		}
	}
}

// checkRevision detects a revision that went back. The etcd client resumes a broken watch at its last revision; an
// etcd that counts from 1 again would send no events for a long time.
func (r *Registry) checkRevision(revision int64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if revision < r.revision {
		close(r.reset)
		r.reset = make(chan struct{})
	}
	r.revision = revision
}

func (r *Registry) nextReset() <-chan struct{} {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.reset
}
