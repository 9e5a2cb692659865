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

// Need is how much of a table's schema a statement depends on. A greater one includes the lesser.
type Need uint8

const (
	// NeedTable covers which table a name means, and its columns, defaults, keys, unique indexes, triggers and rules.
	NeedTable Need = iota + 1
	// NeedReferences also covers the foreign keys that refer to the table.
	NeedReferences
)

// NeedOf returns the need of a statement that may delete rows of t, or assigns columns of existing rows.
func NeedOf(t *schema.Table, deletes bool, assigned []string) Need {
	if deletes || len(assigned) > 0 && slices.ContainsFunc(t.Columns, func(c schema.Column) bool {
		return (c.Generated || c.OnUpdate || named(assigned, c.Name)) && referable(t, c.Name)
	}) {
		return NeedReferences
	}
	return NeedTable
}

func referable(t *schema.Table, column string) bool {
	return t.IsKey(column) || t.IsUnique(column) ||
		slices.ContainsFunc(t.References, func(key schema.Reference) bool { return named(key.To, column) })
}

// Probe is what a local transaction sends to learn whether a cached table is up to date: first Lock, then Queries.
// They take no arguments, lock no rows, fire no triggers and do not start InnoDB's snapshot. If the server refuses
// one, call [Cache.Invalidate]: the table may be gone, or the user's privileges may call for another probe.
type Probe struct {
	// Lock keeps migrations of the table out until the transaction ends. It may be empty.
	Lock string
	// ImageLocks reports whether a SELECT FOR UPDATE of the table can take the place of Lock.
	ImageLocks bool
	// AdmitsDDL reports whether migrations pass Lock, as on OceanBase. Then send the probe for each statement, and
	// use neither [Probe.Hold] nor [Cache.HoldTables].
	AdmitsDDL bool
	// Queries is shared and must not be changed.
	Queries []string
	// Outside, which the caller may set, runs queries on another connection. [Cache.Confirm] uses it if the
	// transaction sees the catalogue through a snapshot, which may be older than a migration.
	// It must have the role and search_path of the transaction.
	Outside Queryer

	watch *watch
	need  Need
}

// Probe returns the probe for a table that the cache has returned. Call it anew for each transaction.
func (c *Cache) Probe(t *schema.Table, need Need) Probe {
	c.mu.Lock()
	w := c.watches[weak.Make(t)]
	c.mu.Unlock()
	if w == nil {
		return Probe{}
	}
	return Probe{Lock: w.lock, ImageLocks: w.imageLocks, AdmitsDDL: w.admitsDDL, Queries: w.queries(need), watch: w, need: need}
}

// Hold declares that a transaction, for which [Cache.Confirm] has reported a fresh table, still has the probe's lock.
// No migration can finish meanwhile, so concurrent transactions get cheaper probes. Call release before the lock may
// be lost: before COMMIT or any ROLLBACK is sent, and when a statement fails. Further calls of it do nothing.
func (p Probe) Hold() (release func()) {
	p.Acquire()
	return sync.OnceFunc(p.Release)
}

// Acquire is Hold for a caller that calls Release exactly once.
func (p Probe) Acquire() {
	if p.watch != nil {
		p.watch.holders.Add(1)
	}
}

// Release ends what Acquire has declared.
func (p Probe) Release() {
	if p.watch != nil {
		p.watch.holders.Add(-1)
	}
}

