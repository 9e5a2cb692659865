package namingserver

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/qiao-tx/qiao/client/naming"
	"github.com/qiao-tx/qiao/client/naming/webapi"
)

// processKey is the metadata key of a random process ID, which distinguishes processes that advertise the same address.
const processKey = "qiao.process"

// Announce implements naming.Announcer. It sends heartbeats to all naming servers, and the node stays registered as
// long as they continue. The node counts as registered if at least one naming server has accepted it.
func (r *Registry) Announce(ctx context.Context, address string, state func(error)) error {
	l := &registration{registry: r, process: rand.Text(), at: make(map[*member]bool)}
	var err error
	l.entry, err = newEntry(r.cfg, address, l.process)
	if err != nil {
		return err
	}

	naming.Keep(ctx, state, l.keepAlive)
	return l.deregister(ctx)
}

// registration holds the state of one Announce call, which maintains the node's entry in all naming servers.
type registration struct {
	registry *Registry
	entry    entry
	process  string           // processID is the random ID that the entry has under processKey.
	groups   []string         // groups are the transaction service groups that entry currently lists.
	at       map[*member]bool // registeredAt is the set of naming servers that may have the entry.
	// failedServers lists the naming servers at which the last heartbeat failed, separated by commas. A warning is
	// logged only when this list changes.
	missing string
	// duplicateWarned is true once the warning about another process with the same address has been logged.
	warned bool
	// noGroupWarned is true once the warning that no group is mapped to the cluster has been logged.
	told bool
}

// keepAlive sends heartbeats, and calls listed after each one, until a heartbeat fails or ctx ends.
func (l *registration) keepAlive(ctx context.Context, listed func()) error {
	again := time.NewTicker(l.registry.cfg.Heartbeat)
	defer again.Stop()
	for {
		if err := l.heartbeat(ctx); err != nil {
			return l.registry.wrap("list "+l.entry.Unit, err)
		}
		listed()
		select {
		case <-again.C:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// heartbeat renews the node's registration at all naming servers. It fails if none has accepted it.
func (l *registration) heartbeat(ctx context.Context) error {
	groups, err := l.registry.groups(ctx)
	if err != nil {
		return fmt.Errorf("read the transaction groups: %w", err)
	}
	l.serve(groups)

	var trouble error
	var missing []string
	for _, m := range l.registry.members {
		if err := l.registerAt(ctx, m); err != nil {
			trouble = errors.Join(trouble, err)
			missing = append(missing, m.Address)
		}
	}
	if len(missing) == len(l.registry.members) {
		return trouble
	}

	if now := strings.Join(missing, ","); now != l.missing && ctx.Err() == nil {
		l.missing = now
		if trouble != nil {
			l.registry.cfg.Logger.Warn("some naming servers do not list this node; clients that ask them do not find it", "node", l.entry.Unit, "error", trouble)
		}
	}
	return nil
}

// registerAt sends the entry to one naming server, and then checks whether another process has taken the entry over.
func (l *registration) registerAt(ctx context.Context, m *member) error {
	err := m.send(ctx, "register", l.entry)
	// Even a request that failed, for example by a timeout, may have created the entry.
	if !webapi.Undone(err) && !errors.Is(err, errLogin) {
		l.at[m] = true
	}
	if err != nil {
		return err
	}
	return l.warnDuplicate(ctx, m)
}

// serve stores the transaction service groups in the entry. If they have changed, it also increases the entry's term,
// because a naming server only applies an entry that is newer than its own copy.
func (l *registration) serve(groups []string) {
	if len(groups) == 0 && !l.told {
		l.told = true
		l.registry.cfg.Logger.Warn("no client finds this node: no transaction group is mapped to its cluster; map one in the naming server's console, or with POST /naming/v1/addGroup there",
			"cluster", l.entry.Cluster, "namespace", l.entry.Namespace)
	}
	initialized := l.entry.Term != 0
	if initialized && slices.Equal(groups, l.groups) {
		return
	}

	units := make(map[string]string) // units maps each group to the node's unit.
	for _, group := range groups {
		units[group] = l.entry.Unit
	}
	l.groups = slices.Clone(groups)
	l.entry.Metadata = maps.Clone(l.entry.Metadata)
	l.entry.Metadata["vGroup"] = units
	l.entry.Term = max(time.Now().UnixMilli(), l.entry.Term+1)
}

// warnDuplicate warns once if another process has taken over the node's entry at m. One process would then receive
// requests that are meant for the other.
func (l *registration) warnDuplicate(ctx context.Context, m *member) error {
	mine, other, err := l.owners(ctx, m)
	if err != nil {
		return err
	}
	if other && !mine && !l.warned {
		l.warned = true
		l.registry.cfg.Logger.Warn("another process is listed in the naming server under this node's address; give each process its own advertised address", "node", l.entry.Unit)
	}
	return nil
}

// entryOwners reports whether m lists the node's address for this process (mine), and for another process (other).
// Entries can only be queried by group. So if the node serves no group, entryOwners assumes that the entry belongs to
// this process.
func (l *registration) owners(ctx context.Context, m *member) (mine, other bool, err error) {
	if len(l.groups) == 0 {
		return true, false, nil
	}
	nodes, _, err := m.discover(ctx, l.entry.Namespace, l.groups[0])
	for _, n := range nodes {
		sameAddress := n.Transaction.Host == l.entry.Transaction.Host && n.Transaction.Port == l.entry.Transaction.Port
		if !sameAddress {
			continue
		}
		if n.Metadata[processKey] == l.process {
			mine = true
		} else {
			other = true
		}
	}
	return mine, other, err
}

// deregister removes the node's entry from each naming server that may have it, unless another process has taken it
// over.
func (l *registration) deregister(ctx context.Context) error {
	ctx = context.WithoutCancel(ctx)
	// Increase the term, so that a client notices the change even if it is between two watch requests.
	l.entry.Term = max(time.Now().UnixMilli(), l.entry.Term+1)
	var trouble error
	for m := range l.at {
		trouble = errors.Join(trouble, l.deregisterAt(ctx, m))
	}
	if trouble != nil {
		return l.registry.wrap("take "+l.entry.Unit+" off the list; its entry ends by itself", trouble)
	}
	return nil
}

// deregisterAt removes the node's entry from one naming server, if the entry belongs to this process.
func (l *registration) deregisterAt(ctx context.Context, m *member) error {
	mine, _, err := l.owners(ctx, m)
	if err != nil {
		return err
	}
	if !mine {
		return nil
	}
	return m.send(ctx, "unregister", l.entry)
}
