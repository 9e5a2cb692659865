package sqldb

import (
	"context"
	"database/sql"
	"fmt"
	"slices"
	"strings"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/storage"
	"github.com/qiao-tx/qiao/storage/shared"
)

// This file interprets foreign writes: changes that other programs, above all
// Seata's Java coordinator, make to Seata's own ("stock") tables global_table,
// branch_table and lock_table.
//
// With every write, Qiao stores in its own table qiao_global a hash of the
// transaction's stock data (record.fingerprint), and the status that it wrote
// (record.decided). If the hash no longer matches when the transaction is read,
// there was a foreign write. For example, Qiao began the transaction, and Java has
// since set its status to Committing.

// adoptForeignWrite updates the record if another program has changed the
// transaction since Qiao last wrote it. The change counts like one of Qiao's own:
// the revision (the transaction's version number) is incremented, and the due time
// and lock flags are adjusted to the new status.
//
// DueAt is when the coordinator next looks at the transaction. 0 means never, hence
// the max with 1. The time of the begin lies in the past, so it makes the
// transaction due immediately.
func (r *record) adoptForeignWrite() {
	if r.fingerprint == r.stockFingerprint() {
		return
	}
	r.Revision++
	g := &r.Global
	switch {
	case g.Status == r.decided: // only the branches have changed
	case r.contradicted():
		// Java writes a status without checking the current status. Restore Qiao's decision, because it has been
		// reported to its caller and may have been carried out in part.
		r.overwritten = g.Status
		g.Status = r.decided
		g.DueAt = max(1, g.BeganAt)
	case g.Status == protocol.StatusBegin: // still undecided, so it is due at its timeout
		if g.DueAt == 0 {
			g.DueAt = max(1, g.Deadline())
		}
	default: // make it due immediately; Store.Due works out when this node may act on it
		g.DueAt = max(1, g.BeganAt)
	}
	if isCommit(g.Status) {
		// Java deletes the row locks when it decides to commit, so other transactions may already hold the rows.
		r.allUnlocked = true
		for i := range r.Branches {
			r.Branches[i].Locked = false
		}
	}
}

// contradicted reports whether another program has reversed Qiao's decision, from commit to rollback or vice versa.
// Sagas are exempt, because the client that drives a saga may do that.
func (r *record) contradicted() bool {
	if isSaga(&r.State) {
		return false
	}
	commitReversed := isCommit(r.decided) && isRollback(r.Global.Status)
	rollbackReversed := isRollback(r.decided) && isCommit(r.Global.Status)
	return commitReversed || rollbackReversed
}

// isCommit reports whether the status implies a decision to commit.
func isCommit(s protocol.GlobalStatus) bool {
	switch s {
	case protocol.StatusCommitting, protocol.StatusCommitRetrying, protocol.StatusAsyncCommitting, protocol.StatusCommitted,
		protocol.StatusCommitFailed, protocol.StatusCommitRetryTimeout:
		return true
	}
	return false
}

// isRollback reports whether the status implies a decision to roll back.
func isRollback(s protocol.GlobalStatus) bool {
	switch s {
	case protocol.StatusRollbackFailed, protocol.StatusTimeoutRollbackFailed, protocol.StatusRollbackRetryTimeout,
		protocol.StatusRollbacked, protocol.StatusTimeoutRollbacked:
		return true
	}
	return shared.Rolls(s)
}

// isSaga reports whether a client drives phase two, as Java's GlobalSession.isSaga does.
func isSaga(s *storage.State) bool {
	if len(s.Branches) > 0 {
		return s.Branches[0].Type == protocol.TypeSaga
	}
	return strings.HasPrefix(s.Global.Name, "$Saga_")
}

// outcomeIfRemoved returns the outcome to assume if the transaction later disappears
// without a tombstone (Qiao's record of an outcome), or StatusUnKnown if it cannot
// be inferred. Java removes only transactions that it has finished, so a transaction
// that was committing, for example, has committed.
func outcomeIfRemoved(s *storage.State) protocol.GlobalStatus {
	switch status := s.Global.Status; {
	case isSaga(s): // a saga's decision may still be reversed
	case status == protocol.StatusTimeoutRollbacking, status == protocol.StatusTimeoutRollbackRetrying:
		return protocol.StatusTimeoutRollbacked
	case shared.Rolls(status):
		return protocol.StatusRollbacked
	case isCommit(status) && status != protocol.StatusCommitFailed:
		return protocol.StatusCommitted
	}
	return protocol.StatusUnKnown
}

// readForeignLocks fills in the lock keys of the AT branches that another program has registered. These branches have
// no row in qiao_branch, so their keys must be rebuilt from lock_table.
func readForeignLocks(ctx context.Context, q querier, d *dialect, records map[string]*record) error {
	branchesByID := make(map[int64]*storage.Branch)
	var ids []int64
	for _, r := range records {
		for _, id := range r.foreignBranches {
			if b := r.Branch(id); b.Type == protocol.TypeAT {
				branchesByID[id] = b
				ids = append(ids, id)
			}
		}
	}
	if len(ids) == 0 {
		return nil
	}
	slices.Sort(ids)
	keys := make(map[int64]*lockKeyBuilder)
	buildQuery := func(part []int64) *statement {
		return inList(d.statement("SELECT branch_id, row_key FROM lock_table WHERE branch_id IN "), part).add(" ORDER BY branch_id, row_key")
	}
	scanRow := func(rows *sql.Rows) error {
		var id int64
		var row string
		if err := rows.Scan(&id, &row); err != nil {
			return err
		}
		if keys[id] == nil {
			keys[id] = &lockKeyBuilder{}
		}
		keys[id].add(storage.RowKey(row))
		return nil
	}
	if err := d.runQueries(ctx, q, chunkedQueries(ids, buildQuery, scanRow)...); err != nil {
		return fmt.Errorf("read the row locks of branches: %w", err)
	}
	for id, key := range keys {
		branchesByID[id].LockKey = key.String()
		branchesByID[id].Locked = true
	}
	return nil
}

// lockKeyBuilder builds a lock key of the form table:pk,pk;table2:pk.
type lockKeyBuilder struct {
	strings.Builder
	table string
}

func (k *lockKeyBuilder) add(row storage.RowKey) {
	_, table, pk := row.Split()
	switch {
	case k.Len() == 0:
		k.WriteString(table + ":")
	case table != k.table:
		k.WriteString(";" + table + ":")
	default:
		k.WriteString(",")
	}
	k.table = table
	k.WriteString(pk)
}
