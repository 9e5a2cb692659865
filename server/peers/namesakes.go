package peers

import (
	"cmp"
	"maps"
	"slices"
)

// This file finds a configuration mistake: two services use the same resource ID,
// such as jdbc:mysql://db:3306/app, but that name leads each of them to a different
// database.
//
// Each client connection, called a channel, reports a Location for its resources.
// The Location holds identifiers that the client has read from the database, and the
// time of that reading, called a sighting.

// Namesakes describes two different databases that services use under the same resource ID.
//
// Different database identities alone do not prove this, because an idle service does not notice a restart or a
// failover. The services are therefore asked to read the identity again, and the databases count as different only if
// both identities have existed at the same time.
type Namesakes struct {
	Name         string
	Applications [2]string
}

// identity returns a value that distinguishes databases. It is the same for all nodes of a database cluster, and for
// all schemas of a PostgreSQL database. It is empty if different servers might serve the same database.
func (l Location) identity() string {
	// Cluster identifies a replication cluster, and Catalog a PostgreSQL database.
	// Without them, the database's own identifier is used, but only if the client
	// has reported which server is the primary.
	if id := cmp.Or(l.Server.Cluster, l.Server.Catalog); id != "" || l.Server.Server == "" {
		return id
	}
	return l.Database
}

// differs reports whether two locations appear to be different databases. A PostgreSQL standby has no catalog, and the
// query for it may fail. An identity without a catalog cannot be compared with an identity that has one.
func (l Location) differs(other Location) bool {
	bothKnown := l.identity() != "" && other.identity() != ""
	sameFormat := (l.Server.Catalog == "") == (other.Server.Catalog == "")
	return bothKnown && sameFormat && l.identity() != other.identity()
}

// coexists reports whether both locations have existed at the same time, that is, each was seen after the first
// sighting of the other.
func (l Location) coexists(other Location) bool {
	return l.Server.At.After(other.since) && other.Server.At.After(l.since)
}

// isNamesake reports whether two locations of one resource are proven to be different databases.
func (l Location) isNamesake(other Location) bool { return l.differs(other) && l.coexists(other) }

// locatedChannels returns the channels that have reported the location of a resource's database. The caller must hold
// r.mu.
func (r *Registry) locatedChannels(resource string) (all []*Channel) {
	for _, h := range r.resources[resource] {
		for c := range h.latest() {
			if _, known := c.locations[resource]; known {
				all = append(all, c)
			}
		}
	}
	return all
}

// confirmNamesakes finds the clients that report a different database than c for one of the resources. It asks them,
// and c, to read their database's identity again. Only clients of this node are asked.
func (c *Channel) confirmNamesakes(resources []string) {
	r := c.registry
	for _, resource := range resources {
		r.mu.RLock()
		own := c.locations[resource]
		others := slices.DeleteFunc(r.locatedChannels(resource), func(other *Channel) bool { return !own.differs(other.locations[resource]) })
		r.mu.RUnlock()
		if len(others) > 0 {
			others = append(others, c) // c's own sighting may be the outdated one.
		}
		for _, other := range others {
			if other.node == "" {
				other.askForLocation(resource)
			}
		}
	}
}

// Namesakes lists the resource IDs that refer to more than one database, in alphabetical order.
func (r *Registry) Namesakes() (all []Namesakes) {
	r.mu.RLock()
	defer r.mu.RUnlock()
	for _, resource := range slices.Sorted(maps.Keys(r.resources)) {
		channels := r.locatedChannels(resource)
		slices.SortFunc(channels, func(a, b *Channel) int { return cmp.Compare(a.hostKey.application, b.hostKey.application) })
		for i, c := range channels {
			own := c.locations[resource]
			later := channels[i+1:]
			j := slices.IndexFunc(later, func(other *Channel) bool {
				return own.isNamesake(other.locations[resource])
			})
			if j >= 0 {
				all = append(all, Namesakes{Name: resource, Applications: [2]string{c.hostKey.application, later[j].hostKey.application}})
				break
			}
		}
	}
	return all
}
