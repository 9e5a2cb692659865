package readset

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/cespare/xxhash/v2"

	"github.com/qiao-tx/qiao/internal/aging"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/storage"
)

// Validator implements repeatable reads. It holds each transaction's read set, and invalidates the
// transaction when another one commits a change to a row in that set. It is not safe for concurrent use.
type Validator struct {
	readers map[int64]*reader
	watches map[storage.RowKey][]watch
	// contended holds reader.contended of recently ended transactions, for their retries.
	contended       aging.Map[int64, []uint64]
	bytes, maxBytes int
}

// reader is an open transaction with repeatable reads.
type reader struct {
	transaction int64
	rows        []storage.RowKey
	bytes       int
	// invalid is the first reason why the transaction cannot commit.
	invalid ext.Invalid
	// contended holds the hashes of the queries whose rows have changed, in this attempt or an earlier one.
	contended []uint64
}

// watch records that a query has read a row.
type watch struct {
	*reader
	query string
	// ignoresDebits is true if the query has used none of the row's counters.
	ignoresDebits bool
	// columns lists the columns that the query has used. nil stands for all.
	columns []string
}

// covers reports whether w notices every change that other would.
func (w watch) covers(other watch) bool {
	isUnwatched := func(column string) bool { return !slices.Contains(w.columns, column) }
	hasColumns := w.columns == nil || other.columns != nil && !slices.ContainsFunc(other.columns, isUnwatched)
	return w.reader == other.reader && (!w.ignoresDebits || other.ignoresDebits) && hasColumns
}

// ignores reports whether a change cannot affect the query.
func (w watch) ignores(c Change) bool {
	isWatched := func(column string) bool { return slices.Contains(w.columns, column) }
	otherColumns := c.Updated != nil && w.columns != nil && !slices.ContainsFunc(c.Updated, isWatched)
	return w.transaction == c.Writer || (c.Debit && w.ignoresDebits) || otherColumns
}

// Change describes a change of one row that is about to commit.
type Change struct {
	Row storage.RowKey
	// Debit is true if only counters have changed.
	Debit bool
	// Updated lists the columns that may have changed. It is nil if they are unknown, or the row may have come or gone.
	Updated []string
	// Writer is the changing transaction, and Inside is the suspended transaction in which it runs. Both may be 0.
	Writer, Inside int64
}

const (
	watchBytes             = 160
	maxContendedQueries    = 32
	contendedPerGeneration = 4096
)

const (
	retryRemedy = "; run the global transaction again, as tm.Options.Retries does"
	dirtyRemedy = ", or give the query a context of datasource.AllowDirty if nothing depends on its result"
)

var (
	readsLost = ext.Invalid{
		Reason: "the coordinator has lost the reads of this transaction, because of a restart, a change of leader or a lack of memory" + retryRemedy,
	}
	tooManyReads = ext.Invalid{
		Reason: "the transaction has read more rows than the coordinator keeps; split it" + dirtyRemedy, Permanent: true,
	}
)

// NewValidator returns a Validator that uses about maxBytes at most.
func NewValidator(maxBytes int) *Validator {
	return &Validator{readers: map[int64]*reader{}, watches: map[storage.RowKey][]watch{}, maxBytes: maxBytes}
}

// Begin starts to validate a transaction. retryOf is its previous attempt, or 0.
func (v *Validator) Begin(transaction, retryOf int64) {
	v.readers[transaction] = &reader{transaction: transaction, contended: slices.Clone(v.contended.Get(retryOf))}
	v.bytes += transactionBytes
	v.evict()
}

// Knows reports whether the transaction is being validated.
func (v *Validator) Knows(transaction int64) bool { return v.readers[transaction] != nil }

// HasRows reports whether any open transaction has read a row.
func (v *Validator) HasRows() bool { return len(v.watches) > 0 }

// Check returns the reason why a transaction cannot commit, or the zero value if all its reads are still current.
func (v *Validator) Check(transaction int64) ext.Invalid {
	if r := v.readers[transaction]; r != nil {
		return r.invalid
	}
	return readsLost
}

// Invalidate prevents the commit of a transaction.
func (v *Validator) Invalidate(transaction int64, why ext.Invalid) {
	if r := v.readers[transaction]; r != nil {
		r.invalid = cmp.Or(r.invalid, why)
	}
}

