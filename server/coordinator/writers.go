package coordinator

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/server/lockqueue"
	"github.com/qiao-tx/qiao/server/txn"
	"github.com/qiao-tx/qiao/storage"
)

// maxEndedWriters limits the ended entries of a writerIndex to about 20 MB.
const maxEndedWriters = 1 << 16

// writerIndex answers ext.WriterQuery. It holds the AT branches that have changed each table, while they are open and for
// some time afterwards.
//
// A lane updates the index after a Batch is durable and before its effects. So a branch is listed before its client can
// commit locally, and counts as open until no phase-two request can have deleted its undo record.
type writerIndex struct {
	// loaded is set once Resume has begun to add the stored transactions.
	loaded atomic.Bool

	mu sync.Mutex
	// tables is keyed by resource id, and then by the table's name in lower case.
	tables map[string]map[string]*tableWriters
	// open holds each transaction's open entries, in the order of its branches.
	open map[string][]*tableWriter
	// ended holds the ended entries, oldest first. It is complete since horizon.
	ended   []*tableWriter
	horizon time.Time
	// added counts the branches so far.
	added int64
}

// tableWriters holds the entries of one table.
type tableWriters struct {
	resource, name string
	open           map[*tableWriter]bool
	ended          []*tableWriter // oldest first
}

// tableWriter records that one branch has changed one table.
type tableWriter struct {
	table  *tableWriters
	xid    string
	branch int64
	// order is the branch's position among all registrations.
	order                 int64
	state                 ext.WriterState
	registeredAt, endedAt time.Time
	// data is the branch's application data, and spelling is the table's name in it.
	data, spelling string
}

// isIrrelevant reports whether the branch has only updated columns that the query does not use, or has only inserted rows that
// it does not want.
func (w *tableWriter) isIrrelevant(q *ext.WriterQuery) bool {
	unused, wanted := q.Unused[w.spelling], q.Wanted[w.spelling]
	if len(unused) == 0 && wanted == (ext.ValueFilter{}) {
		return false
	}
	changed, known := ext.ChangedColumnsOf(w.data, w.spelling)
	if changed.Inserts {
		return changed.Inserted.Excludes(wanted)
	}
	return known && len(unused) > 0 && !slices.ContainsFunc(changed.Updated, func(c string) bool { return !slices.Contains(unused, c) })
}

func (x *writerIndex) init(now time.Time) {
	x.tables = map[string]map[string]*tableWriters{}
	x.open = map[string][]*tableWriter{}
	x.horizon = now
}

// mayHaveUndecidedChanges reports whether b may have changed rows that a rollback would restore.
func mayHaveUndecidedChanges(b *storage.Branch) bool {
	return b.Type == protocol.TypeAT && b.Locked && b.Status != protocol.BranchPhaseOneFailed && !ext.LocksOnly(b.ApplicationData)
}

// changedTables returns the tables in which b has changed rows.
func changedTables(b *storage.Branch) (tables []string) {
	if ext.LocksOnly(b.ApplicationData) {
		return nil
	}
	_ = storage.EachRow(b.LockKey, func(table, _ string) error { // The store has accepted the lock key.
		if !slices.Contains(tables, table) {
			tables = append(tables, table)
		}
		return nil
	})
	return tables
}

// follow brings the entries of a transaction up to its state s.
func (x *writerIndex) follow(xid string, s *storage.State, clock func() time.Time) {
	status := txn.Status(s)
	x.mu.Lock()
	defer x.mu.Unlock()
	known := x.open[xid]
	if len(known) == 0 && len(s.Branches) == 0 {
		return
	}
	now := clock()
	current := known[:0:0]
	for i := range s.Branches {
		b := &s.Branches[i]
		from := slices.IndexFunc(known, func(w *tableWriter) bool { return w.branch == b.ID })
		if from < 0 {
			if mayHaveUndecidedChanges(b) {
				current = x.add(current, xid, b, now)
			}
			continue
		}
		x.end(known[:from], status, now)
		to := from + 1
		for to < len(known) && known[to].branch == b.ID {
			to++
		}
		if mayHaveUndecidedChanges(b) {
			current = append(current, known[from:to]...)
		} else {
			x.end(known[from:to], status, now)
		}
		known = known[to:]
	}
	x.end(known, status, now)

	if txn.RollingBack(status) {
		for _, w := range current {
			w.state = ext.WriterRollingBack
		}
	}
	if len(current) == 0 {
		delete(x.open, xid)
	} else {
		x.open[xid] = current
	}
}

