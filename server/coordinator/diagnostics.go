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

// Trouble is this node's diagnostics: what keeps transactions from finishing.
type Trouble struct {
	// Parked are the transactions that wait for an operator, Retrying those that wait for a
	// service, by their XIDs in order.
	Parked, Retrying []string
	// Away are the unreachable or failing resources that transactions wait for.
	Away []operator.Away
	// Waits are the transactions that wait for rows of others.
	Waits []operator.Wait
	// Blockers are those for whose rows others have waited in vain.
	Blockers []Blocker
	// HotRows are the rows for which most requests had to wait lately.
	HotRows []operator.HotRow
	// Late are those that took too long.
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

func (w *waits) list() (away []operator.Away, xids []string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for resource, of := range w.resources {
		if len(of.xids) == 0 {
			continue
		}
		shown, first := protocol.HideCredentials(resource), slices.Min(slices.Collect(maps.Keys(of.xids)))
		application := (&storage.Branch{ClientID: of.xids[first].client, ResourceID: resource}).Service()
		if application == "" && strings.Contains(resource, "#") {
			// Any engine of application#group takes the phase-two requests of a saga.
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
