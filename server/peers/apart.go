package peers

import "github.com/qiao-tx/qiao/protocol"

// One resource ID may name different databases: localhost on two machines, or db:3306/app in two Kubernetes namespaces. A
// rollback on the wrong database finds nothing to undo. So a phase-two request never goes to a client whose database is
// proven to differ from that of the branch's owner (namesakes.go). Only Go clients report their database.

// maxApart limits Channel.apart, which grows with each connection of another client.
const maxApart = 10_000

// recordApart notes which clients have a different database than c. The note outlives their connections,
// because c can get their requests only when they are gone. The caller must hold the registry's lock.
func (c *Channel) recordApart(resource string) {
	for _, other := range c.registry.locatedChannels(resource) {
		c.updateApart(other, resource)
		other.updateApart(c, resource)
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