// add appends an entry for each table of a new branch.
func (x *writerIndex) add(entries []*tableWriter, xid string, b *storage.Branch, now time.Time) []*tableWriter {
	x.added++
	for _, spelling := range changedTables(b) {
		name := strings.ToLower(spelling)
		table := x.tables[b.ResourceID][name]
		if table == nil {
			table = &tableWriters{resource: strings.Clone(b.ResourceID), name: strings.Clone(name), open: map[*tableWriter]bool{}}
			if x.tables[table.resource] == nil {
				x.tables[table.resource] = map[string]*tableWriters{}
			}
			x.tables[table.resource][table.name] = table
		}
		w := &tableWriter{table: table, xid: xid, branch: b.ID, order: x.added, state: ext.WriterOpen, registeredAt: now}
		w.data, w.spelling = b.ApplicationData, table.name
		if spelling != name {
			w.spelling = strings.Clone(spelling) // The lock key may be large.
		}
		table.open[w] = true
		entries = append(entries, w)
	}
	return entries
}

// end moves entries to the ended ones. status is that of their transaction.
func (x *writerIndex) end(entries []*tableWriter, status protocol.GlobalStatus, now time.Time) {
	for _, w := range entries {
		delete(w.table.open, w)
		if status == protocol.StatusBegin { // The branch has failed, so its changes were never visible.
			x.dropIfEmpty(w.table)
			continue
		}
		w.state = ext.WriterUndone
		if status == protocol.StatusCommitted || txn.Committing(status) {
			w.state = ext.WriterCommitted
		}
		w.endedAt = now
		w.table.ended = append(w.table.ended, w)
		x.ended = append(x.ended, w)
	}
	for ; len(x.ended) > maxEndedWriters; x.ended = x.ended[1:] {
		oldest := x.ended[0]
		x.horizon = oldest.endedAt
		oldest.table.ended = oldest.table.ended[1:]
		x.dropIfEmpty(oldest.table)
	}
}

func (x *writerIndex) dropIfEmpty(table *tableWriters) {
	if len(table.open)+len(table.ended) > 0 {
		return
	}
	delete(x.tables[table.resource], table.name)
	if len(x.tables[table.resource]) == 0 {
		delete(x.tables, table.resource)
	}
}

// tablesOf returns the named tables under each id of a database, or all of its tables if there are no names.
func (x *writerIndex) tablesOf(resources, names []string) (tables []*tableWriters) {
	for _, resource := range resources {
		if len(names) == 0 {
			tables = slices.AppendSeq(tables, maps.Values(x.tables[resource]))
		}
		for _, name := range names {
			if table := x.tables[resource][strings.ToLower(name)]; table != nil {
				tables = append(tables, table)
			}
		}
	}
	return tables
}

