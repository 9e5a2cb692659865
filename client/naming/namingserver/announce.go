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
	l := &registration{registry: r, processID: rand.Text(), registeredAt: make(map[*serverClient]bool)}
	var err error
	l.entry, err = newEntry(r.cfg, address, l.processID)
	if err != nil {
		return err
	}

	naming.Keep(ctx, state, l.keepAlive)
	return l.deregister(ctx)
}

// registration holds the state of one Announce call, which maintains the node's entry in all naming servers.
type registration struct {
	registry     *Registry
	entry        entry
	processID    string                 // processID is the random ID that the entry has under processKey.
	groups       []string               // groups are the transaction service groups that entry currently lists.
	registeredAt map[*serverClient]bool // registeredAt is the set of naming servers that may have the entry.
	// failedServers lists the naming servers at which the last heartbeat failed, separated by commas. A warning is
	// logged only when this list changes.
	failedServers string
	// duplicateWarned is true once the warning about another process with the same address has been logged.
	duplicateWarned bool
	// noGroupWarned is true once the warning that no group is mapped to the cluster has been logged.
	noGroupWarned bool
}

// keepAlive sends heartbeats, and calls listed after each one, until a heartbeat fails or ctx ends.
func (l *registration) keepAlive(ctx context.Context, listed func()) error {
	ticker := time.NewTicker(l.registry.cfg.Heartbeat)
	defer ticker.Stop()
	for {
		if err := l.heartbeat(ctx); err != nil {
			return l.registry.wrap("list "+l.entry.Unit, err)
		}
		listed()
		select {
		case <-ticker.C:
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
	l.setGroups(groups)

	var errs error
	var failed []string
	for _, m := range l.registry.servers {
		if err := l.registerAt(ctx, m); err != nil {
			errs = errors.Join(errs, err)
			failed = append(failed, m.Address)
		}
	}
	if len(failed) == len(l.registry.servers) {
		return errs
	}

	if failedList := strings.Join(failed, ","); failedList != l.failedServers && ctx.Err() == nil {
		l.failedServers = failedList
		if errs != nil {
			l.registry.cfg.Logger.Warn("some naming servers do not list this node; clients that ask them do not find it", "node", l.entry.Unit, "error", errs)
		}
	}
	return nil
}

// registerAt sends the entry to one naming server, and then checks whether another process has taken the entry over.
func (l *registration) registerAt(ctx context.Context, m *serverClient) error {
	err := m.sendEntry(ctx, "register", l.entry)
	// Even a request that failed, for example by a timeout, may have created the
	// entry. Undone reports whether the error rules that out.
	if !webapi.Undone(err) && !errors.Is(err, errLogin) {
		l.registeredAt[m] = true
	}
	if err != nil {
		return err
	}
	return l.warnDuplicate(ctx, m)
}

// setGroups stores the transaction service groups in the entry. If they have
// changed, it also increases the entry's term, which is a version number based on
// the time. A naming server only applies an entry that is newer than its own copy.
func (l *registration) setGroups(groups []string) {
	if len(groups) == 0 && !l.noGroupWarned {
		l.noGroupWarned = true
		l.registry.cfg.Logger.Warn("no client finds this node: no transaction group is mapped to its cluster; map one in the naming server's console, or with POST /naming/v1/addGroup there",
			"cluster", l.entry.Cluster, "namespace", l.entry.Namespace)
	}
	initialized := l.entry.Term != 0
	if initialized && slices.Equal(groups, l.groups) {
		return
	}

	units := make(map[string]string) // units maps each group to the node's unit, the name of its entry, which is its address.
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
func (l *registration) warnDuplicate(ctx context.Context, m *serverClient) error {
	mine, other, err := l.entryOwners(ctx, m)
	if err != nil {
		return err
	}
	if other && !mine && !l.duplicateWarned {
		l.duplicateWarned = true
		l.registry.cfg.Logger.Warn("another process is listed in the naming server under this node's address; give each process its own advertised address", "node", l.entry.Unit)
	}
	return nil
}

// entryOwners reports whether m lists the node's address for this process (mine), and for another process (other).
// Entries can only be queried by group. So if the node serves no group, entryOwners assumes that the entry belongs to
// this process.
func (l *registration) entryOwners(ctx context.Context, m *serverClient) (mine, other bool, err error) {
	if len(l.groups) == 0 {
		return true, false, nil
	}
	nodes, _, err := m.discover(ctx, l.entry.Namespace, l.groups[0])
	for _, n := range nodes {
		sameAddress := n.Transaction.Host == l.entry.Transaction.Host && n.Transaction.Port == l.entry.Transaction.Port
		if !sameAddress {
			continue
		}
		if n.Metadata[processKey] == l.processID {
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
	var errs error
	for m := range l.registeredAt {
		errs = errors.Join(errs, l.deregisterAt(ctx, m))
	}
	if errs != nil {
		return l.registry.wrap("take "+l.entry.Unit+" off the list; its entry ends by itself", errs)
	}
	return nil
}

// deregisterAt removes the node's entry from one naming server, if the entry belongs to this process.
func (l *registration) deregisterAt(ctx context.Context, m *serverClient) error {
	mine, _, err := l.entryOwners(ctx, m)
	if err != nil {
		return err
	}
	if !mine {
		return nil
	}
	return m.sendEntry(ctx, "unregister", l.entry)
}
