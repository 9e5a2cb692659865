// Package readset is the coordinator's memory of the values that open transactions have read. It prevents lost updates
// without read locks: a transaction may overwrite a value only if that is still the value it read. Rows and values are
// represented by fingerprints, 64-bit hashes that the client computes.
//
// For example, a transaction reads n = 100, and another transaction then commits n =
// 70. The first transaction's "SET n = 110" is refused, because the row's old value
// is no longer 100. A relative change such as "SET n = n + 10" is not an overwrite,
// and is allowed.
//
// The memory is bounded and never stored. If a transaction's reads may have been lost, its overwrites are refused.
// The package does no locking or I/O; server/coordinator/reads.go has the mutex and accesses the store. Start with
// [Memory.Remember] and [Memory.CheckWrites]. DESIGN.md gives the reasons for the rules.
package readset

import (
	"cmp"
	"maps"
	"slices"

	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/storage"
)

// Estimated heap usage of each kind of entry, in bytes.
const (
	transactionBytes = 1024
	branchBytes      = 512
	rowBytes         = 208
	columnBytes      = 48
	entryBytes       = 96
)

// Memory holds the reads of open transactions. It is not safe for concurrent use.
//
// It uses the coordinator's increasing sequence of ids as a logical clock, so all times in this package are sequence
// numbers. A transaction is identified by the sequence number of its id, which is also the time at which it began.
type Memory struct {
	transactions map[int64]*transaction
	// horizon is the newest transaction whose reads may have been lost, by a restart or an eviction. A transaction up
	// to the horizon that has no entry is treated as incomplete.
	horizon         int64
	bytes, maxBytes int

	writers   writerLog
	cells     cellLog
	predictor savePredictor
}

// Caller identifies the transaction that reads or writes, and its database.
type Caller struct {
	Transaction int64
	// Name is the transaction's name, which usually stands for an endpoint of the application.
	Name string
	// RetryOf is the earlier transaction that this one retries, or 0.
	RetryOf int64
	// Repeatable is true if the transaction has repeatable reads. Relative changes then count as overwrites.
	Repeatable bool
	// Contended is the result of Validator.Contended for the caller's query.
	Contended bool
	// XAWrote reports whether an XA branch may have committed a change of a table, at or after the time since. It may be
	// nil if there are no XA branches.
	XAWrote func(table string, since int64) bool
	// Resources lists the resource ids of the database: first the id that the caller
	// uses, and then its aliases, the ids under which other clients know the same
	// database. It must not be empty.
	Resources []string
}

// transaction holds the reads of one open transaction.
type transaction struct {
	// incomplete means that the transaction's rows were evicted. Only its tables are recorded from then on.
	incomplete bool
	bytes      int
	tables     map[string]bool
	rows       map[rowKey]*row
	// lookups holds the unique values by which queries have searched for a row, and the primary keys for which they
	// found no row. It is used to detect that another transaction has since inserted a row with such a key.
	lookups  map[rowKey]lookup
	branches map[int64]*branchUndo
	setEdits map[string]setEdit
	// scans holds the columns of queries whose rows are unknown. reloaded holds the rows of which a save was refused
	// because of a scan, and which the application therefore has to load again.
	scans    map[scannedColumn]scan
	reloaded map[rowKey]bool
}

// lookup is the result of a query's search for one key.
type lookup struct {
	query string
	// row is the fingerprint of the row that had the key, or 0 if no row had it.
	row uint64
}

type rowKey struct {
	resource    string
	fingerprint uint64
}

// row holds the column values that a transaction has read from one row.
type row struct {
	// query is the first query that read the row. readAfter is a time before that read.
	query     string
	readAfter int64
	// countKeys are the keys under which savePredictor counts this read, to learn
	// whether such reads lead to overwrites.
	countKeys countKeys
	columns   []column
	// saved means that the transaction has tried to overwrite the row.
	saved bool
}

// column holds the remembered value of one column of a row.
type column struct {
	name string
	// value is the fingerprint of the value that the transaction read last, or has written since.
	value uint64
	// written is the fingerprint of the transaction's own last write, if that write started from the value that it
	// knew. Otherwise it is unseenValue.
	written uint64
	// earlierDigest is the fingerprint of a digest that the transaction read before it read value, or 0.
	earlierDigest uint64
	// locked means that a SELECT … FOR UPDATE has returned the column, so the row's lock protects it.
	locked bool
	// sawOtherValue means that the transaction has also read an older, different value, which the application may still hold.
	sawOtherValue bool
	// refused means that an overwrite of the row was refused. The application then knows that it must load the row
	// again, so the next read does not set sawOtherValue.
	refused bool
	// original means that value is from ext.TableRead.Originals. It holds until the next read or write of the row.
	original bool
}

