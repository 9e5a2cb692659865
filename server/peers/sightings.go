package peers

import (
	"fmt"
	"iter"
	"slices"
	"strings"
	"time"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
)

// This file records which database is behind each resource ID, as clients report it
// when they register on their connection (a channel). The registration's ext.Hello
// has two lists in the order of the resource IDs: an identity of each database, and
// a sighting of its current primary server.
//
// Comparing these reports reveals hazards, which are signs that transactions may not
// be atomic. A database may have failed over to another server and lost committed
// work, or two resource IDs may name one database. When reports disagree, one of
// them may just be outdated. The clients are then sent an inquiry, which makes them
// read the identity again and register anew.

// maxSightings limits the number of sightings, which are kept after their connections close. A sighting is a client's
// report of which server was a database's primary at a given time.
const maxSightings = 4 * MaxResources

// sightingKey identifies the database that a sighting is about. It includes the
// application, because a resource ID such as db:5432/app may refer to a different
// database in each Kubernetes namespace. It includes the node, so that each node
// reports the failovers of its own clients.
type sightingKey struct {
	hostKey
	resource string
}

// keyOfSighting returns the key for a host's sighting. The host's IP address is part of the key only for a database on
// localhost.
func keyOfSighting(host hostKey, resource string) sightingKey {
	if !isLocal(resource) {
		host = hostKey{application: host.application, node: host.node}
	}
	return sightingKey{host, resource}
}

// Location describes the database behind a resource, as a client has reported it in the lists of ext.Hello.
type Location struct {
	Database string
	Server   ext.Sighting
	// since is when the client first saw this identity.
	since time.Time
}

// recordLocations stores the locations from a registration on the channel. It returns the resources whose database is new
// to the channel or has changed.
func (c *Channel) recordLocations(resourceIDs string, hello ext.Hello) (moved []string) {
	c.registry.mu.Lock()
	defer c.registry.mu.Unlock()
	for resource, l := range locationsOf(resourceIDs, hello) {
		if !c.serves(resource) {
			continue
		}
		before := c.locations[resource]
		l.since = before.since
		if l.Database != before.Database || l.identity() != before.identity() {
			l.since = l.Server.At
			moved = append(moved, resource)
		}
		if c.locations == nil {
			c.locations = make(map[string]Location)
		}
		c.locations[resource] = l
		c.recordApart(resource)
		c.notifyWatches()
	}
	return moved
}

// locationsOf yields each resource in the comma-separated resourceIDs for which hello reports a database, with its
// location. Only AT resources have a location.
func locationsOf(resourceIDs string, hello ext.Hello) iter.Seq2[string, Location] {
	return func(yield func(string, Location) bool) {
		databases := strings.Split(hello.Databases, ",")
		servers := strings.Split(hello.Servers, ",")
		for i, resource := range splitResources(resourceIDs) {
			if i >= len(databases) || databases[i] == "" {
				continue
			}
			l := Location{Database: databases[i]}
			if i < len(servers) {
				l.Server = ext.ParseSighting(servers[i], time.Now())
			}
			if !yield(resource, l) {
				return
			}
		}
	}
}

// ObserveRemote is like Observe for a client of another node. It leaves it to that node to report hazards and to
// refresh identities that may be outdated.
func (c *Channel) ObserveRemote(resourceIDs string, hello ext.Hello) {
	c.confirmNamesakes(c.recordLocations(resourceIDs, hello))
	c.recordSightings(resourceIDs, hello.Servers)
	c.recordDatabases(resourceIDs, hello)
}

// Observe records the databases that a registration reports for its resources (comma-separated). It returns the hazards
// that this reveals: a failover, or two resource IDs for one database.
func (c *Channel) Observe(resourceIDs string, hello ext.Hello) []ext.Hazard {
	moved := c.recordLocations(resourceIDs, hello)
	c.confirmNamesakes(moved)
	hazards := c.recordSightings(resourceIDs, hello.Servers)
	changed, doubles := c.recordDatabases(resourceIDs, hello)
	for _, names := range doubles {
		hazards = append(hazards, ext.Hazard{Kind: ext.HazardTwoNames, Cause: fmt.Sprintf(
			"%s and %s are one database, and their row locks conflict only from now on",
			protocol.HideCredentials(names[0]), protocol.HideCredentials(names[1]))})
	}
	// Keep only the resources whose database is new to this channel. The
	// registration that follows an inquiry repeats the channel's known database, and
	// must not cause another inquiry. That would repeat forever while two databases
	// share one resource ID.
	changed = slices.DeleteFunc(changed, func(resource string) bool { return !slices.Contains(moved, resource) })
	for resource := range c.maybeOutdated(changed) {
		for _, other := range c.registry.candidates(resource, "") {
			other.askForLocation(resource)
		}
	}
	return hazards
}

// askForLocation asks the client to read the identity of a resource's database again, and to register the result.
func (c *Channel) askForLocation(resource string) {
	// Nobody reads the report. The result arrives as a new registration.
	c.inquire(ext.Inquiry{Resource: resource, Type: protocol.TypeAT}, make(chan ext.Report, 1))
}

// recordSightings records the database servers that a registration reports. It returns a failover hazard if a new process sees a
// different server than its predecessor did. A process that lives through a failover reports the hazard itself.
func (c *Channel) recordSightings(resourceIDs, servers string) (hazards []ext.Hazard) {
	r := c.registry
	now := time.Now()
	r.mu.Lock()
	defer r.mu.Unlock()
	ids := splitResources(resourceIDs)
	texts := strings.Split(servers, ",")
	for i, resource := range ids[:min(len(ids), len(texts))] {
		key := keyOfSighting(c.hostKey, resource)
		seen := ext.ParseSighting(texts[i], now)
		before := r.sightings[key]
		if seen.Server == "" || seen.At.Before(before.At) {
			continue
		}
		if seen.Replaces(before) && !seen.Reported {
			hazards = append(hazards, ext.FailoverHazard(resource, before.At, seen.At))
		}
		if len(r.sightings) >= maxSightings {
			clear(r.sightings) // Clients announce the databases that are still in use again.
		}
		r.sightings[key] = seen
	}
	return hazards
}

// maybeOutdated finds resources whose database identities may be outdated. If one of the given resources is on the same
// server as another resource but appears to be a different database, both are returned. The server may have restarted
// between the two sightings.
func (c *Channel) maybeOutdated(resources []string) map[string]bool {
	r := c.registry
	r.mu.RLock()
	defer r.mu.RUnlock()
	found := make(map[string]bool)
	for _, resource := range resources {
		own := r.sightings[keyOfSighting(c.hostKey, resource)]
		for key, seen := range r.sightings {
			database := r.databases[key.resource].Database
			sameCatalog := own.Catalog != "" && own.Catalog == seen.Catalog
			differentDatabase := database != "" && database != r.databases[resource].Database
			if seen.Server == own.Server && !sameCatalog && differentDatabase {
				found[key.resource] = true
				found[resource] = true
			}
		}
	}
	return found
}
