package peers

import (
	"context"
	"time"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
)

// DeleteUndoLogsEvery calls DeleteUndoLogs after delay, and then once per period until ctx is done.
func (r *Registry) DeleteUndoLogsEvery(ctx context.Context, delay, period time.Duration, days int16) {
	timer := time.NewTimer(delay)
	defer timer.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-timer.C:
			r.DeleteUndoLogs(days)
			timer.Reset(period)
		}
	}
}

// DeleteUndoLogs asks one client of each resource to delete the markers in undo_log that are older than days, and to
// report old undo records. It handles only this node's clients. The request has no response. If it cannot be sent, the
// next call makes up for it.
//
// Clients without ext.KeepsUndo, such as Seata's, are never asked. They would delete the old undo records too, which may
// be the only way to undo a transaction that is still open, or that the store has lost.
func (r *Registry) DeleteUndoLogs(days int16) {
	cleaners := make(map[string]*Channel)
	r.mu.RLock()
	for resource := range r.resources {
		if c := r.cleanerOf(resource); c != nil {
			cleaners[resource] = c
		}
	}
	r.mu.RUnlock()
	for resource, c := range cleaners {
		m := &protocol.UndoLogDelete{Type: protocol.TypeAT, ResourceID: resource, SaveDays: days}
		if err := c.conn.Send(m); err != nil {
			r.logger.Info("a resource manager was not told to delete old markers in undo_log",
				"client", c.Identity().ClientID, "resource", protocol.HideCredentials(resource), "error", err)
		}
	}
}

// cleanerOf returns a channel (client connection) of this node that may clean a resource's undo_log, or nil. It prefers a
// client that has reported its database's identity, which shows that it uses AT. A service under XA would ignore the
// request. The caller must hold r.mu.
func (r *Registry) cleanerOf(resource string) (cleaner *Channel) {
	for _, h := range r.resources[resource] {
		for c := range h.latest() {
			if c.conn == nil || !c.serves(resource) || !c.Capabilities().Has(ext.KeepsUndo) {
				continue
			}
			if _, underAT := c.locations[resource]; underAT {
				return c
			}
			cleaner = c
		}
	}
	return cleaner
}
