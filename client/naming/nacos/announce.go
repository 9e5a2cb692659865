package nacos

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"time"

	"github.com/qiao-tx/qiao/client/naming"
	"github.com/qiao-tx/qiao/internal/sleep"
)

// processKey is the metadata key of a random process ID, which distinguishes processes that advertise the same address.
// Java nodes have no metadata.
const processKey = "qiao.process"

// Announce implements naming.Announcer. It opens a dedicated connection, and the node stays registered as long as that
// connection is open. Nacos removes the node at once if the process dies, and after about 25 s if the process becomes
// unreachable.
func (r *Registry) Announce(ctx context.Context, address string, state func(error)) error {
	if len(r.moreGroups) > 0 {
		return r.announceInGroups(ctx, address, state)
	}
	return r.announce(ctx, address, state)
}

// announce implements Announce for r's own Nacos group, without moreGroups.
func (r *Registry) announce(ctx context.Context, address string, state func(error)) error {
	host, port, err := naming.SplitForSeata(address)
	if err != nil {
		return fmt.Errorf("registry in Nacos: the node's own address: %w", err)
	}
	node := instance{
		IP: host, Port: port, Weight: 1, Healthy: true, Enabled: true, Ephemeral: true, Cluster: r.cfg.Cluster,
		Metadata: map[string]string{processKey: rand.Text()},
	}
	l := &registration{registry: r, node: node}
	naming.Keep(ctx, state, l.keepAlive)
	if l.maybeRegistered {
		return r.wrap("take "+l.node.String()+" off the list; its entry ends by itself", l.lastError)
	}
	return nil
}

// registration holds the state of one announce call, which maintains one instance in Nacos.
type registration struct {
	registry *Registry
	node     instance
	// maybeRegistered is true if a registration was sent, and no deregistration has succeeded.
	maybeRegistered bool
	lastError       error // lastError is the most recent failure.
	addressListed   bool  // addressListed is true if the address was listed in the most recent query.
	wasSoleOwner    bool  // wasSoleOwner is true if, at some time, only this process was listed with the address.
	warned          bool  // warned is true once the warning about another process with the same address has been logged.
}

// keepAlive connects, registers the node, calls listed, and maintains the registration until that fails or ctx ends.
// When ctx ends, it deregisters the node over the same connection.
func (l *registration) keepAlive(ctx context.Context, listed func()) error {
	c, err := l.registry.connect(ctx)
	if err != nil {
		return l.registry.wrap("list "+l.node.String(), err)
	}
	defer c.close()

	err = l.registerAndWatch(ctx, c, listed)
	if ctx.Err() != nil {
		// The entry may remain if the deregistration has failed.
		l.lastError = l.deregister(ctx, c)
		l.maybeRegistered = l.lastError != nil
		return ctx.Err()
	}
	l.lastError = err
	return l.registry.wrap("keep "+l.node.String()+" on the list", err)
}

// registerAndWatch registers the node, calls listed, and watches the node's entry until an error occurs or ctx ends.
func (l *registration) registerAndWatch(ctx context.Context, c *connection, listed func()) error {
	if err := l.registerAndWait(ctx, c); err != nil {
		return err
	}
	listed()
	return l.watch(ctx, c)
}

// registerAndWait registers the node and waits until it appears in the list of instances, which Nacos refreshes twice a
// second. If the node does not appear, an operator has disabled it in Nacos. That choice is respected: registerAndWait
// only logs a warning.
func (l *registration) registerAndWait(ctx context.Context, c *connection) error {
	if err := l.registry.subscribe(ctx, c); err != nil {
		return err
	}
	if err := l.sendInstanceRequest(ctx, c, "registerInstance"); err != nil {
		return err
	}
	err := l.awaitOwners(ctx, c, func(mine, other bool) bool { return mine || other })
	if errors.Is(err, errUnchanged) {
		l.registry.cfg.Logger.Warn("this node is registered in Nacos but not on the list; is it disabled there?", "node", l.node.String(), "service", l.registry.place())
		return nil
	}
	return err
}

