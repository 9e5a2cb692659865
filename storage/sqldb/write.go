package sqldb

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/storage"
	"github.com/qiao-tx/qiao/storage/shared"
)

// This file turns a change into SQL. A change lists the rows to insert, update and
// delete for a group, which is a set of updates to global transactions that share
// one SQL transaction. Statements are joined with semicolons into scripts, to save
// round trips.
//
// global_table, branch_table and lock_table are Seata's tables, which its Java
// coordinator may use at the same time. Qiao adds companion rows in qiao_global and
// qiao_branch, a tombstone with the outcome of each finished transaction, and notes,
// which are small key-value records.

// write runs the statements for the change. Every group writes the tables in the same order.
func (c *change) write(w *changeWriter) error {
	w.writeGlobals(c.begun, c.updated)
	w.writeCompanions(slices.Concat(c.begun, c.updated, c.companionOnly))
	w.writeBranches(c)
	w.writeLocks(c)
	w.writeNotes(c.notes)
	w.writeTombstones(c.finished, "" /* onConflict */)
	w.writeLastIDs(c.lastIDs)
	w.deleteFinished(c.finished)
	return w.err
}

// changeWriter collects write statements into scripts, and sends each script in one round trip. After the first error
// it sends nothing more, and keeps that error in err.
type changeWriter struct {
	d             *dialect
	asciiEvidence bool // see Store.asciiEvidence
	widths        widths
	indexes       indexNames
	now           int64 // in Unix microseconds
	err           error

	run func(*statement) (sql.Result, error)
	// script holds the statements that have not been sent yet.
	script *statement
}

func (s *Store) newChangeWriter(ctx context.Context, tx querier) *changeWriter {
	return &changeWriter{
		d:             s.dialect,
		asciiEvidence: s.asciiEvidence,
		widths:        s.widths,
		indexes:       s.indexes,
		now:           time.Now().UnixMicro(),
		run:           func(st *statement) (sql.Result, error) { return st.exec(ctx, tx) },
	}
}

// maxScript is the size in bytes above which a script is sent before another statement is added. A long last statement
// or row can make the script larger.
const maxScript = 256 << 10

// begin starts a new statement with text, and returns the script for the caller to complete. It first sends the pending
// script if that is full, or if the dialect needs each statement sent separately.
func (w *changeWriter) begin(text string) *statement {
	switch {
	case w.script == nil:
		w.script = w.d.statement("")
		w.script.text.Grow(4096)
	case w.d.sendSeparately || w.script.text.Len() > maxScript:
		w.flush()
		return w.begin(text)
	default:
		w.script.add(";")
	}
	return w.script.add(text)
}

// scriptFull reports whether the script is so long that the current statement should take no more rows.
func (w *changeWriter) scriptFull() bool { return w.script.text.Len() > 2*maxScript }

// flush sends the pending script, and returns the number of rows that its last statement changed.
func (w *changeWriter) flush() (changed int64) {
	s := w.script
	w.script = nil
	if w.err != nil || s == nil {
		return 0
	}
	result, err := w.run(s)
	if err != nil {
		w.err = fmt.Errorf("write to the tables: %w", err)
		return 0
	}
	changed, err = result.RowsAffected()
	if err != nil {
		w.err = fmt.Errorf("write to the tables: %w", err)
	}
	return changed
}

// insert adds INSERT statements for rows, as many as their number and size require. values appends the tuple for one
// row. suffix is appended to each statement, for example an upsert clause.
func insert[T any](w *changeWriter, table string, rows []T, suffix string, values func(s *statement, row T)) {
	for len(rows) > 0 {
		s := w.begin("INSERT INTO ").add(table).add(" VALUES ")
		for n := 0; len(rows) > 0 && n < maxList && !w.scriptFull(); n++ {
			if n > 0 {
				s.add(",")
			}
			values(s, rows[0])
			rows = rows[1:]
		}
		s.add(suffix)
	}
}

