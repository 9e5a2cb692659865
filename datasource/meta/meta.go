// Package meta reads table definitions from the system catalogue of MySQL, MariaDB, PostgreSQL or SQLite, and caches
// them. AT needs a table's columns, keys, foreign keys and triggers to take row images and to undo changes. The package
// also reports "hazards": reasons why certain changes of a table could not be undone.
//
// AT holds one [Cache] for each database. The cache reads over the caller's connection, and concurrent callers share
// one read.
//
// A migration can make a cached table stale, so each local transaction checks its tables with a [Probe]. A probe locks
// the table against migrations and runs its "indicators", which are cheap queries whose results change when the table's
// definition does.
//
// Start reading at [Cache.Table] and [Probe].
package meta

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"
	"weak"

	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/internal/sqlerr"
)

// These errors mean that AT cannot use a table. The returned error names the table and says what to do. Retrying is
// pointless until the schema has changed.
var (
	// ErrNoTable means that the database has no such table.
	ErrNoTable = sqlerr.ErrNoTable
	// ErrNoPrimaryKey means that AT cannot identify a table's rows, because the table has neither a primary key nor a
	// unique index on NOT NULL columns.
	ErrNoPrimaryKey = errors.New("the table has no primary key")
	// ErrNotATable means that the name refers to an object whose rows AT cannot restore: a view, a sequence, a virtual
	// or temporary table, or a table whose rows are stored in other tables.
	ErrNotATable = errors.New("not a stored table of this database")
)

// Limits of a Cache.
const (
	// timeToLive is how long a table stays cached. It limits how long a change can go unnoticed if no probe detects it,
	// such as a change of privileges.
	timeToLive = 15 * time.Minute
	// readTimeout is the minimum time that a read of a table gets, even if the caller's deadline is earlier. Otherwise,
	// with a slow catalogue and short deadlines, no read would ever finish and no statement would succeed. It is also
	// how long a caller waits for another caller's read.
	readTimeout = 5 * time.Second
	// maxTables is the maximum number of cached tables. It limits the memory of a program that keeps using new tables.
	maxTables = 4096
)

// Queryer runs a query on the caller's connection. It returns values as the driver provides them: text may be a string
// or a []byte, and numbers may arrive as text.
type Queryer interface {
	Query(ctx context.Context, sql string, args ...any) (rows [][]any, err error)
}

// Cache holds the table definitions of one database. It is safe for concurrent use.
type Cache struct {
	dialect   schema.Dialect
	catalogue catalogue
	// counters holds the columns declared by DeclareCounters, by lower-case table name. rising holds the subset that is
	// declared "up".
	counters, rising map[string][]string
	// budgets limits the time that probes spend on costly checks, separately for
	// each Need (the part of a definition that a statement depends on).
	budgets [NeedReferences + 1]budget
	// trusted lists the triggers that were passed to AcceptTriggers. It is nil if that method has not been called.
	trusted []string

	mu      sync.Mutex
	entries map[tableName]*entry
	// watches holds the indicators of each table definition that is still referenced, even if it has been removed from
	// entries.
	watches map[weak.Pointer[schema.Table]]*watch
	// unusable holds the names that did not refer to a usable table when they were
	// last read, such as the names of views. Failures are not cached, so every
	// statement reads these names again. For these names, the cache does not send
	// all catalogue queries in advance as one batch, because that would scan the
	// catalogue each time.
	unusable map[tableName]bool
}

// tableName is the cache key of a table. It uses the spelling of the statement, so two spellings of one table have two
// entries.
//
// path distinguishes the contexts in which the same name may have different meanings. It identifies the search_path on
// PostgreSQL, and the schema version on SQLite.
type tableName struct {
	schema, table, path string
	// readOnly marks a definition for MySQL's read-only transactions and sessions. They reject the EXPLAIN of a write, so they cannot
	// find missing privileges or hidden triggers, and their definition must never serve a write.
	readOnly bool
}