// Contended reports whether the query has made an earlier attempt of the transaction fail. It should then reserve its
// rows, or an audit of busy rows might never commit.
func (v *Validator) Contended(transaction int64, query string) bool {
	r := v.readers[transaction]
	return r != nil && slices.Contains(r.contended, xxhash.Sum64String(query))
}

// Read records that a query has seen the latest committed state of the rows, which need not exist. uses is
// ext.CheckRead.Uses.
func (v *Validator) Read(transaction int64, query string, rows []storage.RowKey, ignoresDebits map[storage.RowKey]bool, uses map[string][]string) {
	r := v.readers[transaction]
	if r == nil || r.invalid.Reason != "" {
		return
	}
	added := 0
	for _, row := range rows {
		_, table, _ := row.Split()
		wanted := watch{r, query, ignoresDebits[row], uses[table]}
		if slices.ContainsFunc(v.watches[row], func(w watch) bool { return w.covers(wanted) }) {
			continue
		}
		row = storage.RowKey(strings.Clone(string(row))) // The keys of a request share their memory.
		v.watches[row] = append(v.watches[row], wanted)
		r.rows = append(r.rows, row)
		added += watchBytes + len(row)
	}
	if added == 0 {
		return
	}
	added += len(query)
	for _, columns := range uses {
		added += len(columns) * columnBytes
	}
	r.bytes += added
	v.bytes += added
	if r.bytes > v.maxBytes/2 {
		r.invalid = tooManyReads
		v.dropRows(r)
	}
	v.evict()
}

// Apply invalidates the other transactions that have read the changed row.
func (v *Validator) Apply(c Change) {
	for _, w := range v.watches[c.Row] {
		if w.ignores(c) {
			continue
		}
		if hash := xxhash.Sum64String(w.query); len(w.contended) < maxContendedQueries && !slices.Contains(w.contended, hash) {
			w.contended = append(w.contended, hash)
		}
		if w.invalid.Reason == "" {
			w.invalid = w.describe(c)
		}
	}
}

// ApplyToAll is like Apply for each watched row that mayHaveChanged selects. c.Row is ignored.
func (v *Validator) ApplyToAll(c Change, mayHaveChanged func(storage.RowKey) bool) {
	for row := range v.watches {
		if mayHaveChanged(row) {
			c.Row = row
			v.Apply(c)
		}
	}
}

func (w watch) describe(c Change) ext.Invalid {
	resource, table, pk := c.Row.Split()
	changed := fmt.Sprintf("row %.100s:%.100s", table, pk)
	if pk == ext.WholeTable {
		changed = fmt.Sprintf("table %.100s", table)
	}
	text := fmt.Sprintf("%s of %.200s has changed since this transaction read it with [%s]", changed, protocol.HideCredentials(resource), w.query)
	if c.Inside == w.transaction {
		return ext.Invalid{Reason: text + ", because of its own inner transaction; run that before the query" + dirtyRemedy, Permanent: true}
	}
	return ext.Invalid{Reason: text + retryRemedy + dirtyRemedy}
}

// End forgets a transaction. It cannot commit afterwards.
func (v *Validator) End(transaction int64) {
	r := v.readers[transaction]
	if r == nil {
		return
	}
	if len(r.contended) > 0 {
		v.contended.PutBounded(transaction, r.contended, contendedPerGeneration)
	}
	v.dropRows(r)
	v.bytes -= transactionBytes
	delete(v.readers, transaction)
}

func (v *Validator) dropRows(r *reader) {
	for _, row := range r.rows {
		v.watches[row] = slices.DeleteFunc(v.watches[row], func(w watch) bool { return w.reader == r })
		if len(v.watches[row]) == 0 {
			delete(v.watches, row)
		}
	}
	v.bytes -= r.bytes
	r.rows = nil
	r.bytes = 0
}

// evict forgets the largest transactions if the memory is full.
func (v *Validator) evict() {
	if v.bytes <= v.maxBytes {
		return
	}
	largestFirst := slices.SortedFunc(maps.Values(v.readers), func(a, b *reader) int {
		return cmp.Or(cmp.Compare(b.bytes, a.bytes), cmp.Compare(a.transaction, b.transaction))
	})
	for _, r := range largestFirst {
		if v.bytes <= v.maxBytes/8*7 { // Free some extra room, so that the sort is rarely needed.
			return
		}
		v.End(r.transaction)
	}
}