// whereIn adds statements that consist of text, which must end in "IN ", and a list of keys. A long list is split over
// several statements.
func whereIn[T any](w *changeWriter, text string, keys []T) {
	for len(keys) > 0 {
		s := w.begin(text).add("(")
		for n := 0; len(keys) > 0 && n < maxList && !w.scriptFull(); n++ {
			if n > 0 {
				s.add(",")
			}
			s.param(keys[0])
			keys = keys[1:]
		}
		s.add(")")
	}
}

// tuple appends the values of one row, in parentheses.
func (s *statement) tuple(args ...any) *statement { return inList(s, args) }

const (
	globalColumns = "global_table (xid,transaction_id,status,application_id,transaction_service_group,transaction_name,timeout,begin_time,application_data,gmt_create,gmt_modified)"
	branchColumns = "branch_table (branch_id,xid,transaction_id,resource_id,branch_type,status,client_id,application_data,gmt_create,gmt_modified)"
	lockColumns   = "lock_table (row_key,xid,transaction_id,branch_id,resource_id,table_name,pk,status,gmt_create,gmt_modified)"
)

// writeGlobals writes global_table: it inserts the rows of the begun transactions, and rewrites the rows of the updated
// transactions.
func (w *changeWriter) writeGlobals(begun, updated []*record) {
	global := func(s *statement, r *record) {
		g := &r.Global
		status, timeoutMillis := shared.SeataFields(g)
		s.add("(").string(r.XID).add(",").number(g.ID).add(",").number(int64(status)).
			add(",").string(g.ApplicationID).add(",").string(g.Group).add(",").string(w.widths.fitName(g.Name)).
			add(",").number(int64(timeoutMillis)).add(",").number(g.BeganAt).
			add(",NULLIF(").string(string(w.widths.fitLabels(g.Labels))).add(",'')").
			add(",").timestamp(w.now).add(",").timestamp(w.now).add(")")
	}
	insert(w, globalColumns, begun, "", global)
	updated = w.updateStatuses(updated)
	insert(w, globalColumns, updated, w.d.upsert("xid", []string{
		"status", "application_id", "transaction_service_group", "transaction_name", "timeout", "begin_time",
		"application_data", "gmt_modified",
	}), global)
}

// updateStatuses updates the transactions whose row changes only in its status, with one UPDATE for each status. It returns
// the remaining transactions.
func (w *changeWriter) updateStatuses(updated []*record) (others []*record) {
	xidsByStatus := make(map[protocol.GlobalStatus][]string)
	for _, r := range updated {
		if r.statusOnly {
			xidsByStatus[r.Global.Status] = append(xidsByStatus[r.Global.Status], r.XID)
		} else {
			others = append(others, r)
		}
	}
	for _, status := range slices.Sorted(maps.Keys(xidsByStatus)) {
		text := w.d.statement("UPDATE global_table" + w.d.IndexHint("PRIMARY") + " SET status=").number(int64(status)).add(",gmt_modified=").timestamp(w.now)
		whereIn(w, text.text.String()+" WHERE xid IN ", xidsByStatus[status])
	}
	return others
}

// decidedOfDisguised is the column qiao_global.decided of a transaction that is shared.Disguised. A node that is too
// old to track reads cannot be kept away from the tables. It takes such a transaction for damaged, and leaves it alone.
const decidedOfDisguised = -1

// writeCompanions upserts the transactions' rows in qiao_global, which hold the data
// for which global_table has no columns. It also updates the fingerprint in each
// record (the column seen), a hash by which a later read detects changes that other
// programs have made.
func (w *changeWriter) writeCompanions(all []*record) {
	insert(w, "qiao_global (transaction_id,xid,revision,due_at,attempts,evidence,seen,decided,outcome,freed)", all,
		w.d.upsert("transaction_id", []string{"revision", "due_at", "attempts", "evidence", "seen", "decided", "outcome", "freed"}),
		func(s *statement, r *record) {
			r.fingerprint = r.stockFingerprint()
			decided := int64(r.decided)
			if shared.Disguised(&r.Global) {
				decided = decidedOfDisguised
			}
			s.add("(").number(r.Global.ID).add(",").string(r.XID).add(",").number(int64(r.Revision)).
				add(",").number(r.Global.DueAt).add(",").number(int64(r.Global.Attempts)).
				add(",").string(w.escapeEvidence(r.Global.Evidence)).add(",").number(r.fingerprint).
				add(",").number(decided).add(",").number(int64(r.outcome)).add(",").boolean(r.allUnlocked).add(")")
		})
}

