package meta

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"sync"
	"time"
	"weak"

	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/internal/sqlerr"
)

// A migration can make a cached table definition stale. Each local transaction
// therefore checks its tables with a probe, which locks the table against migrations
// and runs indicators. An indicator is a cheap query whose result changes when the
// definition does. For each cached definition, a watch holds the indicators and the
// results that are known to match it. An observation holds the results that one
// transaction got.

// Need says how much of a table's definition a statement depends on, and so how much a probe must check. A greater Need
// includes the lesser ones.
type Need uint8

const (
	// NeedTable covers the table to which a name refers, and its columns, defaults, keys, unique indexes, triggers and
	// rules.
	NeedTable Need = iota + 1
	// NeedReferences also covers the foreign keys that refer to the table.
	NeedReferences
)

// NeedOf returns the Need of a statement on t. deletes says whether the statement may delete rows, and assigned lists
// the columns that it updates in existing rows.
func NeedOf(t *schema.Table, deletes bool, assigned []string) Need {
	if deletes {
		return NeedReferences
	}
	if len(assigned) == 0 {
		return NeedTable
	}
	for _, c := range t.Columns {
		mayChange := c.Generated || c.OnUpdate || containsFold(assigned, c.Name)
		if mayChange && mayBeReferenced(t, c.Name) {
			return NeedReferences
		}
	}
	return NeedTable
}

// mayBeReferenced reports whether a foreign key references the column, or a new foreign key could.
func mayBeReferenced(t *schema.Table, column string) bool {
	return t.IsKey(column) || t.IsUnique(column) ||
		slices.ContainsFunc(t.References, func(key schema.Reference) bool { return containsFold(key.To, column) })
}

// Probe holds the statements that a local transaction sends to check that a cached table is up to date. The caller
// sends Lock, then Queries, and passes the results of Queries to [Cache.Confirm]. It may send them in the same round
// trip as other statements.
//
// The statements take no arguments, lock no rows, fire no triggers and do not start InnoDB's snapshot. If the server
// rejects one of them, call [Cache.Invalidate]: the table may have been dropped, or the user's privileges may require a
// different probe. Do not invalidate the table after a deadlock or a lock timeout.
type Probe struct {
	// Lock is a statement that blocks migrations of the table until the transaction ends. It may be empty.
	Lock string
	// ImageLocks is set if a SELECT FOR UPDATE on the table, such as the read of a before image, can replace Lock.
	ImageLocks bool
	// AdmitsDDL is set if Lock does not block migrations, as on OceanBase. In that case, send the probe for each
	// statement, and use neither [Probe.Hold] nor [Cache.HoldTables].
	AdmitsDDL bool
	// Queries are the indicator queries. The slice is shared and must not be modified.
	Queries []string
	// Outside may be set by the caller to a Queryer on another connection, which must have the same role and
	// search_path as the transaction. [Cache.Confirm] uses it if the transaction sees the catalogue through a snapshot,
	// which may be older than a migration.
	Outside Queryer

	watch *watch
	need  Need
}

// Probe returns the probe for a table that this cache has returned. Call it again for each transaction, because the
// queries may vary.
func (c *Cache) Probe(t *schema.Table, need Need) Probe {
	c.mu.Lock()
	w := c.watches[weak.Make(t)]
	c.mu.Unlock()
	if w == nil {
		return Probe{}
	}
	return Probe{Lock: w.lock, ImageLocks: w.imageLocks, AdmitsDDL: w.admitsDDL, Queries: w.queries(need), watch: w, need: need}
}

// Hold declares that a transaction still holds the probe's lock, after [Cache.Confirm] has reported the table as fresh.
// No migration can finish while the lock is held, so concurrent transactions get cheaper probes.
//
// Call release before the lock can be lost: before sending COMMIT or any ROLLBACK, and when a statement fails. release
// is idempotent.
func (p Probe) Hold() (release func()) {
	p.Acquire()
	return sync.OnceFunc(p.Release)
}

// Acquire is like Hold, but the caller must call Release exactly once.
func (p Probe) Acquire() {
	if p.watch != nil {
		p.watch.holders.Add(1)
	}
}

// Release ends the hold that Acquire has declared.
func (p Probe) Release() {
	if p.watch != nil {
		p.watch.holders.Add(-1)
	}
}