// entry is a cached table, or a read of a table that is in progress.
type entry struct {
	// done is closed when table or err has been set. Neither changes afterwards.
	done   chan struct{}
	table  *schema.Table
	watch  *watch
	err    error
	readAt time.Time
}

// New returns an empty cache for a database of the given dialect.
func New(d schema.Dialect) *Cache {
	return &Cache{
		dialect: d, catalogue: newCatalogue(d),
		entries: map[tableName]*entry{}, watches: map[weak.Pointer[schema.Table]]*watch{}, unusable: map[tableName]bool{},
	}
}

// Table returns the definition of a table from the cache, and reads it over conn if necessary. An empty schemaName
// means the connection's current database. The result is shared and must not be modified.
//
// The error is ErrNoTable, ErrNoPrimaryKey, ErrNotATable, the context's error, or an error from conn. Errors are not
// cached.
func (c *Cache) Table(ctx context.Context, conn Queryer, schemaName, table string) (*schema.Table, error) {
	return c.TableIn(ctx, conn, "", schemaName, table)
}

// TableIn is like Table, but for a PostgreSQL connection whose search_path differs from that of new connections. path
// may be any string that distinguishes this search_path from others.
func (c *Cache) TableIn(ctx context.Context, conn Queryer, path, schemaName, table string) (*schema.Table, error) {
	return c.lookupWithKey(ctx, conn, tableName{schema: schemaName, table: table, path: path})
}

// Lookup is like TableIn, but returns a table without a key with an empty PrimaryKey instead of ErrNoPrimaryKey.
func (c *Cache) Lookup(ctx context.Context, conn Queryer, path, schemaName, table string) (*schema.Table, error) {
	return c.lookup(ctx, conn, tableName{schema: schemaName, table: table, path: path})
}

// lookupWithKey is like lookup, but returns ErrNoPrimaryKey for a table without a key. It also removes that table from the
// cache, so that adding a key takes effect immediately.
func (c *Cache) lookupWithKey(ctx context.Context, conn Queryer, n tableName) (*schema.Table, error) {
	t, err := c.lookup(ctx, conn, n)
	if err != nil {
		return t, err
	}
	if len(t.PrimaryKey) == 0 {
		c.Invalidate(n.schema, n.table)
		return nil, fmt.Errorf("read the schema of table %s: %w", n, noPrimaryKeyError())
	}
	return t, nil
}

// lookup returns the cached table, reads it, or waits for a read that another caller has started.
func (c *Cache) lookup(ctx context.Context, conn Queryer, n tableName) (*schema.Table, error) {
	session, ok := conn.(readingSession)
	if !ok || !c.catalogue.explainsWrites {
		return c.lookupEntry(ctx, conn, n)
	}
	n.readOnly = false
	forReads := n
	forReads.readOnly = true
	if session.ReadOnly() || (session.OnlyReads() && c.has(forReads) && !c.has(n)) {
		return c.lookupEntry(ctx, conn, forReads)
	}
	t, err := c.lookupEntry(ctx, conn, n)
	if session.OnlyReads() && sqlerr.ReadOnly(err) { // The whole session or server is read-only.
		return c.lookupEntry(ctx, conn, forReads)
	}
	return t, err
}

// readingSession is an optional interface of a Queryer, which selects read-only definitions; see tableName.
type readingSession interface {
	// ReadOnly reports whether the transaction was begun as read-only.
	ReadOnly() bool
	// OnlyReads reports whether the statement that needs the table changes no rows.
	OnlyReads() bool
}

// has reports whether the cache holds a current entry for n, or is reading one.
func (c *Cache) has(n tableName) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	e := c.entries[n]
	return e != nil && !e.expired()
}