// escapeEvidence replaces or escapes the characters that the column
// qiao_global.evidence cannot hold. The text describes why phase two is failing. It
// is only informational, so such a character must not keep a transaction from
// finishing.
func (w *changeWriter) escapeEvidence(text string) string {
	text = strings.ReplaceAll(strings.ToValidUTF8(text, "\uFFFD"), "\x00", "\uFFFD")
	if !w.asciiEvidence {
		return text
	}
	quoted := strconv.QuoteToASCII(text)
	return quoted[1 : len(quoted)-1]
}

// writeBranches inserts, updates and deletes the rows of branch_table, and their companion rows in qiao_branch.
func (w *changeWriter) writeBranches(c *change) {
	branch := func(s *statement, b branchRow) {
		s.add("(").number(b.ID).add(",").string(b.xid).add(",").number(b.id).add(",").string(b.ResourceID).
			add(",").string(b.Type.String()).add(",").number(int64(b.Status)).
			add(",").string(b.ClientID).add(",").string(b.ApplicationData).
			add(",").timestamp(b.created).add(",").timestamp(w.now).add(")")
	}
	companion := func(s *statement, b branchRow) {
		s.add("(").number(b.ID).add(",").string(b.xid).add(",").number(b.created).add(",").number(b.RegisteredAt).
			add(",").boolean(b.Locked).add(",").string(b.LockKey).add(",").string(b.RequestKey).add(")")
	}
	const companions = "qiao_branch (branch_id,xid,created,registered_at,locked,lock_key,request_key)"
	insert(w, branchColumns, c.addedBranches, "", branch)
	insert(w, companions, c.addedBranches, "", companion)
	insert(w, branchColumns, c.updatedBranches,
		w.d.upsert("branch_id", []string{"status", "application_data", "gmt_modified"}), branch)
	insert(w, companions, c.lockFlagChanged, w.d.upsert("branch_id", []string{"locked"}), companion)
	w.remove("branch_table", "branch_id", c.removedBranches)
	w.remove("qiao_branch", "branch_id", c.removedBranches)
}

// remove deletes the rows with the given primary keys.
func (w *changeWriter) remove(table, column string, keys []int64) {
	whereIn(w, w.d.DeleteByKey(table, "PRIMARY")+" WHERE "+column+" IN ", keys)
}

// writeLocks deletes the released row locks, inserts the new locks, and marks the
// locks of transactions that begin to roll back with status 1, as Java does. If very
// many locks are affected, c.unlockChunks and c.markChunks divide their branches
// among several round trips.
func (w *changeWriter) writeLocks(c *change) {
	lock := func(s *statement, l lockRow) {
		resource, table, pk := l.row.Split()
		status := int64(0)
		if l.rollingBack {
			status = 1
		}
		created := w.now
		if isGuard(l.xid) {
			created += guardAge.Microseconds()
		}
		s.add("(").string(string(l.row)).add(",").string(l.xid).add(",").number(l.id).add(",").number(l.branch).
			add(",").string(resource).add(",").string(w.widths.truncate("lock_table.table_name", table)).
			add(",").string(w.widths.truncate("lock_table.pk", pk)).add(",").number(status).
			add(",").timestamp(created).add(",").timestamp(w.now).add(")")
	}
	w.whereInSeparately(w.d.DeleteByKey("lock_table", w.indexes.locksByBranch)+" WHERE branch_id IN ", c.unlockChunks)
	// Delete locks by their owner, not by row key. A Java coordinator may have released a row that Qiao believes to be
	// locked, and another transaction may hold it now.
	whereIn(w, w.d.DeleteByKey("lock_table", w.indexes.locksByXID)+" WHERE xid IN ", c.unlockedXIDs)
	whereIn(w, w.d.DeleteByKey("lock_table", w.indexes.locksByBranch)+" WHERE branch_id IN ", c.unlockedBranches)
	insert(w, lockColumns, c.newLocks, "", lock)
	whereIn(w, "UPDATE lock_table"+w.d.IndexHint(w.indexes.locksByXID)+" SET status=1 WHERE xid IN ", c.rollbackStarted)
	w.whereInSeparately("UPDATE lock_table"+w.d.IndexHint(w.indexes.locksByBranch)+" SET status=1 WHERE branch_id IN ", c.markChunks)
}