// New returns an empty Memory that uses about maxBytes at most. now is the coordinator's current sequence number.
// Transactions that began up to then are treated as having lost their reads.
func New(now int64, maxBytes int) *Memory {
	return &Memory{transactions: map[int64]*transaction{}, horizon: now, maxBytes: maxBytes}
}

// Remember records the result of a query. The caller must have verified that the
// values are committed, unless the query has locked its rows.
//
// A reader that is likely to overwrite the rows first waits for its turn in the
// coordinator's lock queue (read.Queued). grantedAt is the time at which the queue
// granted it these rows, or 0.
func (m *Memory) Remember(c Caller, read ext.CheckRead, grantedAt int64) {
	if m.incomplete(c.Transaction) {
		for _, table := range read.Tables {
			if !read.Locked {
				m.noteTableOnly(c.Transaction, table.Table)
			}
		}
		return
	}
	if read.Locked {
		// A locking read matters only if it supersedes an earlier read.
		t := m.transactions[c.Transaction]
		if t == nil || !slices.ContainsFunc(read.Tables, t.hasRead) {
			return
		}
	}
	t := m.getOrCreate(c.Transaction)
	readAfter := c.Transaction
	if read.Queued { // Ignore the writers that were ahead of this transaction in the queue.
		readAfter = max(readAfter, grantedAt)
	}
	bytesBefore := t.bytes
	for _, table := range read.Tables {
		m.noteTable(t, table.Table)
		if table.ScannedAt != 0 {
			m.noteScan(t, c.Resources[0], read.Query, table, max(table.ScannedAt, c.Transaction))
		}
		for _, values := range table.Rows { // values has the row's fingerprint, followed by the fingerprints of its columns.
			key, r := findByAlias(t.rows, c, values[0])
			if r == nil {
				r = &row{
					query:     read.Query,
					readAfter: readAfter,
					countKeys: countKeysOf(key, read.Query, c.Name),
					columns:   make([]column, 0, len(table.Columns)),
				}
				t.rows[key] = r
				m.grow(t, rowBytes)
				m.predictor.noteRead(r.countKeys)
			}
			m.grow(t, r.observe(table.Columns, values[1:]))
		}
		for _, values := range table.Originals {
			key, r := findByAlias(t.rows, c, values[0])
			if r == nil {
				r = &row{query: read.Query, readAfter: readAfter, saved: true}
				t.rows[key] = r
				m.grow(t, rowBytes)
			}
			m.grow(t, r.noteOriginal(table.Columns, values[1:]))
		}
		for _, pair := range table.Lookups {
			keyFingerprint, rowFingerprint := pair[0], pair[1]
			key, earlier := findByAlias(t.lookups, c, keyFingerprint)
			if earlier.query == "" { // The transaction has not searched for this key before.
				t.lookups[key] = lookup{read.Query, rowFingerprint}
				m.grow(t, entryBytes)
			}
		}
	}
	if t.bytes > bytesBefore { // The new entries share these strings, so count them once.
		m.grow(t, len(read.Query)+len(c.Resources[0]))
	}
	m.evict(t)
}

// getOrCreate returns the entry of a transaction, and creates it if necessary. The transaction must not be incomplete.
func (m *Memory) getOrCreate(number int64) *transaction {
	m.writers.allocate()
	t := m.transactions[number]
	if t == nil {
		t = &transaction{
			tables: map[string]bool{}, rows: map[rowKey]*row{}, lookups: map[rowKey]lookup{},
			branches: map[int64]*branchUndo{}, setEdits: map[string]setEdit{},
			scans: map[scannedColumn]scan{}, reloaded: map[rowKey]bool{},
		}
		m.transactions[number] = t
		m.grow(t, transactionBytes)
	}
	return t
}

func (t *transaction) hasRead(table ext.TableRead) bool { return t.tables[table.Table] }

func (m *Memory) noteTable(t *transaction, name string) {
	if !t.tables[name] {
		t.tables[name] = true
		m.grow(t, entryBytes+len(name))
	}
}

// noteTableOnly records a read by an incomplete transaction.
func (m *Memory) noteTableOnly(number int64, name string) {
	if t := m.transactions[number]; t != nil {
		m.noteTable(t, name)
		m.evict(t)
	}
}

