package peers

import (
	"maps"
	"slices"
	"time"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/server/txn"
)

// Client describes a registered channel, which is one client's connection, for
// display to operators.
type Client struct {
	Identity
	// Node is the coordinator node that the client is connected to. It is empty for this node.
	Node string
	// Resources lists the IDs of the resources that the channel serves, sorted.
	Resources []string
	Since     time.Time
	// LacksSafeguards is the result of ext.Hello.LacksSafeguards. It is false for the clients of other nodes.
	LacksSafeguards bool
}

// SetLacksSafeguards records the result of ext.Hello.LacksSafeguards for the client's registration.
func (c *Channel) SetLacksSafeguards(lacks bool) {
	c.registry.mu.Lock()
	defer c.registry.mu.Unlock()
	c.lacksSafeguards = lacks
}

// Clients lists the registered channels in the order in which they were opened. Of the clients of other nodes, only the
// resource managers are included.
func (r *Registry) Clients() []Client {
	r.mu.RLock()
	defer r.mu.RUnlock()
	channels := slices.SortedFunc(maps.Keys(r.channels), func(a, b *Channel) int { return int(a.number) - int(b.number) })
	all := make([]Client, 0, len(channels))
	for _, c := range channels {
		all = append(all, Client{
			Identity: *c.identity.Load(), Node: c.node, Resources: slices.Sorted(maps.Keys(c.resources)), Since: c.since,
			LacksSafeguards: c.lacksSafeguards,
		})
	}
	return all
}

// Serves reports whether Send would find a client for a phase-two request. It is always true for a branch that was
// enlisted over HTTP, which needs no connected client.
func (r *Registry) Serves(resourceID, clientID string, reach txn.Reach) bool {
	return protocol.IsHTTPClient(clientID) || r.choose(resourceID, clientID, reach) != nil
}

// Has reports whether the resource manager with the given client ID is connected.
func (r *Registry) Has(clientID string) bool {
	r.mu.RLock()
	defer r.mu.RUnlock()
	return len(r.clients[clientID]) > 0
}

// HasApplication reports whether any process of an application is connected.
func (r *Registry) HasApplication(id string) bool {
	r.mu.RLock()
	defer r.mu.RUnlock()
	for c := range r.channels {
		if who := c.identity.Load(); who != nil && who.ApplicationID == id {
			return true
		}
	}
	return false
}

// Served returns the sorted IDs of the resources that connected clients serve.
func (r *Registry) Served() []string {
	r.mu.RLock()
	defer r.mu.RUnlock()
	return slices.Sorted(maps.Keys(r.resources))
}
