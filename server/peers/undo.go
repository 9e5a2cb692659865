package peers

import (
	"context"
	"time"

	"github.com/qiao-tx/qiao/protocol"
)

// DeleteUndoLogsEvery calls DeleteUndoLogs after delay, and then once per period until ctx is done. Each time it calls
// days to get the retention, and skips the round if days returns false.
func (r *Registry) DeleteUndoLogsEvery(ctx context.Context, delay, period time.Duration, days func(context.Context) (n int16, ok bool)) {
	timer := time.NewTimer(delay)
	defer timer.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-timer.C:
			if n, ok := days(ctx); ok {
				r.DeleteUndoLogs(n)
			}
			timer.Reset(period)
		}
	}
}

// DeleteUndoLogs asks one client of each resource to delete the undo records that are older than days. It handles only
// this node's clients, and leaves the clients of other nodes to those nodes.
//
// The request has no response. If it cannot be sent, the next call makes up for it. Clients older than Seata 0.8 do not
// know the message, and are never sent it.
func (r *Registry) DeleteUndoLogs(days int16) {
	cleaners := make(map[string]*Channel)
	silentDatabases := 0
	r.mu.RLock()
	for resource := range r.resources {
		c := r.cleanerOf(resource)
		if c == nil {
			continue
		}
		cleaners[resource] = c
		// Only the Go SDK reports the records. Other clients delete them silently.
		if _, isDatabase := databaseOf(resource); isDatabase && !c.Capabilities().GoSDK() {
			silentDatabases++
		}
	}
	r.mu.RUnlock()
	if silentDatabases > 0 {
		r.logger.Info("clients that do not report them are told to delete old undo records; "+
			"if the store has lost writes, run `qiao doctor --dsn` on their databases before the records are that old", "databases", silentDatabases, "days", days)
	}
	for resource, c := range cleaners {
		m := &protocol.UndoLogDelete{Type: protocol.TypeAT, ResourceID: resource, SaveDays: days}
		if err := c.conn.Send(m); err != nil {
			r.logger.Info("a resource manager was not told to delete old undo logs",
				"client", c.Identity().ClientID, "resource", protocol.HideCredentials(resource), "error", err)
		}
	}
}

// cleanerOf returns the channel (client connection) that should delete a resource's
// old undo records, as ranked by undoCleanerRank. It returns nil if there is none,
// or if the best channel is connected to another node. The caller must hold r.mu.
func (r *Registry) cleanerOf(resource string) *Channel {
	var best *Channel
	for _, h := range r.resources[resource] {
		for c := range h.latest() {
			if !c.serves(resource) || !c.knowsUndoLogDelete() {
				continue
			}
			if best == nil || c.undoCleanerRank(resource) > best.undoCleanerRank(resource) {
				best = c
			}
		}
	}
	if best == nil || best.conn == nil {
		return nil
	}
	return best
}

// undoCleanerRank ranks a client by how carefully it deletes a resource's old undo records. A higher rank is better.
//
// Java clients delete the records silently. The Go SDK reports them, and keeps them longer unless it lacks
// safeguards. So the rank is the sum of these points:
//   - 1 for a client of this node;
//   - 2 for a client that has reported its database's identity, which shows that it uses AT mode;
//   - for such a client of this node that uses the Go SDK, 1 if it lacks safeguards, and otherwise 2.
func (c *Channel) undoCleanerRank(resource string) (rank int) {
	if c.conn != nil {
		rank++
	}
	if _, underAT := c.locations[resource]; !underAT { // A Go service under XA would ignore the request.
		return rank
	}
	rank += 2
	switch {
	case c.conn == nil || !c.Capabilities().GoSDK():
		return rank
	case c.lacksSafeguards:
		return rank + 1
	}
	return rank + 2
}

// knowsUndoLogDelete reports whether the client understands the message UndoLogDelete. A client without a version is
// not one of Seata's own, and is assumed to be recent.
func (c *Channel) knowsUndoLogDelete() bool {
	v := c.identity.Load().Version
	return v == 0 || v >= versionUndoLogDelete
}
