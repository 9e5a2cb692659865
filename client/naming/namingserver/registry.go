package namingserver

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"

	"github.com/qiao-tx/qiao/client/naming"
)

// Registry finds and registers the coordinator nodes that serve a transaction service group, using Seata's naming
// servers. It is safe for concurrent use.
type Registry struct {
	cfg     Config
	servers []*serverClient
	entries naming.Entries
	// groups returns the transaction service groups that are mapped to the cluster. Announce registers all of them, and
	// Resolve looks up the first.
	groups func(context.Context) ([]string, error)
}

var (
	_ naming.Watcher = (*Registry)(nil)
	_ naming.Grouped = (*Registry)(nil)
)

// New returns a Registry. It connects when it is first used.
func New(cfg Config) (*Registry, error) {
	cfg, servers, err := cfg.withDefaults()
	if err != nil {
		return nil, err
	}
	r := &Registry{cfg: cfg, groups: func(context.Context) ([]string, error) { return []string{cfg.Group}, nil }}
	for _, s := range servers {
		r.servers = append(r.servers, &serverClient{Server: s, username: cfg.Username, password: cfg.Password})
	}
	r.entries = naming.Entries{Logger: cfg.Logger, Of: "naming server, namespace " + cfg.Namespace}
	return r, nil
}

// ServeGroups implements naming.Grouped. The callback's result replaces Config.Group.
func (r *Registry) ServeGroups(groups func(context.Context) ([]string, error)) { r.groups = groups }

// Close disconnects from the naming servers; pending requests fail. Close the Client that uses the Registry first. It
// may be called more than once.
func (r *Registry) Close() error {
	for _, m := range r.servers {
		m.Close()
	}
	return nil
}

func (r *Registry) wrap(operation string, err error) error {
	return fmt.Errorf("naming server %s: %s: %w", strings.Join(r.cfg.Servers, ","), operation, err)
}

// shuffledServers returns the naming servers in random order.
func (r *Registry) shuffledServers() []*serverClient {
	servers := slices.Clone(r.servers)
	rand.Shuffle(len(servers), func(i, j int) { servers[i], servers[j] = servers[j], servers[i] })
	return servers
}

// group returns the transaction service group that Resolve and Watch look up.
func (r *Registry) group(ctx context.Context) (string, error) {
	groups, err := r.groups(ctx)
	if err != nil {
		return "", err
	}
	if len(groups) == 0 {
		return "", fmt.Errorf("no transaction group is mapped to the cluster %s", r.cfg.Cluster)
	}
	return groups[0], nil
}

// addresses returns the valid addresses of nodes, sorted.
func (r *Registry) addresses(nodes []node) []string {
	var entries []string
	for _, n := range nodes {
		entries = append(entries, n.String())
	}
	return r.entries.Addresses(entries)
}

// Resolve returns the nodes that serve the group, sorted. Invalid entries are skipped, with a warning.
func (r *Registry) Resolve(ctx context.Context) ([]string, error) {
	group, err := r.group(ctx)
	if err != nil {
		return nil, r.wrap("resolve", err)
	}
	// Naming servers do not share their data, so ask the next one if a server fails or knows no node.
	var errs error
	for _, m := range r.shuffledServers() {
		nodes, _, err := m.discover(ctx, r.cfg.Namespace, group)
		if addresses := r.addresses(nodes); err == nil && len(addresses) > 0 {
			return addresses, nil
		}
		errs = errors.Join(errs, err)
	}
	if errs != nil {
		return nil, r.wrap("read the coordinators of the group "+group, errs)
	}
	return nil, r.wrap("resolve", fmt.Errorf("no coordinator is listed under the transaction group %s in the namespace %s: "+
		"map the group to a cluster in the naming server, and start a coordinator of that cluster with registry.type seata", group, r.cfg.Namespace))
}

// Watch implements naming.Watcher.
func (r *Registry) Watch(ctx context.Context, changed func()) {
	for attempt := 0; ctx.Err() == nil; attempt++ {
		if r.watchServer(ctx, r.shuffledServers()[0], changed) {
			attempt = 0
		}
		naming.Pause(ctx, attempt)
	}
}

// watchServer long-polls one naming server until a request fails. It reports whether it got at least one list of nodes, in
// which case Watch resets its backoff.
func (r *Registry) watchServer(ctx context.Context, m *serverClient, changed func()) (gotNodes bool) {
	group, err := r.group(ctx)
	if err != nil {
		return false // The caller sees the error when it calls Resolve.
	}
	var previous []string
	for {
		nodes, term, err := m.discover(ctx, r.cfg.Namespace, group)
		if err != nil {
			return gotNodes
		}
		if current := r.addresses(nodes); !gotNodes || !slices.Equal(current, previous) {
			gotNodes = true
			previous = current
			changed() // Also called at the start, to cover changes made before the watch began.
		}
		if m.awaitChange(ctx, group, term) != nil {
			return true
		}
	}
}
