package zookeeper

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"

	"github.com/go-zookeeper/zk"

	"github.com/qiao-tx/qiao/client/naming"
)

// registryRoot is the znode under which Java Seata registers its clusters.
const registryRoot = "/registry/zk"

// ErrClosed is returned when a Registry is used after Close.
var ErrClosed = errors.New("the ZooKeeper registry is closed")

// Registry finds and registers the nodes of one coordinator cluster in ZooKeeper. It is safe for concurrent use.
type Registry struct {
	cfg       Config
	addresses []string
	chroot    string // chroot is prepended to every path.
	path      string // path is the cluster's znode, including chroot.

	mu                sync.Mutex
	conn              *zk.Conn
	authenticatedConn *zk.Conn // authenticatedConn is the connection that has already been authenticated.
	closed            bool

	entries naming.Entries
	dialer  dialer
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
	addresses, chroot := cfg.addressesAndChroot()
	path := chroot + registryRoot + "/" + cfg.Cluster
	return &Registry{
		cfg: cfg, addresses: addresses, chroot: chroot, path: path,
		entries: naming.Entries{Logger: cfg.Logger, Of: "ZooKeeper " + path}, dialer: dialer{tls: cfg.TLS},
	}, nil
}

// OfCluster implements naming.Clustered.
func (r *Registry) OfCluster(name string) (naming.Resolver, error) {
	cfg := r.cfg
	cfg.Cluster = name
	return New(cfg)
}

// Close disconnects from ZooKeeper; pending requests fail. Close the Client that uses the Registry first. It may be
// called more than once.
func (r *Registry) Close() error {
	r.mu.Lock()
	conn := r.conn
	r.conn = nil
	r.closed = true
	r.mu.Unlock()
	if conn != nil {
		conn.Close()
	}
	return nil
}

// discardLogger silences the library: errors are returned instead.
type discardLogger struct{}

func (discardLogger) Printf(string, ...any) {}

// currentConn returns the current connection, and starts a new one if there is none. A connection is discarded as soon
// as it loses its session (see dialer.withoutReconnect).
func (r *Registry) currentConn() (*zk.Conn, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.closed {
		return nil, ErrClosed
	}
	if r.conn != nil {
		return r.conn, nil
	}
	hosts := new(hostProvider)
	conn, events, err := zk.Connect(r.addresses, r.cfg.SessionTimeout, zk.WithLogger(discardLogger{}), zk.WithLogInfo(false),
		zk.WithHostProvider(hosts), zk.WithDialer(r.dialer.withoutReconnect(hosts)))
	if err != nil {
		return nil, r.wrap("connect", err)
	}
	r.conn = conn
	go func() {
		for range events { // The channel is closed when conn is closed.
			if hosts.hadSession() && conn.State() != zk.StateHasSession {
				r.disconnect(conn)
			}
		}
	}()
	return conn, nil
}

// call runs requests on an authenticated connection, with a timeout of naming.RequestWait. operation describes the
// requests in errors.
//
// The library's requests have no timeout. So when the timeout expires or ctx ends, call closes the connection, which
// also fails all other requests that are waiting on it. The next call opens a new connection.
func (r *Registry) call(ctx context.Context, operation string, requests func(c *zk.Conn) error) error {
	conn, err := r.currentConn()
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, naming.RequestWait)
	defer cancel()
	done := make(chan error, 1)
	go func() {
		if err := r.authenticate(conn); err != nil {
			done <- err
			return
		}
		done <- requests(conn)
	}()
	select {
	case err = <-done:
		if errors.Is(err, zk.ErrNoServer) {
			// Start over with a new connection. A server that has lost its data refuses clients that have seen later
			// changes than it has.
			r.disconnect(conn)
			err = r.dialer.explain(err)
		}
	case <-ctx.Done():
		r.disconnect(conn)
		<-done
		err = r.dialer.explain(fmt.Errorf("no answer: %w", ctx.Err()))
	}
	if err != nil {
		return r.wrap(operation, err)
	}
	return nil
}

// authenticate sends the password, if there is one, once on each connection.
func (r *Registry) authenticate(conn *zk.Conn) error {
	r.mu.Lock()
	alreadyDone := r.cfg.Username == "" || r.authenticatedConn == conn
	r.mu.Unlock()
	if alreadyDone {
		return nil
	}
	if err := conn.AddAuth("digest", []byte(r.cfg.Username+":"+r.cfg.Password)); err != nil {
		return err
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.authenticatedConn = conn
	return nil
}

// disconnect closes conn, so that the next call of currentConn opens a new connection.
func (r *Registry) disconnect(conn *zk.Conn) {
	r.mu.Lock()
	if r.conn == conn {
		r.conn = nil
	}
	r.mu.Unlock()
	conn.Close()
}

func (r *Registry) wrap(operation string, err error) error {
	return fmt.Errorf("ZooKeeper at %s: %s: %w", strings.Join(r.cfg.Servers, ","), operation, err)
}

// Resolve returns the nodes of the cluster, sorted. Invalid entries are skipped, with a warning.
func (r *Registry) Resolve(ctx context.Context) ([]string, error) {
	var entries []string
	err := r.call(ctx, "read the coordinators of cluster "+r.cfg.Cluster, func(c *zk.Conn) (err error) {
		entries, _, err = c.Children(r.path)
		if errors.Is(err, zk.ErrNoNode) {
			err = nil
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	addresses := r.entries.Addresses(entries)
	if len(addresses) == 0 {
		return nil, r.wrap("resolve", fmt.Errorf(
			"no coordinator is listed under %s: start one with registry.type zk and registry.zk.cluster %s", r.path, r.cfg.Cluster))
	}
	return addresses, nil
}

// Watch implements naming.Watcher.
func (r *Registry) Watch(ctx context.Context, changed func()) {
	for attempt := 0; ctx.Err() == nil; attempt++ {
		events, err := r.watchCluster(ctx)
		if err != nil {
			naming.Pause(ctx, attempt)
			continue
		}
		attempt = 0
		changed() // Also called at the start and after an error, to cover changes that were made while no watch was set.
		select {
		case <-events:
		case <-ctx.Done():
		}
	}
}

// watchCluster sets a watch on the cluster's children, or on the creation of its znode if that does not exist. The
// returned channel receives an event at the next change, or when the connection is closed.
func (r *Registry) watchCluster(ctx context.Context) (events <-chan zk.Event, err error) {
	err = r.call(ctx, "watch "+r.path, func(c *zk.Conn) (err error) {
		_, events, err = watchChildren(c, r.path)
		return err
	})
	return events, err
}

// watchChildren returns the children of a znode, and sets a watch on them. If the znode does not exist, it
// returns no children, and watches for the znode's creation instead.
func watchChildren(c *zk.Conn, node string) ([]string, <-chan zk.Event, error) {
	for {
		children, _, events, err := c.ChildrenW(node)
		if !errors.Is(err, zk.ErrNoNode) {
			return children, events, err
		}
		exists, _, created, err := c.ExistsW(node)
		if err != nil {
			return nil, nil, err
		}
		if !exists {
			return nil, created, nil
		}
		// The znode has just been created, so try again to watch its children.
	}
}
