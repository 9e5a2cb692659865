package meta

import (
	"context"
	"slices"
	"time"

	"github.com/qiao-tx/qiao/datasource/schema"
)

// Before a local transaction uses a cached table definition, it sends a probe. The
// probe locks the table against migrations, and runs indicators: cheap queries whose
// results change when the definition does. A watch holds the indicators of one
// cached table.
//
// Some indicators cannot change while any transaction holds the table's lock
// (fixedUnderLock). While enough transactions are known to hold that lock, probes
// skip these indicators. This file lets one dedicated transaction hold the lock for
// that purpose.

// Holdable reports whether [Cache.HoldTables] makes the probe cheaper.
func (p Probe) Holdable() bool {
	return p.watch != nil && slices.ContainsFunc(p.watch.indicators, func(ind *indicator) bool { return ind.fixedUnderLock })
}

// HoldTables locks the tables against migrations, and calls the function during.
// While that function runs, the probes of other transactions skip the indicators
// that cannot change under the lock. conn must be in a new transaction, which the
// caller ends afterwards.
//
// Overlapping calls also block LOCK TABLES indefinitely, and therefore mysqldump. For that reason AT itself does not
// call HoldTables.
func (c *Cache) HoldTables(ctx context.Context, conn Queryer, tables []*schema.Table, during func()) error {
	return c.HoldTablesWhile(ctx, conn, tables, func() bool {
		during()
		return false
	})
}

// HoldTablesWhile is like HoldTables, but can hold the locks for longer. It calls wait repeatedly until wait returns
// false. Each call should take no more than 100 ms. ctx applies only until the first call of wait.
func (c *Cache) HoldTablesWhile(ctx context.Context, conn Queryer, tables []*schema.Table, wait func() bool) error {
	// Take all locks before any check. Waiting for one lock can lose the earlier locks in a deadlock, and a check can
	// start the transaction's snapshot.
	watches := map[*schema.Table]*watch{}
	for _, t := range tables {
		if p := c.Probe(t, NeedTable); p.Holdable() {
			if _, err := conn.Query(ctx, p.Lock); err != nil {
				return err
			}
			watches[t] = p.watch
		}
	}

	// Check the indicators whose results cannot change while the locks are held.
	o := observation{conn: conn, need: NeedTable, at: time.Now()}
	for t, w := range watches {
		for _, ind := range w.indicators {
			if !ind.fixedUnderLock {
				continue
			}
			same, err := o.agrees(ctx, t, ind)
			if err != nil {
				return err
			}
			if !same { // The next probe will detect the change too, and reload the table.
				delete(watches, t)
			}
		}
	}

	// Probes skip these indicators only if enoughHolders transactions hold the lock.
	// Count this transaction as that many.
	for _, w := range watches {
		w.holders.Add(enoughHolders)
		defer w.holders.Add(-enoughHolders)
	}
	// Probes trust the holders only for holdersTrustedFor after an indicator's last
	// check, so renew the check in time.
	renewedAt := o.at
	for wait() {
		if time.Since(renewedAt) < holdersTrustedFor/2 {
			continue
		}
		renewedAt = time.Now()
		if err := renewHold(context.WithoutCancel(ctx), conn, watches, renewedAt); err != nil {
			return err
		}
	}
	return nil
}

// renewHold pings the session that holds the locks. If the session is alive, the indicators that are fixed under a lock
// cannot have changed, so renewHold marks them as confirmed at the given time.
func renewHold(ctx context.Context, conn Queryer, watches map[*schema.Table]*watch, at time.Time) error {
	ctx, cancel := context.WithTimeout(ctx, holdersTrustedFor)
	defer cancel()
	if _, err := conn.Query(ctx, "SELECT 1"); err != nil {
		return err
	}
	for _, w := range watches {
		for _, ind := range w.indicators {
			if ind.fixedUnderLock {
				ind.seenAt.Store(&at)
			}
		}
	}
	return nil
}
