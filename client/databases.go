package client

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/qiao-tx/qiao/internal/hazard"
	"github.com/qiao-tx/qiao/protocol/ext"
)

// maxDatabaseListBytes limits the length, in bytes, of each list that describeDatabases adds to a registration. It keeps the
// head map within the size that a frame allows.
const maxDatabaseListBytes = 28 << 10

// describeDatabases adds two lists to hello, the headers with which the client
// registers the resources ids. One list has the identity of each resource's
// database. The other has each resource's sighting: its latest observation of which
// server is that database's primary. The coordinator uses them to detect databases
// with several resource ids, and failovers. If the lists are too long for one
// registration, describeDatabases adds nothing and returns false.
func (c *Client) describeDatabases(hello *ext.Hello, ids []string) (fits bool) {
	sightings := make([]string, len(ids))
	for i, id := range ids {
		sightings[i] = c.resources.Sighting(id).Text(time.Now())
	}
	databases := joinUnlessAllEmpty(c.resources.DatabaseIDs(ids))
	servers := joinUnlessAllEmpty(sightings)
	if max(len(databases), len(servers)) >= maxDatabaseListBytes {
		return false
	}
	hello.Databases = databases
	hello.Servers = servers
	return true
}

func joinUnlessAllEmpty(texts []string) string {
	all := strings.Join(texts, ",")
	if strings.Trim(all, ",") == "" {
		return ""
	}
	return all
}

// announce reports the hazards, which are signs that a transaction may not be
// atomic, and registers a resource again in the background. The new registration
// gives the nodes the resource's latest observation of its database. A resource
// calls it through the callback of ext.Sighter.AnnounceBy.
func (c *Client) announce(id string, hazards []ext.Hazard) {
	for _, h := range hazards {
		hazard.Report(hazard.NewContext(context.Background(), &c.hazards.Client), h)
	}
	c.pool.mu.Lock()
	links := slices.Clone(c.pool.links)
	c.pool.mu.Unlock()
	for _, l := range links {
		if !l.isQiao() {
			continue
		}
		c.spawn(func() {
			ctx, cancel := context.WithTimeout(context.Background(), c.cfg.ConnectTimeout)
			defer cancel()
			// If this fails, the next connection sends the same information.
			_ = c.registerResources(ctx, l, []string{id})
		})
	}
}