// list answers a query of the transaction caller.
func (x *writerIndex) list(caller string, resources []string, q ext.WriterQuery, clock func() time.Time) (answer ext.ReadChecked) {
	x.mu.Lock()
	defer x.mu.Unlock()
	now := clock()
	answer.WritersFor = max(min(time.Duration(q.SinceMicros)*time.Microsecond, now.Sub(x.horizon)), 1)
	var entries []*tableWriter
	for _, table := range x.tablesOf(resources, q.Tables) {
		entries = slices.AppendSeq(entries, maps.Keys(table.open))
		for _, w := range slices.Backward(table.ended) {
			if now.Sub(w.endedAt) > answer.WritersFor {
				break
			}
			entries = append(entries, w)
		}
	}
	entries = slices.DeleteFunc(entries, func(w *tableWriter) bool { return w.isIrrelevant(&q) })
	slices.SortFunc(entries, func(a, b *tableWriter) int { return cmp.Compare(a.order, b.order) })
	entries = slices.CompactFunc(entries, func(a, b *tableWriter) bool { return a.order == b.order })

	until := now.Add(-time.Duration(q.UntilMicros) * time.Microsecond)
	var beganInTime map[string]bool
	if q.UntilMicros > 0 {
		beganInTime = map[string]bool{}
		for _, w := range entries {
			beganInTime[w.xid] = beganInTime[w.xid] || !w.registeredAt.After(until)
		}
	}
	bytes, last := 0, q.After
	for _, w := range entries {
		if w.xid == caller || w.order <= q.After || beganInTime != nil && !beganInTime[w.xid] {
			continue
		}
		listed := ext.Writer{XID: w.xid, Branch: w.branch, State: w.state}
		if w.state.Ended() {
			listed.EndedAgo = max(now.Sub(w.endedAt), 0)
		}
		bytes += listed.EncodedSize()
		if bytes > ext.MaxWriterBytes {
			answer.MoreWriters = last
			break
		}
		answer.Writers = append(answer.Writers, listed)
		last = w.order
	}
	return answer
}

// heldBy returns a conflict with the transaction xid if it has an open branch on the tables, and otherwise nil.
func (x *writerIndex) heldBy(xid string, resources, names []string) *storage.LockHeld {
	x.mu.Lock()
	defer x.mu.Unlock()
	tables := x.tablesOf(resources, names)
	for _, w := range x.open[xid] {
		if !slices.Contains(tables, w.table) {
			continue
		}
		held := &storage.LockHeld{
			Key:    storage.NewRowKey(w.table.resource, w.table.name, ext.WholeTable),
			Holder: storage.Lock{XID: xid, BranchID: w.branch, Status: protocol.StatusBegin},
		}
		if w.state == ext.WriterRollingBack {
			held.Holder.Status = protocol.StatusRollbacking
		}
		return held
	}
	return nil
}

// checkWriters handles an ext.CheckRead that has nothing but a WriterQuery.
func (c *Coordinator) checkWriters(ctx context.Context, m *protocol.GlobalLockQuery, q *decisionQuery, read ext.CheckRead) (protocol.Message, ext.Head) {
	decided := ext.Decided{Cursor: c.ids.counter.Load()}
	var held *storage.LockHeld
	checked := ext.ReadChecked{WritersFor: 1}
	switch {
	case read.Writers.BeginsScan:
		c.reads.Lock()
		decided.Cursor = c.ids.next() & sequenceMask // Later than every write so far.
		c.reads.BeginScan(decided.Cursor)
		c.reads.Unlock()
	case read.Writers.Await != "":
		q.cursor = decided.Cursor // This marks the request as a wait.
		held = c.writers.heldBy(read.Writers.Await, c.resourcesOf(m), read.Writers.Tables)
	default:
		checked = c.writers.list(m.XID, c.resourcesOf(m), *read.Writers, c.cfg.Clock)
	}
	if read.Writers.Skips {
		c.locks.step(lockqueue.GrantedElsewhere{XID: m.XID})
	}
	// A deposed leader lacks the newest branches. Its store fails this read.
	if _, err := c.currentState(ctx, cmp.Or(m.XID, noTransaction)); err != nil {
		return c.failedQuery(err)
	}
	result, head := q.result(ctx, decided, held)
	if read.Writers.Await != "" && !read.Optional && m.XID != "" {
		c.noteCheck(m.XID, ext.ParseConflict(head))
	}
	maps.Copy(head, checked.Head())
	return result, ext.OpCheckRead.Confirm(head)
}

// noTransaction is a well-formed XID that no transaction has.
const noTransaction = "0.0.0.0:0:0"
