package dubbo

import (
	"context"
	"fmt"
	"slices"
	"sync"

	"dubbo.apache.org/dubbo-go/v3/cluster/cluster"
	_ "dubbo.apache.org/dubbo-go/v3/cluster/cluster/failfast" // stands in for failsafe and failback
	_ "dubbo.apache.org/dubbo-go/v3/cluster/cluster/failover" // stands in for forking and broadcast
	"dubbo.apache.org/dubbo-go/v3/cluster/directory"
	"dubbo.apache.org/dubbo-go/v3/common/constant"
	"dubbo.apache.org/dubbo-go/v3/common/extension"
	"dubbo.apache.org/dubbo-go/v3/protocol/base"
	"dubbo.apache.org/dubbo-go/v3/protocol/result"

	"github.com/qiao-tx/qiao/protocol/xid"
)

// This file makes dubbo-go's cluster strategies safe. A strategy chooses the providers for a call, and handles their
// errors. It runs outside of the filters, so a filter can neither see nor correct what it does.
//
// Four strategies would leave partial work. failsafe and failback hide errors, and forking and broadcast call several
// providers. Calls that Qiao relies on use a stand-in instead, and all other calls keep the configured strategy.

// standIns maps each unsafe strategy to its stand-in.
var standIns = map[string]string{
	constant.ClusterKeyFailsafe:  constant.ClusterKeyFailfast,
	constant.ClusterKeyFailback:  constant.ClusterKeyFailfast,
	constant.ClusterKeyForking:   constant.ClusterKeyFailover,
	constant.ClusterKeyBroadcast: constant.ClusterKeyFailover,
}

// callsSeveral reports whether the named strategy sends each call to several providers.
func callsSeveral(strategy string) bool {
	return strategy == constant.ClusterKeyForking || strategy == constant.ClusterKeyBroadcast
}

// strategiesMu serializes guardStrategies.
var strategiesMu sync.Mutex

// guardStrategies wraps the unsafe strategies that the program has imported, unless they are already wrapped.
func guardStrategies() {
	strategiesMu.Lock()
	defer strategiesMu.Unlock()
	for name, standInName := range standIns {
		configured, err := extension.GetCluster(name)
		if _, wrapped := configured.(guardedStrategy); wrapped || err != nil {
			continue
		}
		standIn, _ := extension.GetCluster(standInName) // This file imports it.
		extension.SetCluster(name, func() cluster.Cluster { return guardedStrategy{name, configured, standIn} })
	}
}

// guardedStrategy is an unsafe strategy with its stand-in.
type guardedStrategy struct {
	name                string
	configured, standIn cluster.Cluster
}

// Join implements cluster.Cluster.
func (s guardedStrategy) Join(providers directory.Directory) base.Invoker {
	configured := s.configured.Join(providers)
	reference := providers.GetURL()
	if reference.SubURL != nil { // The outer URL is the registry's.
		reference = reference.SubURL
	}
	if !slices.Contains(filtersOf(reference, constant.ReferenceFilterKey), ConsumerFilter) {
		return configured
	}
	if callsSeveral(s.name) && registered.Load().AllowRetries {
		return configured
	}
	guarded := &guardedInvoker{Invoker: configured, name: s.name, providers: providers, standIn: s.standIn.Join(providers), needsStandIn: mustRun}
	if callsSeveral(s.name) {
		guarded.needsStandIn = func(ctx context.Context) bool { return xid.FromContext(ctx) != "" }
	}
	return guarded
}

// guardedInvoker sends each call of one reference through the configured strategy, which it embeds, or the stand-in.
type guardedInvoker struct {
	base.Invoker
	name         string
	providers    directory.Directory
	standIn      base.Invoker
	needsStandIn func(context.Context) bool
}

func (g *guardedInvoker) Invoke(ctx context.Context, inv base.Invocation) result.Result {
	if !g.needsStandIn(ctx) {
		return g.Invoker.Invoke(ctx, inv)
	}
	if g.name == constant.ClusterKeyBroadcast && len(g.providers.List(inv)) > 1 {
		return &result.RPCResult{Err: fmt.Errorf("broadcast of %s: %w", inv.MethodName(), errSeveralProviders)}
	}
	return g.standIn.Invoke(ctx, inv)
}