// Confirm reports whether t still describes its table, given the rows that each of p.Queries returned. It uses conn
// only if they differ from the known ones. If t is stale, look the table up again and send that one's probe.
//
// On MySQL, conn should be outside the transaction, whose snapshot covers information_schema.
func (c *Cache) Confirm(ctx context.Context, conn Queryer, t *schema.Table, p Probe, answers [][][]any) (fresh bool, err error) {
	switch {
	case c.catalogue.watch == nil:
		return true, nil
	case p.watch == nil || len(answers) != len(p.Queries):
		return false, fmt.Errorf("check the schema of table %s: pass a table of this cache, its probe and all answers", t.Name)
	case p.watch.temporary != nil && p.watch.temporary(answers[0]):
		return false, fmt.Errorf("table %s: %w", t.Name, notATable("a temporary table, which other connections do not see"))
	case p.Session(answers) != p.watch.session:
		p.watch.stale.Store(true)
		return false, nil
	}
	o := observation{conn: conn, need: p.need, at: time.Now(), queries: p.Queries, answers: answers}
	p.watch.prepared.note(o, p.watch.fromSnapshot)
	if p.Outside != nil && p.watch.fromSnapshot(o) {
		// Another connection may be unavailable, or wait for a migration that waits for this transaction.
		brief, cancel := context.WithTimeout(ctx, longestRead)
		defer cancel()
		outside := observation{conn: p.watch.pin(p.Outside, t), need: o.need, at: o.at}
		if fresh, err = c.confirm(brief, t, p.watch, outside); err == nil {
			return fresh, nil
		}
	}
	if fresh, err = c.confirm(ctx, t, p.watch, o); isVerdict(err) {
		return false, nil
	}
	return fresh, err
}

// confirm finds a version of the table that agrees with o, or was read after it, and compares t with that.
func (c *Cache) confirm(ctx context.Context, t *schema.Table, first *watch, o observation) (bool, error) {
	current, w := t, first
	for !w.readAt.After(o.at) {
		agrees, err := w.agrees(ctx, current, o)
		if err != nil {
			return false, fmt.Errorf("check the schema of table %s: %w", w.name, err)
		}
		if agrees {
			return current == t || reflect.DeepEqual(current, t), nil
		}
		w.stale.Store(true)
		if current, err = c.youngerThan(ctx, o.conn, timeToLive, w.name); err != nil {
			return false, err
		}
		w = c.Probe(current, o.need).watch
	}
	same := reflect.DeepEqual(current, t)
	if !w.bySession { // it may have been read through another transaction's old snapshot
		agrees, err := w.agrees(ctx, current, o)
		return same && agrees, err
	}
	if same {
		w.inherit(first)
	}
	w.adopt(o)
	return same, nil
}

// Current returns a table as it is now, with or without a key, and keeps migrations of it out. conn must be within a
// transaction.
func (c *Cache) Current(ctx context.Context, conn Queryer, schemaName, table string, need Need) (*schema.Table, error) {
	return c.CurrentIn(ctx, conn, "", schemaName, table, need)
}

// CurrentIn is Current with the path of [Cache.TableIn].
func (c *Cache) CurrentIn(ctx context.Context, conn Queryer, path, schemaName, table string, need Need) (*schema.Table, error) {
	const attempts = 5 // from the second on, the lock is held
	for range attempts {
		t, err := c.Lookup(ctx, conn, path, schemaName, table)
		if err != nil {
			return nil, err
		}
		p := c.Probe(t, need)
		answers, err := p.send(ctx, conn)
		if err != nil {
			c.Invalidate(schemaName, table)
			if sqlerr.NoTable(err) {
				err = errors.Join(noTable(), err)
			}
			return nil, fmt.Errorf("check the schema of table %s: %w", table, err)
		}
		switch fresh, err := c.Confirm(ctx, conn, t, p, answers); {
		case err != nil:
			return nil, err
		case fresh:
			return t, nil
		}
	}
	return nil, fmt.Errorf("the schema of table %s keeps changing: try again after the migration", table)
}

func (p Probe) send(ctx context.Context, conn Queryer) (answers [][][]any, err error) {
	if p.Lock != "" {
		if _, err := conn.Query(ctx, p.Lock); err != nil {
			return nil, err
		}
	}
	answers = make([][][]any, len(p.Queries))
	for i, query := range p.Queries {
		if answers[i], err = conn.Query(ctx, query); err != nil {
			return nil, err
		}
	}
	return answers, nil
}
