package peers

import (
	"maps"
	"net/netip"
	"slices"

	"github.com/qiao-tx/qiao/protocol"
)

// Watch collects changes of the resource managers that are connected to this node.
// Each such connection is a [Channel], not to be confused with a Go channel. The
// Watch holds each changed Channel once, however often it has changed. A slow reader
// therefore misses no Channel and never blocks the registry.
type Watch struct {
	registry *Registry
	wake     chan struct{} // has capacity 1, and signals that dirty is not empty
	dirty    map[*Channel]struct{}
}

// Watch starts a watch, in which all current resource managers initially count as changed. The caller must close it.
func (r *Registry) Watch() *Watch {
	r.mu.Lock()
	defer r.mu.Unlock()
	w := &Watch{registry: r, wake: make(chan struct{}, 1), dirty: make(map[*Channel]struct{})}
	r.watches[w] = struct{}{}
	for c := range r.channels {
		w.markChanged(c)
	}
	return w
}

// Close ends the watch.
func (w *Watch) Close() {
	w.registry.mu.Lock()
	defer w.registry.mu.Unlock()
	delete(w.registry.watches, w)
}

// Changed returns a Go channel that receives a value when there are changes for Take to return.
func (w *Watch) Changed() <-chan struct{} { return w.wake }

// LocalRM is a snapshot of a resource manager that is connected to this node.
type LocalRM struct {
	Channel *Channel
	// Gone is true if the connection has ended. The fields below are then not set.
	Gone bool
	// Who is the identity that the client registered with.
	Who protocol.Identity
	// Address is the client's end of the connection.
	Address netip.AddrPort
	// Resources lists the IDs of the resources that the client serves, sorted.
	Resources []string
	// Locations maps a resource ID to the database that the client has reported for it, if any.
	Locations map[string]Location
	// Unnamed is true if the client may also serve resources that it has not named; see Channel.RegisterUnnamed.
	Unnamed bool
}

// Take returns the resource managers that changed since the last Take, in the
// order of their channels' numbers.
func (w *Watch) Take() []LocalRM {
	w.registry.mu.Lock()
	defer w.registry.mu.Unlock()
	all := make([]LocalRM, 0, len(w.dirty))
	for c := range w.dirty {
		all = append(all, c.snapshot())
	}
	clear(w.dirty)
	slices.SortFunc(all, func(a, b LocalRM) int { return int(a.Channel.number) - int(b.Channel.number) })
	return all
}

// snapshot returns a snapshot of the channel. The caller must hold Registry.mu.
func (c *Channel) snapshot() LocalRM {
	if c.closed {
		return LocalRM{Channel: c, Gone: true}
	}
	id := c.identity.Load()
	return LocalRM{
		Channel: c, Address: c.remote, Resources: slices.Sorted(maps.Keys(c.resources)), Locations: maps.Clone(c.locations), Unnamed: c.unnamed,
		Who: protocol.Identity{Version: id.Version.String(), ApplicationID: id.ApplicationID, Group: id.Group},
	}
}

// notifyWatches notifies all watches that the channel has changed. The caller must hold Registry.mu.
func (c *Channel) notifyWatches() {
	for w := range c.registry.watches {
		w.markChanged(c)
	}
}

// markChanged marks a channel as changed, if it belongs to a resource manager of this node. The caller must hold Registry.mu.
func (w *Watch) markChanged(c *Channel) {
	if id := c.identity.Load(); c.node != "" || id == nil || !id.RM {
		return
	}
	w.dirty[c] = struct{}{}
	select {
	case w.wake <- struct{}{}:
	default:
	}
}
