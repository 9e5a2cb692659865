package coordinator

import (
	"cmp"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/server/operator"
	"github.com/qiao-tx/qiao/storage"
)

// Trouble holds this node's diagnostics about the obstacles that keep transactions from finishing.
type Trouble struct {
	// Parked lists the transactions that wait for an operator, and Retrying the transactions that wait for a service.
	// Both are sorted XIDs.
	Parked, Retrying []string
	// Away lists the unreachable or failing resources that transactions are waiting for.
	Away []operator.Away
	// Waits lists the transactions that are waiting for rows locked by other transactions.
	Waits []operator.Wait
	// Blockers lists the transactions whose locks have recently caused requests to be refused.
	Blockers []Blocker
	// HotRows lists the rows with the most lock conflicts recently.
	HotRows []operator.HotRow
	// Late summarizes the transactions that have recently timed out.
	Late Late
}

// Trouble returns the current diagnostics.
func (c *Coordinator) Trouble() Trouble {
	var t Trouble
	c.parked.mu.Lock()
	t.Parked = slices.Collect(maps.Keys(c.parked.xids))
	c.parked.mu.Unlock()
	slices.Sort(t.Parked)
	t.Away, t.Retrying = c.resourceWaits.list()
	t.Waits, t.Blockers = c.locks.list(c.nowMillis())
	t.HotRows = c.locks.hotRows(c.nowMillis())
	t.Late = c.timeouts.list(c.stats.begun.Load())
	return t
}

// list returns a summary of each resource that transactions wait for, and the sorted XIDs of all these transactions.
func (w *resourceWaits) list() (away []operator.Away, xids []string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for resource, waiting := range w.resources {
		if len(waiting.xids) == 0 {
			continue
		}
		redacted := protocol.HideCredentials(resource)
		firstXID := slices.Min(slices.Collect(maps.Keys(waiting.xids)))
		application := (&storage.Branch{ClientID: waiting.xids[firstXID].client, ResourceID: resource}).Service()
		if application == "" && strings.Contains(resource, "#") {
			// A saga's resource id is application#group, and any saga engine of that application accepts its phase-two
			// requests.
			application, _, _ = strings.Cut(resource, "#")
		}
		away = append(away, operator.Away{
			Resource: redacted, Since: waiting.since.UTC(), Transactions: len(waiting.xids), XID: firstXID, Application: application,
			Reason: strings.ReplaceAll(waiting.xids[firstXID].reason, resource, redacted),
		})
		xids = slices.AppendSeq(xids, maps.Keys(waiting.xids))
	}
	slices.SortFunc(away, func(a, b operator.Away) int { return cmp.Compare(a.Resource, b.Resource) })
	slices.Sort(xids)
	return away, slices.Compact(xids)
}

func (l *lockWaits) list(now int64) (waits []operator.Wait, blocking []Blocker) {
	l.mu.Lock()
	queueWaits := l.queue.Waits(now)
	blocking = l.blockers.list(now)
	l.mu.Unlock()
	for _, lockWait := range queueWaits {
		resource, table, key := storage.RowKey(lockWait.Key).Split()
		waits = append(waits, operator.Wait{
			XID: lockWait.Waiter, For: lockWait.Holder, Resource: protocol.HideCredentials(resource), Table: table, Key: key,
			Since: time.UnixMilli(lockWait.Since).UTC(),
		})
	}
	return waits, blocking
}
