package nacos

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/qiao-tx/qiao/client/naming"
)

// ErrClosed is returned when a Registry is used after Close.
var ErrClosed = errors.New("the registry in Nacos is closed")

// Registry finds and registers the nodes of one coordinator cluster in Nacos. It is safe for concurrent use.
type Registry struct {
	cfg     Config
	servers []server
	login   *login
	entries naming.Entries
	// configGroup is the Nacos group of the configuration centre's documents. It differs from cfg.Group when no group
	// is configured, because the two have different defaults.
	configGroup string
	// moreGroups has one Registry for each additional group, if Config.Group is a list.
	moreGroups []*Registry

	closed    chan struct{}
	closeOnce sync.Once // closeOnce guards the closing of closed.
	// sharedLock is a semaphore that guards shared, the connection that Resolve, Watch and the configuration centre
	// use.
	sharedLock chan struct{}
	shared     *connection
}

var (
	_ naming.Watcher   = (*Registry)(nil)
	_ naming.Clustered = (*Registry)(nil)
	_ naming.Announcer = (*Registry)(nil)
)

// New returns a Registry. It connects when it is first used.
func New(cfg Config) (*Registry, error) {
	groups := naming.List(cfg.Group)
	if len(groups) < 2 {
		return newInGroup(cfg)
	}
	var registries []*Registry
	for i, group := range groups {
		if slices.Contains(groups[:i], group) {
			continue
		}
		cfg.Group = group
		r, err := newInGroup(cfg)
		if err != nil {
			return nil, err
		}
		registries = append(registries, r)
	}
	registries[0].moreGroups = registries[1:]
	return registries[0], nil
}

// newInGroup returns a Registry for a Config with a single Nacos group.
func newInGroup(cfg Config) (*Registry, error) {
	configGroup := cmp.Or(cfg.Group, "SEATA_GROUP")
	cfg, servers, err := cfg.withDefaults()
	if err != nil {
		return nil, err
	}
	r := &Registry{
		cfg:         cfg,
		servers:     servers,
		login:       newLogin(cfg),
		configGroup: configGroup,
		sharedLock:  make(chan struct{}, 1),
		closed:      make(chan struct{}),
	}
	r.entries = naming.Entries{Logger: cfg.Logger, Of: "Nacos " + r.place()}
	return r, nil
}

// OfCluster implements naming.Clustered.
func (r *Registry) OfCluster(name string) (naming.Resolver, error) {
	cfg := r.cfg
	cfg.Cluster = name
	return New(cfg)
}

// Close disconnects from Nacos; pending requests fail. Close the Client that uses the Registry first. It may be
// called more than once.
func (r *Registry) Close() error {
	r.closeOnce.Do(func() { close(r.closed) })
	for _, group := range r.moreGroups {
		_ = group.Close() // never fails
	}
	r.sharedLock <- struct{}{}
	defer func() { <-r.sharedLock }()
	if r.shared != nil {
		r.shared.close()
	}
	r.login.client.CloseIdleConnections()
	return nil
}

func (r *Registry) isClosed() bool {
	select {
	case <-r.closed:
		return true
	default:
		return false
	}
}

// place returns "namespace/group/application/cluster", which identifies the cluster in logs and errors.
func (r *Registry) place() string {
	return strings.Join([]string{r.cfg.Namespace, r.cfg.Group, r.cfg.Application, r.cfg.Cluster}, "/")
}

// wrap adds the servers' addresses and the failed action to err.
func (r *Registry) wrap(action string, err error) error {
	return fmt.Errorf("registry in Nacos at %s: %s: %w", strings.Join(r.cfg.Servers, ","), action, err)
}

// service holds the fields that identify the coordinators' service. Every request about that service embeds it.
type service struct {
	Module    string `json:"module"`
	Namespace string `json:"namespace"`
	Group     string `json:"groupName"`
	Name      string `json:"serviceName"`
}

func (r *Registry) service() service {
	return service{"naming", r.cfg.Namespace, r.cfg.Group, r.cfg.Application}
}

// instance is a service instance in Nacos. It represents one coordinator node.
type instance struct {
	IP        string            `json:"ip"`
	Port      int               `json:"port"`
	Weight    float64           `json:"weight"`
	Healthy   bool              `json:"healthy"`
	Enabled   bool              `json:"enabled"`
	Ephemeral bool              `json:"ephemeral"`
	Cluster   string            `json:"clusterName"`
	Metadata  map[string]string `json:"metadata"`
}

