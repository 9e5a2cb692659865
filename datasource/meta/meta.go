// Package meta reads table metadata from a database's catalogue, and caches it.
//
// AT holds one [Cache] for each database. It reads over the caller's connection, and concurrent callers share one read.
// A transaction learns of migrations by a [Probe].
package meta

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"sync"
	"time"
	"weak"

	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/internal/sqlerr"
)

// The reasons for which a table cannot be used. The error names the table and
// says what to do. None is worth a retry before the schema has changed.
var (
	// ErrNoTable means that the database has no such table.
	ErrNoTable = sqlerr.ErrNoTable
	// ErrNoPrimaryKey means that AT cannot identify a table's rows, because the table has neither a primary key nor a
	// unique index on NOT NULL columns.
	ErrNoPrimaryKey = errors.New("the table has no primary key")
	// ErrNotATable means that the name is that of a view, a sequence, a virtual or a temporary table, or of one whose
	// rows are in other tables: AT cannot restore them.
	ErrNotATable = errors.New("not a stored table of this database")
)

// Limits of a Cache.
const (
	// timeToLive bounds how long a change goes unnoticed that no probe shows, such as one of privileges.
	timeToLive = 15 * time.Minute
	// recently is the age that RecentIn allows.
	recently = 10 * time.Second
	// pauses is for how many times as long as it took to read a schema this is used at least: a server with thousands of
	// tables may look at all of them for it.
	pauses = 1000
	// longestRead is how long reading a schema may outlive the caller's context. If no caller has the time that a slow catalogue
	// takes, no statement would ever succeed. For so long a caller also waits for another one who reads the schema.
	longestRead = 5 * time.Second
	// maxTables bounds the memory of a program that touches ever new tables.
	maxTables = 4096
)

// Queryer runs a query on the connection that the caller is working with.
// Values come as the driver gives them; text may be string or []byte, numbers
// may be text.
type Queryer interface {
	Query(ctx context.Context, sql string, args ...any) (rows [][]any, err error)
}

// Cache holds the tables of one database. It is safe for concurrent use.
type Cache struct {
	dialect   schema.Dialect
	catalogue catalogue
	// counters has the columns of DeclareCounters by table, in lower case, and rising those that go up.
	counters, rising map[string][]string
	// budgets limits the costly checks of each need.
	budgets [NeedReferences + 1]budget
	// trusted is nil without AcceptTriggers.
	trusted []string

	mu      sync.Mutex
	entries map[name]*entry
	// watches has the indicators of each table that is still in use, also if its entry is gone.
	watches map[weak.Pointer[schema.Table]]*watch
	// unusable has the names, such as those of views, that were no tables when last read. Each statement reads them again,
	// which must not scan the catalogue.
	unusable map[name]bool
}

// name is a table as statements spell it: two spellings of one table are two
// entries. So is a name without a schema under another search_path, and a table of SQLite in another version of the file's schema.
type name struct{ schema, table, path string }

// entry is one table, read or being read.
type entry struct {
	// done is closed when table or err is set; they do not change afterwards.
	done   chan struct{}
	table  *schema.Table
	watch  *watch
	err    error
	readAt time.Time
	took   time.Duration
	// former is the entry before this one. While this one is being read, those use it for whom it is new enough.
	former *entry
}

// New makes an empty cache for a database of the dialect.
func New(d schema.Dialect) *Cache {
	return &Cache{
		dialect: d, catalogue: newCatalogue(d),
		entries: map[name]*entry{}, watches: map[weak.Pointer[schema.Table]]*watch{}, unusable: map[name]bool{},
	}
}

// Table gives a table, from the cache or over conn. An empty schemaName means
// the connection's current database. The result is shared: it must not be
// changed. It fails with ErrNoTable, ErrNoPrimaryKey or ErrNotATable, with the
// context's error, or with what conn returned; failures are not kept.
func (c *Cache) Table(ctx context.Context, conn Queryer, schemaName, table string) (*schema.Table, error) {
	return c.TableIn(ctx, conn, "", schemaName, table)
}

