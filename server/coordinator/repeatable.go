package coordinator

import (
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/server/internal/readset"
	"github.com/qiao-tx/qiao/server/txn"
	"github.com/qiao-tx/qiao/storage"
)

// repeatableReads connects readset.Validator to the requests. A commit of a row either comes before a read's check, which
// then finds it in commits and makes the query run again, or it comes afterwards and invalidates the reader. The mutex
// leaves no third case. See "Repeatable reads" in the DESIGN.md of package readset.
type repeatableReads struct {
	ids     *ids
	clock   func() time.Time
	aliases func(resource string) []string
	// xaWrites is Coordinator.xaWritesOf. It is called with mu held.
	xaWrites func(*storage.State, *storage.Branch) (readset.XAWrites, []uint64)
	// used is false until the first transaction asks for repeatable reads, so that other installations pay nothing.
	used atomic.Bool

	mu        sync.Mutex
	validator *readset.Validator
	commits   releaseTimes
}

func (r *repeatableReads) begin(xid, retryOf string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if !r.used.Swap(true) {
		r.commits.noteAll(r.clock)
	}
	r.validator.Begin(r.ids.sequenceOf(xid), r.ids.sequenceOf(retryOf))
}

// restore takes over the transactions of a predecessor.
func (r *repeatableReads) restore(readers []readset.ReaderSnapshot) {
	if len(readers) > 0 {
		r.used.Store(true)
		r.commits.noteAll(r.clock)
		r.validator.Restore(readers)
	}
}