// Confirm reports whether t is still the current definition of its table. answers holds the rows that each of p.Queries
// returned. Confirm usually runs queries on conn only if these results differ from the known results. If t is stale,
// look the table up again, and send the probe for the new definition.
//
// On MySQL, conn should be outside the transaction, because the transaction's snapshot also applies to
// information_schema.
func (c *Cache) Confirm(ctx context.Context, conn Queryer, t *schema.Table, p Probe, answers [][][]any) (fresh bool, err error) {
	switch {
	case c.catalogue.watch == nil: // SQLite has no indicators, because each lookup checks the schema version.
		return true, nil
	case p.watch == nil || len(answers) != len(p.Queries):
		return false, fmt.Errorf("check the schema of table %s: pass a table of this cache, its probe and all answers", t.Name)
	case p.watch.showsTemporaryTable != nil && p.watch.showsTemporaryTable(answers[0]):
		return false, fmt.Errorf("table %s: %w", t.Name, notATableError("a temporary table, which other connections do not see"))
	case p.Session(answers) != p.watch.session: // The table was read with another role, search_path or encoding.
		p.watch.stale.Store(true)
		return false, nil
	}

	o := observation{conn: conn, need: p.need, at: time.Now(), queries: p.Queries, answers: answers}
	p.watch.prepared.recordResult(o, p.watch.fromSnapshot)
	// A transaction's snapshot may hide a migration, so check on the other
	// connection if there is one.
	if p.Outside != nil && p.watch.fromSnapshot(o) {
		// Limit the wait, because the other connection may be unavailable, or may wait for a migration that waits for
		// this transaction.
		timeoutCtx, cancel := context.WithTimeout(ctx, readTimeout)
		defer cancel()
		outside := observation{conn: p.watch.pin(p.Outside, t), need: o.need, at: o.at}
		fresh, err = c.confirm(timeoutCtx, t, p.watch, outside)
		if err == nil {
			return fresh, nil
		}
		// The other connection has failed, so fall back to the transaction's own results.
	}
	fresh, err = c.confirm(ctx, t, p.watch, o)
	if isUnusableTable(err) {
		return false, nil // The table has been dropped or replaced. The caller's next lookup reports that.
	}
	return fresh, err
}

// confirm reports whether t is current as of the observation o. first is the watch of t. confirm reloads the table
// until it has a version whose indicators agree with o, or that was read after o. It then compares t with that version.
func (c *Cache) confirm(ctx context.Context, t *schema.Table, first *watch, o observation) (bool, error) {
	current := t
	w := first
	for !w.readAt.After(o.at) {
		agrees, err := w.agrees(ctx, current, o)
		if err != nil && !sqlerr.ReadOnly(err) { // A read-only session cannot verify a writer's definition, so it reloads.
			return false, fmt.Errorf("check the schema of table %s: %w", w.name, err)
		}
		if agrees {
			return current == t || reflect.DeepEqual(current, t), nil
		}
		w.stale.Store(true)
		current, err = c.lookup(ctx, o.conn, w.name)
		if err != nil {
			return false, err
		}
		w = c.Probe(current, o.need).watch
	}

	// current was read after the observation.
	same := reflect.DeepEqual(current, t)
	if !w.resultsVaryBySession {
		// The table may have been read through another transaction's old snapshot, so check the indicators anyway.
		agrees, err := w.agrees(ctx, current, o)
		return same && agrees, err
	}
	// The observing transaction held the table's lock while current was read, so the
	// results in o describe current. Accept them, although they may differ from
	// those of the reading session. If the table is unchanged, also keep accepting
	// the results that were valid before.
	if same {
		w.inherit(first)
	}
	w.adopt(o)
	return same, nil
}

// Current returns the up-to-date definition of a table, even if the table has no key. It also locks the table against
// migrations until the transaction ends. conn must be in a transaction.
func (c *Cache) Current(ctx context.Context, conn Queryer, schemaName, table string, need Need) (*schema.Table, error) {
	return c.CurrentIn(ctx, conn, "", schemaName, table, need)
}

// CurrentIn is like Current, but takes a path as [Cache.TableIn] does.
func (c *Cache) CurrentIn(ctx context.Context, conn Queryer, path, schemaName, table string, need Need) (*schema.Table, error) {
	const attempts = 5 // the lock is held from the second attempt on
	for range attempts {
		t, err := c.Lookup(ctx, conn, path, schemaName, table)
		if err != nil {
			return nil, err
		}
		p := c.Probe(t, need)
		answers, err := p.send(ctx, conn)
		if err != nil {
			// A lock conflict says nothing about the definition. Reloading the table would make the next transactions
			// hold their locks for longer, and so prolong the conflict.
			if !sqlerr.Deadlock(err) && !sqlerr.LockTimeout(err) {
				c.Invalidate(schemaName, table)
			}
			if sqlerr.NoTable(err) {
				err = errors.Join(noTableError(), err)
			}
			return nil, fmt.Errorf("check the schema of table %s: %w", table, err)
		}
		fresh, err := c.Confirm(ctx, conn, t, p, answers)
		if err != nil {
			return nil, err
		}
		if fresh {
			return t, nil
		}
	}
	return nil, fmt.Errorf("the schema of table %s keeps changing: try again after the migration", table)
}

// send runs the probe's lock and queries on conn, and returns the rows of each query.
func (p Probe) send(ctx context.Context, conn Queryer) (answers [][][]any, err error) {
	if p.Lock != "" {
		if _, err := conn.Query(ctx, p.Lock); err != nil {
			return nil, err
		}
	}
	answers = make([][][]any, len(p.Queries))
	for i, query := range p.Queries {
		answers[i], err = conn.Query(ctx, query)
		if err != nil {
			return nil, err
		}
	}
	return answers, nil
}
