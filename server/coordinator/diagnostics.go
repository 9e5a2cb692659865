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
	t.Away, t.Retrying = c.waits.list()
	t.Waits, t.Blockers = c.locks.list(c.nowMillis())
	t.HotRows = c.locks.hotRows(c.nowMillis())
	t.Late = c.late.list(c.stats.begun.Load())
	return t
}

// list returns a summary of each resource that transactions wait for, and the sorted XIDs of all these transactions.
func (w *waits) list() (away []operator.Away, xids []string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for resource, of := range w.resources {
		if len(of.xids) == 0 {
			continue
		}
		shown := protocol.HideCredentials(resource)
		first := slices.Min(slices.Collect(maps.Keys(of.xids)))
		application := (&storage.Branch{ClientID: of.xids[first].client, ResourceID: resource}).Service()
		if application == "" && strings.Contains(resource, "#") {
			// A saga's resource id is application#group, and any saga engine of that application accepts its phase-two
			// requests.
			application, _, _ = strings.Cut(resource, "#")
		}
		away = append(away, operator.Away{
			Resource: shown, Since: of.since.UTC(), Transactions: len(of.xids), XID: first, Application: application,
			Reason: strings.ReplaceAll(of.xids[first].reason, resource, shown),
		})
		xids = slices.AppendSeq(xids, maps.Keys(of.xids))
	}
	slices.SortFunc(away, func(a, b operator.Away) int { return cmp.Compare(a.Resource, b.Resource) })
	slices.Sort(xids)
	return away, slices.Compact(xids)
}

func (l *lockWaits) list(now int64) (waits []operator.Wait, met []Blocker) {
	l.mu.Lock()
	all := l.queue.Waits(now)
	met = l.blockers.list(now)
	l.mu.Unlock()
	for _, one := range all {
		resource, table, key := storage.RowKey(one.Key).Split()
		waits = append(waits, operator.Wait{
			XID: one.Waiter, For: one.Holder, Resource: protocol.HideCredentials(resource), Table: table, Key: key,
			Since: time.UnixMilli(one.Since).UTC(),
		})
	}
	return waits, met
}
