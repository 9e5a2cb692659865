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

// processKey is the key of the metadata that tells processes apart which advertise the same address. Java's
// nodes have no metadata.
const processKey = "qiao.process"

// Announce implements naming.Announcer. The node is listed as long as a connection of its own is open: when
// the process dies Nacos forgets the node at once, and when it cannot be reached, after about 25 s.
func (r *Registry) Announce(ctx context.Context, address string, state func(error)) error {
	if len(r.moreGroups) > 0 {
		return r.announceInGroups(ctx, address, state)
	}
	return r.announce(ctx, address, state)
}

// announce is Announce for the first group.
func (r *Registry) announce(ctx context.Context, address string, state func(error)) error {
	host, port, err := naming.SplitForSeata(address)
	if err != nil {
		return fmt.Errorf("registry in Nacos: the node's own address: %w", err)
	}
	l := &registration{registry: r, node: instance{
		IP: host, Port: port, Weight: 1, Healthy: true, Enabled: true, Ephemeral: true, Cluster: r.cfg.Cluster,
		Metadata: map[string]string{processKey: rand.Text()},
	}}
	naming.Keep(ctx, state, l.keepAlive)
	if l.entered {
		return r.wrap("take "+l.node.String()+" off the list; its entry ends by itself", l.lastError)
	}
	return nil
}

// registration is one node's entry.
type registration struct {
	registry  *Registry
	node      instance
	entered   bool  // it may be listed
	lastError error // what went wrong last
	present   bool  // the address was on the list at the last look
	alone     bool  // at some time no other process had it
	warned    bool  // of another process
}

// keepAlive lists the node, calls listed, and keeps it listed until that fails or ctx ends.
func (l *registration) keepAlive(ctx context.Context, listed func()) error {
	c, err := l.registry.connect(ctx)
	if err != nil {
		return l.registry.wrap("list "+l.node.String(), err)
	}
	defer c.close()
	if err = l.registerAndWait(ctx, c); err == nil {
		listed()
		err = l.watch(ctx, c)
	}
	if ctx.Err() != nil {
		l.lastError = l.deregister(ctx, c)
		l.entered = l.lastError != nil
		return ctx.Err()
	}
	l.lastError = err
	return l.registry.wrap("keep "+l.node.String()+" on the list", err)
}

// registerAndWait registers the node and returns when it is on the list, which Nacos renews twice a second. Where it does
// not appear somebody has disabled it in Nacos, and that is to remain so.
func (l *registration) registerAndWait(ctx context.Context, c *connection) error {
	if err := l.registry.subscribe(ctx, c); err != nil {
		return err
	}
	if err := l.register(ctx, c, "registerInstance"); err != nil {
		return err
	}
	err := l.await(ctx, c, func(mine, other bool) bool { return mine || other })
	if errors.Is(err, errUnchanged) {
		l.registry.cfg.Logger.Warn("this node is registered in Nacos but not on the list; is it disabled there?", "node", l.node.String(), "service", l.registry.place())
		return nil
	}
	return err
}

// register sends an instance's request: registerInstance or deregisterInstance.
func (l *registration) register(ctx context.Context, c *connection, kind string) error {
	l.entered = true
	_, err := c.call(ctx, "InstanceRequest", struct {
		service
		Type     string   `json:"type"`
		Instance instance `json:"instance"`
	}{l.registry.service(), kind, l.node})
	return err
}

// errUnchanged reports that the list has not become what await was to wait for.
var errUnchanged = errors.New("the list does not change")

// await looks at the list until it is as wanted.
func (l *registration) await(ctx context.Context, c *connection, wanted func(mine, other bool) bool) error {
	for late := time.Now().Add(naming.RequestWait); ; {
		mine, other, err := l.owners(ctx, c)
		switch {
		case err != nil:
			return err
		case wanted(mine, other):
			return nil
		case time.Now().After(late):
			return errUnchanged
		}
		if sleep.For(ctx, retryDelay) != nil {
			return ctx.Err()
		}
	}
}

// owners reports whether this process and another one are on the list under the node's address.
func (l *registration) owners(ctx context.Context, c *connection) (mine, other bool, err error) {
	nodes, err := l.registry.nodes(ctx, c)
	own, _ := naming.FromSeata(l.node.String())
	for _, node := range nodes {
		if address, err := naming.FromSeata(node.String()); err != nil || address != own {
			continue
		}
		if node.Metadata[processKey] == l.node.Metadata[processKey] {
			mine = true
		} else {
			other = true
		}
	}
	l.present = mine || other
	l.alone = l.alone || mine && !other
	return mine, other, err
}

// watch watches the entry until something goes wrong or ctx ends.
func (l *registration) watch(ctx context.Context, c *connection) error {
	ping := time.NewTicker(pingAfter)
	defer ping.Stop()
	for next := c.next(); ; {
		select {
		case <-next:
			next = c.next()
		case <-ping.C:
		case <-c.ended:
			return errors.New("the connection is lost")
		case <-ctx.Done():
			return ctx.Err()
		}
		before := l.present
		_, other, err := l.owners(ctx, c)
		if err != nil {
			return err
		}
		if other && l.alone && !l.warned {
			l.warned = true
			l.registry.cfg.Logger.Warn("another process is listed in Nacos under this node's address; give each process its own advertised address", "node", l.node.String(), "service", l.registry.place())
		}
		// Once: an entry that somebody has disabled is not on the list either.
		if before && !l.present {
			if err := l.register(ctx, c, "registerInstance"); err != nil {
				return err
			}
		}
	}
}

// deregister takes the node off the list and returns when it is gone, or why that is not known.
func (l *registration) deregister(ctx context.Context, c *connection) error {
	ctx = context.WithoutCancel(ctx)
	if err := l.register(ctx, c, "deregisterInstance"); err != nil {
		return err
	}
	err := l.await(ctx, c, func(mine, _ bool) bool { return !mine })
	if errors.Is(err, errUnchanged) { // a list that somebody has fixed
		return nil
	}
	return err
}
