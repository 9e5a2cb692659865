package peers

import "github.com/qiao-tx/qiao/protocol"

// A phase-two request for a database on localhost may go to another application at the same IP address. Behind a load
// balancer, all machines have the same address. This file tells them apart by the databases that Go clients report,
// and warns if such a request is sent nevertheless.

// recordApart notes which other applications at c's address have a different database on localhost. The note outlives
// their connections, because c can get their requests only when they are gone. The caller must hold the registry's lock.
func (c *Channel) recordApart(resource string) {
	if !isLocal(resource) {
		return
	}
	for _, other := range c.registry.locatedChannels(resource) {
		neighbours := other.hostKey.ip == c.hostKey.ip && other.hostKey.application != c.hostKey.application
		if neighbours && c.locations[resource].isNamesake(other.locations[resource]) {
			c.markApart(other, resource)
			other.markApart(c, resource)
		}
	}
}

func (c *Channel) markApart(other *Channel, resource string) {
	if c.apart == nil {
		c.apart = make(map[applicationResource]string)
	}
	c.apart[applicationResource{other.hostKey.application, resource}] = c.locations[resource].identity()
}

// applicationResource identifies the database that one application knows by a resource ID.
type applicationResource struct{ application, resource string }

// isApartFrom reports whether c is known to have another database than the application of clientID. The caller must
// hold the registry's lock.
func (c *Channel) isApartFrom(clientID, resource string) bool {
	if len(c.apart) == 0 {
		return false
	}
	application, _ := splitClientID(clientID)
	identity, marked := c.apart[applicationResource{application, resource}]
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