// whereInSeparately is like whereIn, but sends each part of the keys in a separate round trip.
func (w *changeWriter) whereInSeparately(text string, parts [][]int64) {
	for _, part := range parts {
		w.flush()
		whereIn(w, text, part)
		w.flush()
	}
}

// deleteFinished deletes the rows of finished transactions, and flushes the script. Their tombstones must already be in the
// script.
//
// If another program has just added a branch to one of these transactions, deleteFinished fails with errRaced, and the
// group is decided again.
func (w *changeWriter) deleteFinished(all []finishedTx) {
	for part := range slices.Chunk(all, maxList) {
		var xids []string
		var ids []int64
		for _, e := range part {
			if e.hasRow {
				xids = append(xids, e.xid)
				ids = append(ids, e.id)
			}
		}
		if len(xids) == 0 {
			continue
		}
		w.remove("qiao_global", "transaction_id", ids)
		inList(w.begin(w.d.DeleteByKey("global_table", "PRIMARY")+" WHERE xid IN "), xids).
			add(" AND (SELECT COUNT(*) FROM branch_table b" + w.d.IndexHint(w.indexes.branchesByXID) + " WHERE b.xid=global_table.xid)=0") // MariaDB would scan the table for NOT EXISTS.
		if n := w.flush(); w.err == nil && n != int64(len(xids)) {
			w.err = fmt.Errorf("%w: one of %d transactions has a branch that was added a moment ago", errRaced, len(xids))
		}
	}
	w.flush()
}

// writeTombstones inserts tombstones. onConflict is an optional upsert clause.
func (w *changeWriter) writeTombstones(all []finishedTx, onConflict string) {
	insert(w, "qiao_tombstone (transaction_id,xid,outcome,expires_at)", all, onConflict,
		func(s *statement, e finishedTx) { s.tuple(e.id, e.xid, int(e.Outcome), e.ExpiresAt) })
}

// writeNotes writes notes to qiao_note, and deletes the notes whose value is empty.
func (w *changeWriter) writeNotes(all []storage.Note) {
	for _, n := range all {
		if n.Value == "" {
			w.begin("DELETE FROM qiao_note WHERE kind=").param(n.Kind).add(" AND note_key=").param(n.Key)
		} else {
			insert(w, "qiao_note (kind,note_key,value)", []storage.Note{n}, w.d.upsert("kind,note_key", []string{"value"}),
				func(s *statement, n storage.Note) { s.tuple(n.Kind, n.Key, n.Value) })
		}
	}
}

// errRaced reports that another program has changed data on which this SQL transaction relied. The group is retried.
var errRaced = errors.New("another coordinator was faster")

// writeLastIDs stores in qiao_ids the latest transaction or branch id that each
// worker (node) has generated.
func (w *changeWriter) writeLastIDs(used map[int64]int64) {
	insert(w, "qiao_ids (worker,last_id)", slices.Sorted(maps.Keys(used)), w.d.keepGreatest,
		func(s *statement, worker int64) { s.tuple(worker, used[worker]) })
}
