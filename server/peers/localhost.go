package peers

import "github.com/qiao-tx/qiao/protocol"

// A phase-two request for a database on localhost may go to another application at the same IP address, which behind a
// load balancer may be another machine. It may also go to any replica of the same application, because replicas may reach
// one database through local proxies. This file tells the machines apart by the databases that Go clients report, and
// warns if a request goes to another application nevertheless.

// maxApart limits Channel.apart, which grows with each connection of another client.
const maxApart = 10_000

// recordApart notes which clients have a different database on localhost than c. The note outlives their connections,
// because c can get their requests only when they are gone. The caller must hold the registry's lock.
func (c *Channel) recordApart(resource string) {
	if !isLocal(resource) {
		return
	}
	for _, other := range c.registry.locatedChannels(resource) {
		if other.hostKey.ip == c.hostKey.ip || other.hostKey.application == c.hostKey.application {
			c.updateApart(other, resource)
			other.updateApart(c, resource)
		}
	}
}

func (c *Channel) updateApart(other *Channel, resource string) {
	key := c.apartKeyOf(other.Identity().ClientID, resource)
	own, theirs := c.locations[resource], other.locations[resource]
	if own.identity() == theirs.identity() { // for example, the other client has followed a failover
		delete(c.apart, key)
	}
	if !own.isNamesake(theirs) {
		return
	}
	if c.apart == nil || len(c.apart) >= maxApart {
		c.apart = make(map[apartKey]string)
	}
	c.apart[key] = own.identity()
}

// apartKey identifies the database that an owner knows by a resource ID. The owner is another application, or the client
// ID of a replica of the channel's own application.
type apartKey struct{ owner, resource string }

func (c *Channel) apartKeyOf(clientID, resource string) apartKey {
	if application, _ := splitClientID(clientID); application != c.hostKey.application {
		return apartKey{application, resource}
	}
	return apartKey{clientID, resource}
}

// isApartFrom reports whether c is known to have another database than clientID. The caller must hold the registry's lock.
func (c *Channel) isApartFrom(clientID, resource string) bool {
	if len(c.apart) == 0 {
		return false
	}
	identity, marked := c.apart[c.apartKeyOf(clientID, resource)]
	return marked && identity == c.locations[resource].identity()
}

// warnOfLocalDatabase logs a warning, once, if a rollback in a database on localhost goes to another application.
// Refusing that would stall the rollbacks of applications that do share a machine.
func (r *Registry) warnOfLocalDatabase(c *Channel, req *request) {
	if _, isRollback := req.order.(*protocol.BranchRollback); !isRollback || req.clientID == "" {
		return
	}
	application, _ := splitClientID(req.clientID)
	if c.Identity().ApplicationID == application || !isLocal(req.resourceID) {
		return
	}
	r.warnedOfLocal.Do(func() {
		r.logger.Warn("a rollback in a database on localhost goes to another application at the same address",
			"resource", protocol.HideCredentials(req.resourceID), "owner", req.clientID, "client", c.Identity().ClientID,
			"remedy", "behind a load balancer this may be another machine, which undoes nothing: give each database a name of its own")
	})
}