// lookupEntry implements lookup for one cache key.
func (c *Cache) lookupEntry(ctx context.Context, conn Queryer, n tableName) (*schema.Table, error) {
	if c.catalogue.versionQuery != "" {
		rows, err := conn.Query(ctx, c.catalogue.versionQuery)
		if err != nil {
			return nil, fmt.Errorf("read the version of the schema: %w", err)
		}
		n.path = fmt.Sprint(rows) // each migration changes the version, and so the cache key
	}
	for {
		e, isNew := c.findOrAddEntry(n)
		if isNew {
			return c.fill(ctx, conn, n, e)
		}
		select {
		case <-e.done:
		case <-ctx.Done():
			return nil, fmt.Errorf("read the schema of table %s: %w", n, ctx.Err())
		case <-e.overdue():
			// The other reader may be waiting for a migration, which in turn waits
			// for a lock that this caller holds. So read the table separately,
			// without caching it.
			table, _, err := c.readWatched(ctx, conn, n)
			if err != nil {
				return nil, fmt.Errorf("read the schema of table %s: %w", n, err)
			}
			return table, nil
		}
		if e.err == nil || isUnusableTable(e.err) {
			return e.table, e.err
		}
		// The other caller's connection or context failed. Ours may still work, so try again.
	}
}

// overdue returns a channel that fires when the caller has waited too long for another caller's read. It returns nil if
// the read has finished, which avoids creating a timer.
func (e *entry) overdue() <-chan time.Time {
	select {
	case <-e.done:
		return nil
	default:
		return time.After(readTimeout)
	}
}

// Invalidate removes a table from the cache, so that the next lookup reads it again. The names must be spelled as they
// were passed to Table. Call it when the table turns out to differ from its cached definition.
func (c *Cache) Invalidate(schemaName, table string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	maps.DeleteFunc(c.entries, func(n tableName, _ *entry) bool { return n.schema == schemaName && n.table == table })
}

// Clear removes all tables from the cache.
func (c *Cache) Clear() {
	c.mu.Lock()
	defer c.mu.Unlock()
	clear(c.entries)
}

// findOrAddEntry returns the entry for a table. isNew is true if the entry has just been added, and the caller must
// then call fill.
func (c *Cache) findOrAddEntry(n tableName) (e *entry, isNew bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	cached := c.entries[n]
	if cached != nil && !cached.expired() {
		return cached, false
	}
	if len(c.entries) >= maxTables {
		c.evict()
	}
	e = &entry{done: make(chan struct{})}
	c.entries[n] = e
	return e, true
}

// expired reports whether the entry has expired, or has been made stale by a migration. A read in progress never
// counts as expired.
func (e *entry) expired() bool {
	select {
	case <-e.done:
		if e.watch != nil && e.watch.stale.Load() {
			return true
		}
		return time.Since(e.readAt) >= timeToLive
	default:
		return false
	}
}

// evict removes the entry that was read longest ago. It keeps entries whose read is in progress, whose number is
// limited by the number of callers.
func (c *Cache) evict() {
	var oldest tableName
	var readAt time.Time
	for n, e := range c.entries {
		select {
		case <-e.done:
			if readAt.IsZero() || e.readAt.Before(readAt) {
				oldest = n
				readAt = e.readAt
			}
		default:
		}
	}
	delete(c.entries, oldest)
}

// errAbandoned is the error that waiting callers see if the reader's connection panicked.
var errAbandoned = errors.New("reading the schema was abandoned")

// fill reads the table into a new entry. It always wakes the waiting callers, even if conn panics.
func (c *Cache) fill(ctx context.Context, conn Queryer, n tableName, e *entry) (*schema.Table, error) {
	e.err = errAbandoned
	defer func() {
		c.mu.Lock()
		if e.err != nil && c.entries[n] == e { // The entry may already have been removed or replaced.
			delete(c.entries, n)
		}
		c.mu.Unlock()
		close(e.done)
	}()

	// Extend a short deadline, so that even a slow catalogue is read eventually.
	if deadline, ok := ctx.Deadline(); ok && ctx.Err() == nil && time.Until(deadline) < readTimeout {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(context.WithoutCancel(ctx), readTimeout)
		defer cancel()
	}
	e.readAt = time.Now()
	table, w, err := c.readWatched(ctx, conn, n)
	if err != nil {
		e.err = fmt.Errorf("read the schema of table %s: %w", n, err)
		return nil, e.err
	}
	e.table = table
	e.watch = w
	e.err = nil
	return table, nil
}

