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

// processKey is the key of the metadata that tells processes apart which advertise the same address.
const processKey = "qiao.process"

// Announce implements naming.Announcer. The node is listed as long as it sends heartbeats. It is listed for clients
// when at least one naming server lists it.
func (r *Registry) Announce(ctx context.Context, address string, state func(error)) error {
	l := &registration{registry: r, process: rand.Text(), at: make(map[*member]bool)}
	var err error
	if l.entry, err = newEntry(r.cfg, address, l.process); err != nil {
		return err
	}
	naming.Keep(ctx, state, l.keepAlive)
	return l.deregister(ctx)
}

// registration is one node's entry.
type registration struct {
	registry *Registry
	entry    entry
	process  string
	groups   []string         // in the entry
	at       map[*member]bool // where the entry may be
	missing  string           // the naming servers that did not take it the last time
	warned   bool             // of another process under the address
	told     bool             // that no group is mapped
}

// keepAlive lists the node, calls listed, and keeps it listed until that fails or ctx ends.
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
		err := m.send(ctx, "register", l.entry)
		if !webapi.Undone(err) && !errors.Is(err, errLogin) {
			l.at[m] = true
		}
		if err == nil {
			err = l.warnDuplicate(ctx, m)
		}
		if err != nil {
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

// serve puts groups into the entry. The naming server takes note of an entry that is newer than the one it has.
func (l *registration) serve(groups []string) {
	if len(groups) == 0 && !l.told {
		l.told = true
		l.registry.cfg.Logger.Warn("no client finds this node: no transaction group is mapped to its cluster; map one in the naming server's console, or with POST /naming/v1/addGroup there",
			"cluster", l.entry.Cluster, "namespace", l.entry.Namespace)
	}
	if l.entry.Term != 0 && slices.Equal(groups, l.groups) {
		return
	}
	units := make(map[string]string) // by group
	for _, group := range groups {
		units[group] = l.entry.Unit
	}
	l.groups = slices.Clone(groups)
	l.entry.Metadata = maps.Clone(l.entry.Metadata)
	l.entry.Metadata["vGroup"] = units
	l.entry.Term = max(time.Now().UnixMilli(), l.entry.Term+1)
}

// warnDuplicate warns once when the entry is another process's: one of the two would get what belongs to the other.
func (l *registration) warnDuplicate(ctx context.Context, m *member) error {
	mine, other, err := l.owners(ctx, m)
	if err == nil && other && !mine && !l.warned {
		l.warned = true
		l.registry.cfg.Logger.Warn("another process is listed in the naming server under this node's address; give each process its own advertised address", "node", l.entry.Unit)
	}
	return err
}

// owners reports whether the node's address is listed for this process, and for another. Without a group nobody can
// see that.
func (l *registration) owners(ctx context.Context, m *member) (mine, other bool, err error) {
	if len(l.groups) == 0 {
		return true, false, nil
	}
	nodes, _, err := m.discover(ctx, l.entry.Namespace, l.groups[0])
	for _, n := range nodes {
		if n.Transaction.Host == l.entry.Transaction.Host && n.Transaction.Port == l.entry.Transaction.Port {
			if n.Metadata[processKey] == l.process {
				mine = true
			} else {
				other = true
			}
		}
	}
	return mine, other, err
}

// deregister takes the node off the lists, unless the entry is another process's by now.
func (l *registration) deregister(ctx context.Context) error {
	ctx = context.WithoutCancel(ctx)
	l.entry.Term = max(time.Now().UnixMilli(), l.entry.Term+1) // for clients that are between two questions
	var trouble error
	for m := range l.at {
		mine, _, err := l.owners(ctx, m)
		if err == nil && mine {
			err = m.send(ctx, "unregister", l.entry)
		}
		trouble = errors.Join(trouble, err)
	}
	if trouble != nil {
		return l.registry.wrap("take "+l.entry.Unit+" off the list; its entry ends by itself", trouble)
	}
	return nil
}
