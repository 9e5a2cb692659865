package consul

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"strconv"
	"time"

	"github.com/qiao-tx/qiao/client/naming"
	"github.com/qiao-tx/qiao/client/naming/webapi"
)

const (
	// serviceTag is the service tag that Java nodes register with, and that Java clients filter by.
	serviceTag = "services"
	// blockingQueryWait is how long Consul may hold a blocking query when nothing changes. Consul adds a jitter of up to one
	// sixteenth.
	blockingQueryWait = 10 * time.Second
)

// Registry finds and registers the nodes of one coordinator cluster in Consul. It is safe for concurrent use.
type Registry struct {
	cfg     Config
	agent   *webapi.Server
	entries naming.Entries
}

var (
	_ naming.Watcher   = (*Registry)(nil)
	_ naming.Clustered = (*Registry)(nil)
	_ naming.Announcer = (*Registry)(nil)
)

// New returns a Registry. It connects when it is first used.
func New(cfg Config) (*Registry, error) {
	cfg, agent, err := cfg.withDefaults()
	if err != nil {
		return nil, err
	}
	return &Registry{cfg: cfg, agent: agent, entries: naming.Entries{Logger: cfg.Logger, Of: "Consul, service " + cfg.Cluster}}, nil
}

// OfCluster implements naming.Clustered.
func (r *Registry) OfCluster(name string) (naming.Resolver, error) {
	cfg := r.cfg
	cfg.Cluster = name
	return New(cfg)
}

// Close disconnects from Consul; pending requests fail. Close the Client that uses the Registry first. It may be
// called more than once.
func (r *Registry) Close() error {
	r.agent.Close()
	return nil
}

// wrap adds the agent's address and the failed action to err.
func (r *Registry) wrap(action string, err error) error {
	return fmt.Errorf("registry in Consul at %s: %s: %w", r.agent.Address, action, err)
}

// call sends a request to the agent, with the token.
func (r *Registry) call(ctx context.Context, q webapi.Question, result any) (http.Header, error) {
	if r.cfg.Token != "" {
		q.Header = http.Header{"X-Consul-Token": {r.cfg.Token}}
	}
	return r.agent.Ask(ctx, q, result)
}

// queryMeta holds the metadata of a response from Consul. Passing it to the next read makes that read a blocking query,
// which returns after a change or after blockingQueryWait. With the zero value, the read returns at once.
type queryMeta struct {
	// index is the response's X-Consul-Index, which changes when the data may have changed.
	index uint64
	// maybeFiltered is true if Consul's ACLs may have filtered the result.
	maybeFiltered bool
}

// read sends a GET request and decodes the response into result. Unless since is zero, Consul holds the request until
// the data changes or blockingQueryWait passes. read returns the metadata for the next query.
func (r *Registry) read(ctx context.Context, path string, query url.Values, since queryMeta, result any) (queryMeta, error) {
	q := webapi.Question{Method: http.MethodGet, Path: path, Query: query}
	if since.index > 0 {
		q.Wait = blockingQueryWait + blockingQueryWait/16
		q.Query.Set("index", strconv.FormatUint(since.index, 10))
		q.Query.Set("wait", blockingQueryWait.String())
	}
	header, err := r.call(ctx, q, result)
	index, _ := strconv.ParseUint(header.Get("X-Consul-Index"), 10, 64)
	filtered := header.Get("X-Consul-Results-Filtered-By-ACLs") == "true"
	// Consul does not inform anonymous callers that a result was filtered, so check its default policy instead.
	anonymousDenied := r.cfg.Token == "" && header.Get("X-Consul-Default-ACL-Policy") == "deny"
	// The index must be at least 1, so that the next query blocks.
	return queryMeta{index: max(index, 1), maybeFiltered: filtered || anonymousDenied}, err
}

// follow repeats a blocking query until ctx ends. It calls changed at the start, after each change of the result, and
// after each outage.
func follow(ctx context.Context, changed func(), query func(ctx context.Context, since queryMeta) (queryMeta, error)) {
	for attempt := 0; ctx.Err() == nil; attempt++ {
		var previous queryMeta
		for {
			current, err := query(ctx, previous)
			if err != nil {
				break // The caller sees the error when it reads the data itself.
			}
			attempt = 0
			if current.index != previous.index {
				changed() // The first response also counts as a change, to cover changes made before the watch began.
			}
			previous = current
		}
		naming.Pause(ctx, attempt)
	}
}

// service is a service instance in Consul's catalog. It represents one coordinator node.
type service struct {
	ID      string
	Address string
	Port    int
	Meta    map[string]string
}

// nodes returns the cluster's healthy nodes.
func (r *Registry) nodes(ctx context.Context, since queryMeta) (nodes []service, meta queryMeta, err error) {
	var found []struct {
		Node    struct{ Address string }
		Service service
	}
	meta, err = r.read(ctx, "/v1/health/service/"+r.cfg.Cluster, url.Values{"passing": {"1"}, "tag": {serviceTag}}, since, &found)
	for _, f := range found {
		// In Consul, a service without an address has the address of its machine.
		f.Service.Address = cmp.Or(f.Service.Address, f.Node.Address)
		nodes = append(nodes, f.Service)
	}
	return nodes, meta, err
}

// Resolve returns the nodes of the cluster, sorted. Invalid entries are skipped, with a warning.
func (r *Registry) Resolve(ctx context.Context) ([]string, error) {
	nodes, meta, err := r.nodes(ctx, queryMeta{})
	if err != nil {
		return nil, r.wrap("read the coordinators of cluster "+r.cfg.Cluster, err)
	}
	var entries []string
	for _, n := range nodes {
		entries = append(entries, n.Address+":"+strconv.Itoa(n.Port))
	}
	addresses := r.entries.Addresses(entries)
	if len(addresses) > 0 {
		return addresses, nil
	}
	if meta.maybeFiltered {
		return nil, r.wrap("resolve", errors.New("Consul shows nothing of the service "+r.cfg.Cluster+" without a token that has service:read for it, and node:read"))
	}
	return nil, r.wrap("resolve", fmt.Errorf(
		"no coordinator is listed under the service %s: start one with registry.type consul and registry.consul.cluster %[1]s", r.cfg.Cluster))
}

// Watch implements naming.Watcher.
func (r *Registry) Watch(ctx context.Context, changed func()) {
	follow(ctx, changed, func(ctx context.Context, since queryMeta) (queryMeta, error) {
		_, meta, err := r.nodes(ctx, since)
		return meta, err
	})
}