// TableIn is Table for a connection of PostgreSQL whose search_path is another than that of
// new connections. Any text that tells one path from others will do.
func (c *Cache) TableIn(ctx context.Context, conn Queryer, path, schemaName, table string) (*schema.Table, error) {
	return c.keyed(ctx, conn, timeToLive, name{schemaName, table, path})
}

// Lookup is like TableIn, but returns a table without a key with an empty PrimaryKey instead of ErrNoPrimaryKey.
func (c *Cache) Lookup(ctx context.Context, conn Queryer, path, schemaName, table string) (*schema.Table, error) {
	return c.youngerThan(ctx, conn, timeToLive, name{schemaName, table, path})
}

// RecentIn is TableIn for a table as it was some seconds ago at most.
//
// Deprecated: Use [Cache.TableIn].
func (c *Cache) RecentIn(ctx context.Context, conn Queryer, path, schemaName, table string) (*schema.Table, error) {
	return c.keyed(ctx, conn, recently, name{schemaName, table, path})
}

// keyed refuses a table without a key, and forgets it, so that adding a key takes effect at once.
func (c *Cache) keyed(ctx context.Context, conn Queryer, age time.Duration, n name) (*schema.Table, error) {
	t, err := c.youngerThan(ctx, conn, age, n)
	if err == nil && len(t.PrimaryKey) == 0 {
		c.Invalidate(n.schema, n.table)
		return nil, fmt.Errorf("read the schema of table %s: %w", n, noPrimaryKey())
	}
	return t, err
}

func (c *Cache) youngerThan(ctx context.Context, conn Queryer, age time.Duration, n name) (*schema.Table, error) {
	if c.catalogue.version != "" {
		rows, err := conn.Query(ctx, c.catalogue.version)
		if err != nil {
			return nil, fmt.Errorf("read the version of the schema: %w", err)
		}
		n.path = fmt.Sprint(rows) // it is another one after each migration
	}
	for {
		e, mine := c.entryOf(n, age)
		if mine {
			return c.fill(ctx, conn, n, e)
		}
		select {
		case <-e.done:
		case <-ctx.Done():
			return nil, fmt.Errorf("read the schema of table %s: %w", n, ctx.Err())
		case <-e.overdue(): // the other may be waiting for a migration, and that for a lock of this caller's
			table, _, err := c.readWatched(ctx, conn, n)
			if err != nil {
				return nil, fmt.Errorf("read the schema of table %s: %w", n, err)
			}
			return table, nil
		}
		if e.err == nil || isVerdict(e.err) {
			return e.table, e.err
		}
		// The other caller's connection or context failed; ours may be well.
	}
}

// overdue ends a wait for another caller's read. A table that has been read needs no timer.
func (e *entry) overdue() <-chan time.Time {
	select {
	case <-e.done:
		return nil
	default:
		return time.After(longestRead)
	}
}

// Invalidate forgets a table, by the names that were given to Table, so that
// the next call reads it anew. It is for the caller who finds that a table has
// other columns than its schema says.
func (c *Cache) Invalidate(schemaName, table string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	maps.DeleteFunc(c.entries, func(n name, _ *entry) bool { return n.schema == schemaName && n.table == table })
}

// Clear forgets all tables.
func (c *Cache) Clear() {
	c.mu.Lock()
	defer c.mu.Unlock()
	clear(c.entries)
}

// entryOf gives the entry of a table, and whether the caller has to fill it.
func (c *Cache) entryOf(n name, age time.Duration) (e *entry, mine bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	last := c.entries[n]
	if last != nil && last.former != nil && !last.former.olderThan(age) {
		return last.former, false
	}
	if last != nil && !last.olderThan(age) {
		return last, false
	}
	if len(c.entries) >= maxTables {
		c.evict()
	}
	e = &entry{done: make(chan struct{}), former: last}
	c.entries[n] = e
	return e, true
}

// olderThan reports whether the entry was read too long ago, or before a migration.
func (e *entry) olderThan(age time.Duration) bool {
	select {
	case <-e.done:
		return e.watch != nil && e.watch.stale.Load() || time.Since(e.readAt) >= max(age, min(pauses*e.took, timeToLive))
	default:
		return false
	}
}

