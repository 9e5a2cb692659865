package schemacheck

import (
	"context"
	"maps"
	"sync"
	"time"

	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/internal/exec/config"
	"github.com/qiao-tx/qiao/datasource/internal/exec/session"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/internal/sleep"
)

const (
	// lease is how long a shared check outlasts the last transaction that has locked a table. A waiting migration keeps
	// further transactions from the lock, so this is also how long it waits for the check.
	lease = 100 * time.Millisecond
	// maxShared bounds a shared check for the sake of waiters that let others pass, such as LOCK TABLES … READ.
	maxShared = time.Second
	// A table is busy if it was checked busyChecks times in the last window, or in this one for longer than a burst.
	window, busyChecks = time.Second, 8
	burst              = 3 * lease
	// failureBackoff is the pause after a failure, such as a wait behind a migration or a lack of connections.
	failureBackoff = 10 * time.Second
)

// busyTables has one side connection hold the metadata locks of busy tables. Its one check of their triggers then serves
// all transactions meanwhile. On MySQL that check costs more than the rest of an UPDATE.
type busyTables struct {
	mu        sync.Mutex
	tables    map[*schema.Table]*activity
	windowEnd time.Time
	// sharing is set from count to end. No shared check begins before resumeAt.
	sharing  bool
	resumeAt time.Time
}

// activity is what is known of the checks of a table.
type activity struct {
	// checks counts those of this window, which began with one at first.
	checks      int
	busy        bool
	first, last time.Time
}

// count notes a check of a table. It returns the tables to lock, if any; the caller must then call end.
func (b *busyTables) count(table *schema.Table, now time.Time) (busy []*schema.Table) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if now.After(b.windowEnd) {
		b.nextWindow(now)
	}
	a := b.tables[table]
	if a == nil {
		a = new(activity)
		b.tables[table] = a
	}
	if a.checks == 0 {
		a.first = now
	}
	a.checks++
	a.last = now
	a.busy = a.busy || a.checks >= busyChecks && now.Sub(a.first) > burst
	if !a.busy || b.sharing || now.Before(b.resumeAt) {
		return nil
	}
	for t, a := range b.tables {
		if a.busy {
			busy = append(busy, t)
		}
	}
	b.sharing = true
	return busy
}

func (b *busyTables) nextWindow(now time.Time) {
	if now.Sub(b.windowEnd) > window {
		b.tables = map[*schema.Table]*activity{}
	}
	maps.DeleteFunc(b.tables, func(_ *schema.Table, a *activity) bool { return a.checks == 0 })
	for _, a := range b.tables {
		a.busy = a.checks >= busyChecks
		a.checks = 0
	}
	b.windowEnd = now.Add(window)
}

// expiry returns when a shared check of tables has to end, unless transactions lock each of them again before.
func (b *busyTables) expiry(tables []*schema.Table, began time.Time) time.Time {
	b.mu.Lock()
	defer b.mu.Unlock()
	end := began.Add(maxShared)
	for _, t := range tables {
		locked := began
		if a := b.tables[t]; a != nil && a.last.After(began) {
			locked = a.last
		}
		if lapse := locked.Add(lease); lapse.Before(end) {
			end = lapse
		}
	}
	return end
}

func (b *busyTables) end(err error, now time.Time) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.sharing = false
	if err != nil {
		b.resumeAt = now.Add(failureBackoff)
	}
}

// shareIfBusy follows each successful check of a table.
func (b *busyTables) shareIfBusy(source *config.Source, table *schema.Table) {
	now := time.Now()
	if busy := b.count(table, now); busy != nil {
		go func() { b.end(b.share(source, busy, now), time.Now()) }()
	}
}

func (b *busyTables) share(source *config.Source, tables []*schema.Table, began time.Time) error {
	ctx, cancel := context.WithTimeout(context.Background(), maxShared+session.SideWait)
	defer cancel()
	wait := func() bool {
		err := sleep.For(ctx, time.Until(b.expiry(tables, began)))
		needed := source.Side.Suspended() // another pool may want its connection
		return err == nil && !needed && time.Now().Before(b.expiry(tables, began))
	}
	return source.Side.Try(ctx, func(side dialect.Session) error {
		brief, cancel := context.WithDeadline(ctx, began.Add(session.SideWait))
		defer cancel()
		return source.Dialect.Tables().HoldTablesWhile(brief, side, tables, wait)
	})
}