// sendInstanceRequest sends an InstanceRequest for the node. kind is "registerInstance" or "deregisterInstance".
func (l *registration) sendInstanceRequest(ctx context.Context, c *connection, kind string) error {
	l.maybeRegistered = true
	_, err := c.call(ctx, "InstanceRequest", struct {
		service
		Type     string   `json:"type"`
		Instance instance `json:"instance"`
	}{l.registry.service(), kind, l.node})
	return err
}

// errUnchanged means that awaitOwners timed out before the list of instances reached the wanted state.
var errUnchanged = errors.New("the list does not change")

// awaitOwners polls the list of instances until wanted returns true for the result of owners. It returns errUnchanged after
// naming.RequestWait.
func (l *registration) awaitOwners(ctx context.Context, c *connection, wanted func(mine, other bool) bool) error {
	deadline := time.Now().Add(naming.RequestWait)
	for {
		mine, other, err := l.owners(ctx, c)
		switch {
		case err != nil:
			return err
		case wanted(mine, other):
			return nil
		case time.Now().After(deadline):
			return errUnchanged
		}
		if sleep.For(ctx, retryDelay) != nil {
			return ctx.Err()
		}
	}
}

// owners queries the instances with the node's address. It reports whether one belongs to this process (mine), and
// whether one belongs to another process (other). It also updates l.addressListed and l.wasSoleOwner.
func (l *registration) owners(ctx context.Context, c *connection) (mine, other bool, err error) {
	nodes, err := l.registry.nodes(ctx, c)
	ownAddress, _ := naming.FromSeata(l.node.String())
	for _, node := range nodes {
		address, parseErr := naming.FromSeata(node.String())
		hasOwnAddress := parseErr == nil && address == ownAddress
		if !hasOwnAddress {
			continue
		}
		if node.Metadata[processKey] == l.node.Metadata[processKey] {
			mine = true
		} else {
			other = true
		}
	}
	l.addressListed = mine || other
	if mine && !other {
		l.wasSoleOwner = true
	}
	return mine, other, err
}

// watch checks the node's entry after each notification, and periodically, until an error occurs or ctx ends. It
// registers the node again if the entry has disappeared, and warns once if another process starts to use the address.
func (l *registration) watch(ctx context.Context, c *connection) error {
	ping := time.NewTicker(pingInterval)
	defer ping.Stop()
	notified := c.nextNotification()
	for {
		select {
		case <-notified:
			notified = c.nextNotification()
		case <-ping.C:
		case <-c.ended:
			return errors.New("the connection is lost")
		case <-ctx.Done():
			return ctx.Err()
		}

		wasListed := l.addressListed
		_, other, err := l.owners(ctx, c)
		if err != nil {
			return err
		}
		if other && l.wasSoleOwner && !l.warned {
			l.warned = true
			l.registry.cfg.Logger.Warn("another process is listed in Nacos under this node's address; give each process its own advertised address", "node", l.node.String(), "service", l.registry.place())
		}
		// Register again only once after the entry disappears, because an entry that an operator has disabled stays
		// missing from the list.
		if wasListed && !l.addressListed {
			if err := l.sendInstanceRequest(ctx, c, "registerInstance"); err != nil {
				return err
			}
		}
	}
}

// deregister removes the node's entry, and waits until it is gone from the list. An error means that the entry may
// still exist.
func (l *registration) deregister(ctx context.Context, c *connection) error {
	ctx = context.WithoutCancel(ctx)
	if err := l.sendInstanceRequest(ctx, c, "deregisterInstance"); err != nil {
		return err
	}
	err := l.awaitOwners(ctx, c, func(mine, _ bool) bool { return !mine })
	if errors.Is(err, errUnchanged) {
		// Nacos has accepted the request, so a list that does not change, such as one that an operator has frozen, is
		// not an error.
		return nil
	}
	return err
}