// observe records the values that were read from the named columns. If values is empty, it marks the columns as locked
// instead. It returns the estimated number of bytes added.
func (r *row) observe(names []string, values []uint64) (added int) {
	earlier := len(r.columns)
	for i, name := range names {
		at := i // A repeated query has its columns in the same order.
		if i >= earlier || r.columns[i].name != name {
			at = slices.IndexFunc(r.columns[:earlier], func(c column) bool { return c.name == name })
		}
		known := at >= 0
		if !known {
			at = len(r.columns)
			r.columns = append(r.columns, column{name: name})
			added += columnBytes + len(name)
		}
		c := &r.columns[at]
		if len(values) == 0 {
			c.locked = true
			continue
		}
		if known && !c.original && c.observeOtherForm(values[i]) {
			continue
		}
		// The flag is set when this read differs from the remembered value, and then
		// stays set. The first read of a column, and the first read after a refused
		// overwrite, clear it.
		c.sawOtherValue = known && !c.refused && !c.original && (c.sawOtherValue || c.value != values[i])
		c.value = values[i]
		c.refused = false
		c.original = false
	}
	return added
}

// noteOriginal is like observe for ext.TableRead.Originals, but never replaces a value that a query has returned.
func (r *row) noteOriginal(names []string, values []uint64) (added int) {
	for i, value := range values {
		switch c := r.column(names[i]); {
		case c == nil:
			r.columns = append(r.columns, column{name: names[i], value: value, original: true})
			added += columnBytes + len(names[i])
		case c.original:
			c.value = value
		}
	}
	return added
}

// column returns a column's entry, or nil. r may be nil.
func (r *row) column(name string) *column {
	if r == nil {
		return nil
	}
	for i := range r.columns {
		if r.columns[i].name == name {
			return &r.columns[i]
		}
	}
	return nil
}

// findByAlias looks up a fingerprint under each of the database's resource ids. If there is no entry, it returns the zero
// value, and a key with the caller's own id.
func findByAlias[V any](entries map[rowKey]V, c Caller, fingerprint uint64) (key rowKey, value V) {
	for _, resource := range c.Resources {
		if value, found := entries[rowKey{resource, fingerprint}]; found {
			return rowKey{resource, fingerprint}, value
		}
	}
	return rowKey{c.Resources[0], fingerprint}, value
}

// MayHaveRead reports whether the transaction may have read any of the tables in
// lockKey, a branch's list of rows such as "stock:1,2". If so, a branch with that
// lock key needs CheckWrites.
func (m *Memory) MayHaveRead(transaction int64, lockKey string) (found bool) {
	t := m.transactions[transaction]
	if t == nil {
		return m.incomplete(transaction)
	}
	_ = storage.EachRow(lockKey, func(table, _ string) error { // The store has already validated the key.
		found = found || t.tables[table]
		return nil
	})
	return found
}

// incomplete reports whether some of the transaction's reads may have been lost.
func (m *Memory) incomplete(transaction int64) bool {
	if t := m.transactions[transaction]; t != nil {
		return t.incomplete
	}
	return transaction <= m.horizon
}

// End forgets a transaction that has been decided.
func (m *Memory) End(transaction int64) {
	if t := m.transactions[transaction]; t != nil {
		m.bytes -= t.bytes
		delete(m.transactions, transaction)
	}
}

func (m *Memory) grow(t *transaction, bytes int) {
	t.bytes += bytes
	m.bytes += bytes
}

// evict enforces the size limit after a transaction has grown. A transaction loses its rows if it uses more than half of
// the memory, or if the memory is full and it is among the largest. Only if that is not enough are the oldest
// transactions forgotten altogether, which raises the horizon.
func (m *Memory) evict(grown *transaction) {
	if grown.bytes > m.maxBytes/2 {
		m.dropRows(grown)
	}
	if m.bytes <= m.maxBytes {
		return
	}
	target := m.maxBytes / 8 * 7 // Free some extra room, so that the sort is rarely needed.
	oldestFirst := slices.Sorted(maps.Keys(m.transactions))
	largestFirst := slices.SortedStableFunc(slices.Values(oldestFirst), func(a, b int64) int {
		return cmp.Compare(m.transactions[b].bytes, m.transactions[a].bytes)
	})
	for _, largest := range largestFirst {
		// Dropping the rows of small transactions would harm many of them, and free little.
		if t := m.transactions[largest]; m.bytes > target && t.bytes > 2*transactionBytes {
			m.dropRows(t)
		}
	}
	for _, oldest := range oldestFirst {
		if m.bytes <= target {
			return
		}
		m.End(oldest)
		m.horizon = max(m.horizon, oldest)
	}
}

// dropRows makes a transaction incomplete.
func (m *Memory) dropRows(t *transaction) {
	if t.incomplete {
		return
	}
	tables := t.tables
	m.bytes -= t.bytes
	*t = transaction{incomplete: true, tables: map[string]bool{}}
	m.grow(t, transactionBytes)
	for name := range tables {
		m.noteTable(t, name)
	}
}
