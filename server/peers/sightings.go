package peers

import (
	"fmt"
	"strings"
	"time"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
)

// maxSightings bounds the sightings, which outlast their connections.
const maxSightings = 4 * MaxResources

// sightingKey has the application, because a resource id such as db:5432/app may mean a database in each namespace.
// It has the node, so that each reports the fail-overs of its own clients.
type sightingKey struct {
	hostKey
	resource string
}

func keyOfSighting(host hostKey, resource string) sightingKey {
	if !isLocal(resource) {
		host = hostKey{application: host.application, node: host.node}
	}
	return sightingKey{host, resource}
}

// Location is what a client has said of the database behind a resource: the elements of ext.Hello's lists.
type Location struct {
	Database string
	Server   ext.Sighting
}

// noteLocations keeps a registration's news for the other nodes.
func (c *Channel) noteLocations(resourceIDs string, hello ext.Hello) {
	c.registry.mu.Lock()
	defer c.registry.mu.Unlock()
	databases, servers := strings.Split(hello.Databases, ","), strings.Split(hello.Servers, ",")
	for i, resource := range splitResources(resourceIDs) {
		if i >= len(databases) || databases[i] == "" || !c.serves(resource) {
			continue
		}
		l := Location{Database: databases[i]}
		if i < len(servers) {
			l.Server = ext.ParseSighting(servers[i], time.Now())
		}
		if c.locations == nil {
			c.locations = make(map[string]Location)
		}
		c.locations[resource] = l
		c.changed()
	}
}

// ObserveRemote is Observe for a client of another node, which reports the hazards and asks for fresh identities.
func (c *Channel) ObserveRemote(resourceIDs string, hello ext.Hello) {
	c.sight(resourceIDs, hello.Servers)
	c.locate(resourceIDs, hello.Databases)
}

// Observe records what a registration says of the databases behind its resources (comma-separated), and returns the
// hazards that this reveals.
func (c *Channel) Observe(resourceIDs string, hello ext.Hello) []ext.Hazard {
	c.noteLocations(resourceIDs, hello)
	hazards := c.sight(resourceIDs, hello.Servers)
	changed, doubles := c.locate(resourceIDs, hello.Databases)
	for _, names := range doubles {
		hazards = append(hazards, ext.Hazard{Kind: ext.HazardTwoNames, Cause: fmt.Sprintf(
			"%s and %s are one database, and their row locks conflict only from now on",
			protocol.HideCredentials(names[0]), protocol.HideCredentials(names[1]))})
	}
	for resource := range c.maybeOutdated(changed) {
		for _, other := range c.registry.candidates(resource, "") {
			if other.Capabilities().Has(ext.Listed) { // an older client may log an error
				other.inquire(ext.Inquiry{Resource: resource, Type: protocol.TypeAT}, make(chan ext.Report, 1))
			}
		}
	}
	return hazards
}

// sight reports a new process that sees another server than the one before it. One that lives through the change reports
// that itself.
func (c *Channel) sight(resourceIDs, servers string) (hazards []ext.Hazard) {
	r, now := c.registry, time.Now()
	r.mu.Lock()
	defer r.mu.Unlock()
	ids, texts := splitResources(resourceIDs), strings.Split(servers, ",")
	for i, resource := range ids[:min(len(ids), len(texts))] {
		key, seen := keyOfSighting(c.hostKey, resource), ext.ParseSighting(texts[i], now)
		before := r.sightings[key]
		if seen.Server == "" || seen.At.Before(before.At) {
			continue
		}
		if seen.Replaces(before) && !seen.Reported {
			hazards = append(hazards, ext.FailoverHazard(resource, before.At, seen.At))
		}
		if len(r.sightings) >= maxSightings {
			clear(r.sightings) // those in use are announced again
		}
		r.sightings[key] = seen
	}
	return hazards
}

// maybeOutdated returns the resources that share a server with one of the channel's, but seem to be another database,
// and those of the channel. The server may have restarted between their looks at it.
func (c *Channel) maybeOutdated(resources []string) map[string]bool {
	r := c.registry
	r.mu.RLock()
	defer r.mu.RUnlock()
	found := make(map[string]bool)
	for _, resource := range resources {
		server := r.sightings[keyOfSighting(c.hostKey, resource)].Server
		for key, seen := range r.sightings {
			if database := r.databases[key.resource]; seen.Server == server && database != "" && database != r.databases[resource] {
				found[key.resource], found[resource] = true, true
			}
		}
	}
	return found
}
