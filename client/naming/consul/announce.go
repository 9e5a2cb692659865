package consul

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"time"

	"github.com/qiao-tx/qiao/client/naming"
	"github.com/qiao-tx/qiao/client/naming/webapi"
)

const (
	// processKey is the metadata key of a random process ID, which distinguishes processes that advertise the same
	// address.
	processKey = "qiao-process"
	// catalogWait is how long to wait for the agent to sync a change to Consul's catalog. Clients query the catalog,
	// not the agent's own list.
	catalogWait = 10 * time.Second
	// deregisterAfter is how long Consul keeps a dead node before deleting it. Clients do not see the node during that
	// time. One minute is Consul's minimum.
	deregisterAfter = "1m"
)

// errLost means that the agent no longer has the node's entry.
var errLost = errors.New("the entry is gone: the node is not listed")

// Announce implements naming.Announcer. The node stays registered as long as it renews its TTL check. If the process
// dies, or cannot reach the agent for Config.CheckTTL, clients stop finding it.
func (r *Registry) Announce(ctx context.Context, address string, state func(error)) error {
	host, port, err := naming.SplitForSeata(address)
	if err != nil {
		return fmt.Errorf("consul: the node's own address: %w", err)
	}
	l := &registration{registry: r, node: service{
		ID: fmt.Sprintf("%s-%s:%d", r.cfg.Cluster, host, port), Address: host, Port: port,
		Meta: map[string]string{processKey: rand.Text()},
	}}
	naming.Keep(ctx, state, l.keepAlive)
	return l.deregister(context.WithoutCancel(ctx))
}

// registration holds the state of one Announce call, which maintains one service instance in Consul.
type registration struct {
	registry        *Registry
	node            service
	maybeRegistered bool // maybeRegistered is true if a registration request may have taken effect, so the node must be deregistered.
	warned          bool // warned is true once the warning about another process with the same address has been logged.
}

// put sends a PUT request to the agent and discards the response.
func (l *registration) put(ctx context.Context, path string, body any) error {
	_, err := l.registry.call(ctx, webapi.Question{Method: http.MethodPut, Path: path, Body: body}, nil)
	return err
}

// keepAlive registers the node, calls listed, and renews the TTL check until that fails or ctx ends.
func (l *registration) keepAlive(ctx context.Context, listed func()) error {
	if err := l.register(ctx); err != nil {
		return l.registry.wrap("list "+l.node.ID, err)
	}
	listed()
	return l.registry.wrap("keep "+l.node.ID, naming.Renew(ctx, l.registry.cfg.CheckTTL/3, l.renew))
}

// register registers the node with the agent, and waits until clients can find it in the catalog.
func (l *registration) register(ctx context.Context) error {
	check := map[string]string{
		"TTL":                            l.registry.cfg.CheckTTL.String(),
		"Status":                         "passing",
		"DeregisterCriticalServiceAfter": deregisterAfter,
	}
	_, err := l.registry.call(ctx, webapi.Question{
		Method: http.MethodPut,
		Path:   "/v1/agent/service/register",
		Query:  url.Values{"replace-existing-checks": {"true"}},
		Body: map[string]any{
			"ID":      l.node.ID,
			"Name":    l.registry.cfg.Cluster,
			"Tags":    []string{serviceTag},
			"Address": l.node.Address,
			"Port":    l.node.Port,
			"Meta":    l.node.Meta,
			"Check":   check,
		},
	}, nil)
	// A failed request may still have taken effect, unless its error proves
	// otherwise, which is what Undone reports.
	if !webapi.Undone(err) {
		l.maybeRegistered = true
	}
	if err != nil {
		return err
	}
	// If the check already exists, Consul keeps its status and ignores the one above. After a crash or a long pause,
	// that status is "critical", which hides the node from clients.
	if err := l.passCheck(ctx); err != nil {
		return err
	}
	return l.awaitCatalog(ctx, true /* wantListed */)
}

// awaitCatalog waits until this process's entry is in the catalog if wantListed is true, or until it is gone if
// wantListed is false.
func (l *registration) awaitCatalog(ctx context.Context, wantListed bool) error {
	ctx, cancel := context.WithTimeout(ctx, catalogWait)
	defer cancel()
	isOwnEntry := func(n service) bool {
		return n.ID == l.node.ID && n.Meta[processKey] == l.node.Meta[processKey]
	}
	var previous queryMeta
	for {
		nodes, current, err := l.registry.nodes(ctx, previous)
		if err != nil {
			return fmt.Errorf("the agent knows it, but Consul's catalog: %w", err)
		}
		if slices.ContainsFunc(nodes, isOwnEntry) == wantListed {
			return nil
		}
		previous = current
	}
}

// owner returns the ID of the process that owns the agent's entry for this address. It returns errLost if there is no
// entry.
func (l *registration) owner(ctx context.Context) (process string, err error) {
	var entry service
	_, err = l.registry.call(ctx, webapi.Question{Method: http.MethodGet, Path: "/v1/agent/service/" + l.node.ID}, &entry)
	if webapi.Refused(err, http.StatusNotFound) {
		return "", errLost
	}
	return entry.Meta[processKey], err
}

// renew marks the node's TTL check as passing. It warns once if another process has taken over the entry, because one
// process would then receive requests that are meant for the other.
func (l *registration) renew(ctx context.Context) error {
	process, err := l.owner(ctx)
	if err != nil {
		return err
	}
	if process != l.node.Meta[processKey] && !l.warned {
		l.warned = true
		l.registry.cfg.Logger.Warn("another process is listed in Consul under this node's address; give each process its own advertised address", "service", l.node.ID)
	}
	return l.passCheck(ctx)
}

// passCheck marks the node's TTL check as passing, which also restarts its timer.
func (l *registration) passCheck(ctx context.Context) error {
	return l.put(ctx, "/v1/agent/check/pass/service:"+l.node.ID, nil)
}

// deregister removes the node's entry, and waits until clients no longer find it. It leaves the entry alone if another
// process has taken it over.
func (l *registration) deregister(ctx context.Context) error {
	if !l.maybeRegistered {
		return nil
	}
	if err := l.removeOwnEntry(ctx); err != nil {
		return l.registry.wrap("take "+l.node.ID+" off the list; its entry ends by itself", err)
	}
	return nil
}

// removeOwnEntry does the work of deregister, and returns errors without wrapping them.
func (l *registration) removeOwnEntry(ctx context.Context) error {
	process, err := l.owner(ctx)
	if errors.Is(err, errLost) {
		return nil // The entry is already gone.
	}
	if err != nil {
		return err
	}
	if process != l.node.Meta[processKey] {
		return nil // Another process has taken over the entry.
	}
	if err := l.put(ctx, "/v1/agent/service/deregister/"+l.node.ID, nil); err != nil {
		return err
	}
	return l.awaitCatalog(ctx, false /* wantListed */)
}
