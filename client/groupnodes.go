package client

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"slices"
	"sync"

	"github.com/qiao-tx/qiao/client/centre"
	"github.com/qiao-tx/qiao/client/naming"
	"github.com/qiao-tx/qiao/client/naming/file"
)

// groupNodes is the naming.Resolver that FromCentre installs. The configuration centre maps the transaction service
// group to a cluster, and groupNodes finds the nodes of that cluster, either in a registry or in the centre itself. It
// switches to another cluster when the mapping changes.
type groupNodes struct {
	source   centre.Source
	group    string
	registry naming.Clustered // lists the nodes; nil if the centre lists them

	mu        sync.Mutex
	cluster   string          // the cluster to which the group is mapped
	nodes     []string        // the cluster's nodes, if registry is nil
	changed   chan struct{}   // closed and replaced whenever settings are applied
	resolver  naming.Resolver // the registry's resolver for cluster; created on first use
	closeFunc func() error    // closes resolver
	closed    bool            // closed is true once the client has closed. No resolver is created then, because nothing would close it.
}

// apply updates the cluster and its nodes from the centre's settings. It rejects settings that leave the group without
// nodes.
func (g *groupNodes) apply(values map[string]string, log *slog.Logger) error {
	settings := file.Of("in the configuration centre", values)
	cluster, err := settings.Cluster(g.group)
	if err != nil {
		return err
	}
	var nodes []string
	if g.registry == nil {
		nodes, err = settings.Nodes(cluster)
		if err != nil {
			return err
		}
	}

	g.mu.Lock()
	defer g.mu.Unlock()
	if g.registry != nil && g.cluster != cluster {
		_, closeFunc, err := g.open(cluster)
		if err != nil {
			return fmt.Errorf("the group %s is mapped to the cluster %q, which the registry cannot have: %w", g.group, cluster, err)
		}
		_ = closeFunc() // This resolver only validated the name, and has not connected.
	}
	switch {
	case g.cluster == "": // the first settings
	case g.cluster != cluster:
		log.Info("the configuration centre has mapped the transaction service group to another cluster", "group", g.group, "old", g.cluster, "new", cluster)
		g.closeResolver()
	case !slices.Equal(g.nodes, nodes):
		log.Info("the configuration centre lists other nodes", "cluster", cluster, "old", g.nodes, "new", nodes)
	}
	g.cluster = cluster
	g.nodes = nodes
	close(g.changed)
	g.changed = make(chan struct{})
	return nil
}

// open returns a resolver for a cluster of the registry, and a function that closes it.
func (g *groupNodes) open(cluster string) (resolver naming.Resolver, closeFunc func() error, err error) {
	resolver, err = g.registry.OfCluster(cluster)
	closeNothing := func() error { return nil }
	if err != nil {
		return resolver, closeNothing, err
	}
	if closer, ok := resolver.(io.Closer); ok {
		return resolver, closer.Close, nil
	}
	return resolver, closeNothing, nil
}

// closeResolver closes the cluster's resolver. The caller holds mu.
func (g *groupNodes) closeResolver() {
	if g.closeFunc != nil {
		_ = g.closeFunc() // The resolver is being discarded, so the error does not matter.
	}
	g.resolver = nil
	g.closeFunc = nil
}

// current returns the resolver for the current cluster, and a channel that is closed when that resolver may be out of
// date.
func (g *groupNodes) current() (naming.Resolver, <-chan struct{}, error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.closed {
		return nil, g.changed, ErrClosed
	}
	if g.resolver != nil {
		return g.resolver, g.changed, nil
	}
	if g.registry == nil {
		static, err := naming.NewStatic(g.nodes...)
		return static, g.changed, err
	}
	resolver, closeFunc, err := g.open(g.cluster)
	if err != nil {
		return nil, g.changed, err
	}
	g.closeFunc = closeFunc
	if cacheFile := centre.MemoryFile("nodes", g.source.String(), g.cluster); cacheFile != "" {
		resolver = naming.Remember(resolver, cacheFile)
	}
	g.resolver = resolver
	return resolver, g.changed, nil
}

// Resolve implements naming.Resolver.
func (g *groupNodes) Resolve(ctx context.Context) ([]string, error) {
	resolver, _, err := g.current()
	if err != nil {
		return nil, err
	}
	return resolver.Resolve(ctx)
}

// Watch implements naming.Watcher. ctx ends only when the client closes, so Watch closes the cluster's resolver before
// it returns.
func (g *groupNodes) Watch(ctx context.Context, changed func()) {
	for ctx.Err() == nil {
		resolver, outdated, _ := g.current()
		watchCtx, stop := context.WithCancel(ctx)
		var watch sync.WaitGroup
		if w, ok := resolver.(naming.Watcher); ok {
			watch.Go(func() { w.Watch(watchCtx, changed) })
		}
		select {
		case <-outdated:
			changed()
		case <-ctx.Done():
		}
		stop()
		watch.Wait()
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	g.closed = true
	g.closeResolver()
}

// reopen makes g usable again after Open has failed, because the program may call Open again with the same Config.
func (g *groupNodes) reopen() {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.closed = false
}