// readWatched reads a table from the catalogue. If the dialect uses indicators, it
// also returns a watch, which holds the table's indicators and their initial
// results. The prefetcher only batches the queries to save round trips.
func (c *Cache) readWatched(ctx context.Context, session Queryer, n tableName) (t *schema.Table, w *watch, err error) {
	conn := &prefetcher{conn: session}
	c.mu.Lock()
	readAhead := !c.unusable[n]
	c.mu.Unlock()
	if c.catalogue.watch != nil {
		began := time.Now()
		w, err = c.catalogue.watch(ctx, conn, n, readAhead)
		if err != nil {
			return nil, nil, err
		}
		w.readAt = began
		w.acceptTriggers = c.acceptTriggers
		if err := w.start(ctx, conn, c.budgets[:]); err != nil {
			return nil, nil, err
		}
		conn.barrier() // Drop prefetched results that are older than the indicators' results, or a migration in between would be missed.
	}
	t, err = c.read(ctx, conn, n)

	c.mu.Lock()
	defer c.mu.Unlock()
	delete(c.unusable, n)
	if isUnusableTable(err) && len(c.unusable) < maxTables {
		c.unusable[n] = true
	}
	if err != nil {
		return t, nil, err
	}
	if w == nil {
		return t, nil, nil
	}
	// Drop the watches of tables that have been garbage collected.
	maps.DeleteFunc(c.watches, func(t weak.Pointer[schema.Table], _ *watch) bool { return t.Value() == nil })
	c.watches[weak.Make(t)] = w
	return t, w, nil
}

// read reads a table's definition, and adds the cache's settings for triggers and counters and the hazards of called
// functions and missing privileges.
func (c *Cache) read(ctx context.Context, conn Queryer, n tableName) (t *schema.Table, err error) {
	if c.catalogue.readTable == nil {
		return nil, fmt.Errorf("%v has no catalogue", c.dialect)
	}
	t, err = c.catalogue.readTable(ctx, conn, n)
	if err != nil {
		return nil, err
	}
	c.acceptTriggers(t)
	if err := c.markCounters(ctx, conn, n, t); err != nil {
		return nil, err
	}
	if n.readOnly {
		return t, nil
	}
	callHazards, err := c.expressionHazards(ctx, conn, t)
	if err != nil {
		return nil, err
	}
	t.Leftovers = append(t.Leftovers, callHazards...)
	rightsHazards, err := Rights(ctx, conn, c.dialect, n.schema, n.table)
	t.Hazards = append(t.Hazards, rightsHazards...)
	t.SystemColumnsDenied = slices.ContainsFunc(rightsHazards, deniesSystemColumns)
	return t, err
}

// isUnusableTable reports whether err is a definite result from the catalogue (the table is missing or unusable), rather than
// a failure to read the catalogue.
func isUnusableTable(err error) bool {
	return errors.Is(err, ErrNoTable) || errors.Is(err, ErrNotATable)
}

func (n tableName) String() string {
	if n.schema == "" {
		return n.table
	}
	return n.schema + "." + n.table
}

// noTableError, noPrimaryKeyError and notATableError wrap the corresponding errors with advice on how to fix the
// problem.
func noTableError() error {
	return fmt.Errorf("%w: check the name and the current database, and the user's privileges", ErrNoTable)
}

func noPrimaryKeyError() error {
	return fmt.Errorf("%w: add one, or change the table outside global transactions", ErrNoPrimaryKey)
}

func notATableError(description string) error {
	return fmt.Errorf("%w but %s: change the tables beneath it, or do so outside global transactions", ErrNotATable, description)
}