func (r *repeatableReads) end(xid string) {
	if !r.used.Load() {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.validator.End(r.ids.sequenceOf(xid))
}

// status reports whether this node validates the transaction, and if so, why it cannot commit.
func (r *repeatableReads) status(xid string) (known bool, _ ext.Invalid) {
	if !r.used.Load() {
		return false, ext.Invalid{}
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if !r.validator.Knows(r.ids.sequenceOf(xid)) {
		return false, ext.Invalid{}
	}
	return true, r.validator.Check(r.ids.sequenceOf(xid))
}

// refuseUnaware prevents the commit after a query from a service that does not know the transaction's level. Such a
// service may also run queries unchecked. The result is the reason.
func (r *repeatableReads) refuseUnaware(xid, query string) string {
	reason := "the query [" + query + "] comes from a service that does not know that the transaction has repeatable reads; " +
		"call it directly from Go through Qiao's middleware"
	r.mu.Lock()
	defer r.mu.Unlock()
	r.validator.Invalidate(r.ids.sequenceOf(xid), ext.Invalid{Reason: reason, Permanent: true})
	return reason
}

func (r *repeatableReads) contended(xid, query string) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.validator.Contended(r.ids.sequenceOf(xid), query)
}

// read shortens decided.CleanFor to the time since the last commit of the rows. If that is longer than age, the
// statement has seen their latest state, and read records them. It returns the reason why the transaction cannot commit.
func (r *repeatableReads) read(q *decisionQuery, statement string, uses map[string][]string, age time.Duration, decided *ext.Decided) ext.Invalid {
	rows, _ := q.rowKeys() // check has parsed the same keys.
	hashes := append(hashesOfRead(rows, q.Shared), tableHashesOfRows(rows...)...)
	r.mu.Lock()
	defer r.mu.Unlock()
	decided.CleanFor = min(decided.CleanFor, r.commits.since(hashes, r.clock))
	if decided.CleanFor > age {
		r.validator.Read(r.ids.sequenceOf(q.XID), strings.Clone(protocol.Truncate(statement, ext.MaxQueryText)), rows, q.Shared, uses)
	}
	return r.validator.Check(r.ids.sequenceOf(q.XID))
}

// validatedEvent returns the event that the state machine should get for a call. It turns the commit of a transaction
// with outdated reads into a rollback.
func (r *repeatableReads) validatedEvent(s *storage.State, one call) txn.Event {
	request, isCommit := one.handler.(*commitRequest)
	if !isCommit || txn.Status(s) != protocol.StatusBegin {
		return one.event
	}
	if known, _ := r.status(s.XID); !known && !request.repeatable {
		return one.event
	}
	// Check the reads and apply the writes in one step. Otherwise two transactions could each change a row that the
	// other has read.
	r.mu.Lock()
	defer r.mu.Unlock()
	request.invalid = r.validator.Check(r.ids.sequenceOf(s.XID))
	if request.invalid.Reason != "" {
		return txn.Rollback{Only: one.event.(txn.Commit).Only, Cause: protocol.Truncate(request.invalid.Reason, protocol.MaxCause)}
	}
	r.apply(s)
	return one.event
}

// noteCommit must be called before the commit of s releases its rows.
func (r *repeatableReads) noteCommit(s *storage.State) {
	if !r.used.Load() {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.apply(s)
}

// noteXACommit must be called when an XA branch of s has committed its changes of the tables.
func (r *repeatableReads) noteXACommit(s *storage.State, tables []uint64) {
	if !r.used.Load() {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.applyToTables(r.changeBy(s), tables)
}

// noteLockCheck treats a successful check of locks as a commit, because a writer outside of global transactions sends no
// further request.
func (r *repeatableReads) noteLockCheck(q *lockRequest, shared int, groups protocol.LockGroups) {
	if r.used.Load() {
		b := storage.Branch{ResourceID: q.resource, LockKey: q.lockKey, Shared: shared, Groups: groups}
		r.noteCommit(&storage.State{XID: q.XID, Branches: []storage.Branch{b}})
	}
}

func (r *repeatableReads) changeBy(s *storage.State) readset.Change {
	return readset.Change{Writer: r.ids.sequenceOf(s.XID), Inside: r.ids.sequenceOf(s.Global.Labels.Get(storage.LabelInside))}
}

// applyToTables records that any row of the tables may have changed. The caller holds r.mu.
func (r *repeatableReads) applyToTables(change readset.Change, tables []uint64) {
	if len(tables) == 0 {
		return
	}
	r.commits.note(tables, r.clock)
	r.validator.ApplyToAll(change, func(row storage.RowKey) bool { return intersect(tables, tableHashesOfRows(row)) })
}

// apply records the changes of s. The caller holds r.mu.
func (r *repeatableReads) apply(s *storage.State) {
	change := r.changeBy(s)
	for i := range s.Branches {
		b := &s.Branches[i]
		if changesUnderXA(b) {
			_, tables := r.xaWrites(s, b)
			r.applyToTables(r.changeBy(s), tables)
		}
		hashes := appendChangedRows(nil, b)
		tables := changedTables(b)
		for _, table := range tables {
			hashes = append(hashes, rowHash(table, ext.WholeTable))
		}
		r.commits.note(hashes, r.clock)
		if len(hashes) == 0 || !r.validator.HasRows() {
			continue
		}
		// The readers have resolved the aliases too, but a writer with a new alias may have connected since.
		for _, resource := range append([]string{b.ResourceID}, r.aliases(b.ResourceID)...) {
			updated := map[string][]string{}
			for _, table := range tables {
				if changed, known := ext.ChangedColumnsOf(b.ApplicationData, table); known && !changed.Inserts {
					updated[table] = append([]string{}, changed.Updated...)
				}
				r.validator.Apply(readset.Change{
					Row: storage.NewRowKey(resource, table, ext.WholeTable), Updated: updated[table], Writer: change.Writer, Inside: change.Inside,
				})
			}
			_ = storage.EachRowAt(b.LockKey, func(table, pk string, offset int) error { // The store has accepted the lock key.
				change.Row = storage.NewRowKey(resource, table, pk)
				change.Updated = updated[table]
				_, change.Debit = b.SharedAt(offset)
				r.validator.Apply(change)
				return nil
			})
		}
	}
}