// evict makes room by forgetting the table read first. Entries being read stay;
// there are no more of them than callers.
func (c *Cache) evict() {
	var oldest name
	var readAt time.Time
	for n, e := range c.entries {
		select {
		case <-e.done:
			if readAt.IsZero() || e.readAt.Before(readAt) {
				oldest, readAt = n, e.readAt
			}
		default:
		}
	}
	delete(c.entries, oldest)
}

// errAbandoned is what waiters find when the reading connection panicked.
var errAbandoned = errors.New("reading the schema was abandoned")

// fill reads the table and lets the waiters go on, even if conn panics.
func (c *Cache) fill(ctx context.Context, conn Queryer, n name, e *entry) (*schema.Table, error) {
	e.err = errAbandoned
	defer func() {
		c.mu.Lock()
		former := e.former
		e.former = nil
		switch {
		case e.err == nil || c.entries[n] != e:
		case former != nil && !isVerdict(e.err): // what was known is as good as before
			c.entries[n] = former
		default:
			delete(c.entries, n)
		}
		c.mu.Unlock()
		close(e.done)
	}()
	if end, ok := ctx.Deadline(); ok && ctx.Err() == nil && time.Until(end) < longestRead {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(context.WithoutCancel(ctx), longestRead)
		defer cancel()
	}
	e.readAt = time.Now()
	table, w, err := c.readWatched(ctx, conn, n)
	e.took = time.Since(e.readAt)
	if err != nil {
		e.err = fmt.Errorf("read the schema of table %s: %w", n, err)
		return nil, e.err
	}
	e.table, e.watch, e.err = table, w, nil
	return table, nil
}

// readWatched reads a table with its indicators, if the dialect needs any.
func (c *Cache) readWatched(ctx context.Context, session Queryer, n name) (t *schema.Table, w *watch, err error) {
	conn := &prefetcher{conn: session}
	c.mu.Lock()
	readAhead := !c.unusable[n]
	c.mu.Unlock()
	if c.catalogue.watch != nil {
		began := time.Now()
		if w, err = c.catalogue.watch(ctx, conn, n, readAhead); err != nil {
			return nil, nil, err
		}
		w.readAt, w.acceptTriggers = began, c.acceptTriggers
		if err := w.start(ctx, conn, c.budgets[:]); err != nil {
			return nil, nil, err
		}
		conn.barrier() // the table must not be older than its indicators
	}
	t, err = c.read(ctx, conn, n)
	c.mu.Lock()
	defer c.mu.Unlock()
	if delete(c.unusable, n); isVerdict(err) && len(c.unusable) < maxTables {
		c.unusable[n] = true
	}
	if err != nil || w == nil {
		return t, nil, err
	}
	maps.DeleteFunc(c.watches, func(t weak.Pointer[schema.Table], _ *watch) bool { return t.Value() == nil })
	c.watches[weak.Make(t)] = w
	return t, w, nil
}

func (c *Cache) read(ctx context.Context, conn Queryer, n name) (t *schema.Table, err error) {
	if c.catalogue.table == nil {
		return nil, fmt.Errorf("%v has no catalogue", c.dialect)
	}
	t, err = c.catalogue.table(ctx, conn, n)
	if err != nil {
		return nil, err
	}
	c.acceptTriggers(t)
	if err := c.markCounters(ctx, conn, n, t); err != nil {
		return nil, err
	}
	lacking, err := Rights(ctx, conn, c.dialect, n.schema, n.table)
	t.Hazards = append(t.Hazards, lacking...)
	return t, err
}

// isVerdict tells an answer of the catalogue from a failure to read it.
func isVerdict(err error) bool {
	return errors.Is(err, ErrNoTable) || errors.Is(err, ErrNotATable)
}

func (n name) String() string {
	if n.schema == "" {
		return n.table
	}
	return n.schema + "." + n.table
}

// noTable, noPrimaryKey and notATable add the remedy.
func noTable() error {
	return fmt.Errorf("%w: check the name and the current database", ErrNoTable)
}

func noPrimaryKey() error {
	return fmt.Errorf("%w: add one, or change the table outside global transactions", ErrNoPrimaryKey)
}

func notATable(what string) error {
	return fmt.Errorf("%w but %s: change the tables beneath it, or do so outside global transactions", ErrNotATable, what)
}