func (i instance) String() string { return i.IP + ":" + strconv.Itoa(i.Port) }

// untilClosed returns a copy of ctx that is also cancelled when the Registry is closed.
func (r *Registry) untilClosed(ctx context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancel(ctx)
	go func() { // The goroutine exits when ctx ends.
		defer cancel()
		select {
		case <-r.closed:
		case <-ctx.Done():
		}
	}()
	return ctx, cancel
}

// connect opens a new connection. It tries the members in random order until one responds.
func (r *Registry) connect(ctx context.Context) (*connection, error) {
	if r.isClosed() {
		return nil, ErrClosed
	}
	ctx, cancel := r.untilClosed(ctx)
	defer cancel()
	var failures error
	for _, n := range rand.Perm(len(r.servers)) {
		lifetime, end := r.untilClosed(context.Background())
		c, err := dial(ctx, lifetime, end, r.servers[n], r.login)
		if err == nil {
			return c, nil
		}
		failures = errors.Join(failures, fmt.Errorf("%s: %w", r.servers[n].rpcAddress, err))
		if ctx.Err() != nil {
			break
		}
	}
	return nil, failures
}

// sharedConnection returns the shared connection, and reconnects if it has ended.
func (r *Registry) sharedConnection(ctx context.Context) (*connection, error) {
	select {
	case r.sharedLock <- struct{}{}:
		defer func() { <-r.sharedLock }()
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	if r.shared != nil && r.shared.alive() && !r.isClosed() {
		return r.shared, nil
	}
	if r.shared != nil {
		r.shared.close()
		r.shared = nil
	}
	c, err := r.connect(ctx)
	r.shared = c
	return c, err
}

// nodes returns all instances that Nacos lists for the cluster, including unhealthy ones.
func (r *Registry) nodes(ctx context.Context, c *connection) ([]instance, error) {
	resp, err := c.call(ctx, "ServiceQueryRequest", struct {
		service
		Cluster     string `json:"cluster"`
		HealthyOnly bool   `json:"healthyOnly"`
	}{service: r.service(), Cluster: r.cfg.Cluster})
	return resp.ServiceInfo.Hosts, err
}

// Resolve returns the nodes of the cluster, sorted. Invalid entries are skipped, with a warning.
func (r *Registry) Resolve(ctx context.Context) ([]string, error) {
	c, err := r.sharedConnection(ctx)
	if err != nil {
		return nil, r.wrap("connect", err)
	}
	nodes, err := r.nodes(ctx, c)
	if err != nil {
		return nil, r.wrap("read the coordinators in "+r.place(), err)
	}
	var entries []string
	for _, node := range nodes {
		if node.Healthy && node.Enabled {
			entries = append(entries, node.String())
		}
	}
	addresses := r.entries.Addresses(entries)
	if len(addresses) == 0 {
		return nil, r.wrap("resolve", fmt.Errorf(
			"no coordinator is listed under %s (namespace, group, application, cluster): start one with registry.type nacos and these settings", r.place()))
	}
	return addresses, nil
}

// Watch implements naming.Watcher.
func (r *Registry) Watch(ctx context.Context, changed func()) {
	for attempt := 0; ctx.Err() == nil; attempt++ {
		if r.watch(ctx, changed) {
			attempt = 0
		}
		naming.Pause(ctx, attempt)
	}
}

// watch subscribes on the shared connection, and calls changed for each notification until the connection or ctx ends.
// It reports whether the subscription succeeded, in which case Watch resets its backoff.
func (r *Registry) watch(ctx context.Context, changed func()) (established bool) {
	c, err := r.sharedConnection(ctx)
	if err != nil {
		return false // The caller sees the error when it calls Resolve.
	}
	notified := c.nextNotification()
	if err := r.subscribe(ctx, c); err != nil {
		return false
	}
	changed() // Cover changes that were made before the subscription.
	for {
		select {
		case <-notified:
			notified = c.nextNotification()
			changed()
		case <-c.ended:
			return true
		case <-ctx.Done():
			return true // The subscription stays active, which is useful to the next watcher.
		}
	}
}

// subscribe asks Nacos to send a notification over c whenever the cluster's instances change.
func (r *Registry) subscribe(ctx context.Context, c *connection) error {
	_, err := c.call(ctx, "SubscribeServiceRequest", struct {
		service
		Subscribe bool   `json:"subscribe"`
		Clusters  string `json:"clusters"`
	}{r.service(), true, r.cfg.Cluster})
	return err
}
