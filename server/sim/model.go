package sim

import (
	"context"
	"errors"
	"slices"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/server/txn"
	"github.com/qiao-tx/qiao/storage"
)

// This file checks the store against a model. The row locks and due times that a
// store keeps can be derived from its transactions, so the checker's records
// determine every result that the store must return. A transaction's due time is the
// time of its timeout or next retry, and a Batch is one atomic change of a
// transaction.
//
// Violations are named after the invariants in ARCHITECTURE.md. I4 says when locks
// are held and released, and I5 says that no transaction overwrites another's
// uncommitted change.

// Due implements storage.Store.
func (t *checker) Due(ctx context.Context, now int64, limit int) ([]string, error) {
	due, err := t.Store.Due(ctx, now, limit)
	if err != nil {
		return due, err
	}
	if len(due) == limit {
		return due, nil // The list may be incomplete, so it cannot be compared.
	}
	for _, r := range t.records {
		g := &r.state.Global
		want := !r.state.Finished() && g.DueAt != 0 && g.DueAt <= now
		if got := slices.Contains(due, r.state.XID); got != want {
			t.w.violate("store", "%s is due at %d; at %d the store says %t", r.state.XID, g.DueAt, now, got)
		}
	}
	return due, nil
}

// checkRows checks the row locks of a transaction after a Batch. The store must hold exactly the locks that the
// transaction's branches have.
func (t *checker) checkRows(r *record, before *storage.State) {
	for _, b := range slices.Concat(before.Branches, r.state.Branches) {
		for _, row := range rowKeys(b.ResourceID, b.LockKey) {
			t.checkRow(r, row)
		}
	}
}

// checkRow checks that the store's list of locks, its lock check and the branches of r all agree about one row.
func (t *checker) checkRow(r *record, row storage.RowKey) {
	lockedBySelf := false
	lockedByOthers := false
	exclusive := false
	_ = t.Store.ScanLocks(context.Background(), func(locked storage.RowKey, l storage.Lock) bool {
		if locked == row {
			lockedBySelf = lockedBySelf || l.XID == r.state.XID
			lockedByOthers = lockedByOthers || l.XID != r.state.XID
			exclusive = exclusive || !l.Shared
		}
		return true
	})
	if lockedBySelf && lockedByOthers && exclusive {
		t.w.violate("I5", "%s: row %q has several holders, and an exclusive one", r.state.XID, row)
	}
	if held := t.otherLockOn("", row) != nil; held != (lockedBySelf || lockedByOthers) {
		t.w.violate("I4", "row %q: the store's check says locked is %t, its list does not", row, held)
	}
	if want := holdsRow(&r.state, row); lockedBySelf != want {
		t.w.violate("I4", "%s: row %q: locked is %t, should be %t", r.state.XID, row, lockedBySelf, want)
	}
}

func rowKeys(resource, key string) []storage.RowKey {
	rows, _ := storage.RowKeys(resource, key) // the participants' keys are well-formed
	return rows
}

// holdsRow reports whether a branch of the transaction holds the row.
func holdsRow(s *storage.State, row storage.RowKey) bool {
	return slices.ContainsFunc(s.Branches, func(b storage.Branch) bool {
		return b.Locked && slices.Contains(rowKeys(b.ResourceID, b.LockKey), row)
	})
}

// otherLockOn returns a lock on the row that belongs to a transaction other than xid, or nil.
func (t *checker) otherLockOn(xid string, row storage.RowKey) *storage.Lock {
	if held, ok := errors.AsType[*storage.LockHeld](t.CheckLocks(context.Background(), xid, []storage.RowKey{row})); ok {
		return &held.Holder
	}
	return nil
}

// parkedHolds reports whether a transaction that waits for an operator holds the row.
func (t *checker) parkedHolds(d *database, row int) bool {
	held := t.otherLockOn("", rowKeys(d.name, lockKey(row))[0])
	return held != nil && t.records[held.XID].parked()
}

// checkQueryResponse checks the response to a lock query at the moment when it is
// sent. Several of Qiao's extensions also travel as lock queries. A claim, which
// asks whether this delivery of a call is the first, has its own check.
// Reservations, which queue for rows, are checked in rush.go.
func (t *checker) checkQueryResponse(n *node, r request, lockable bool) {
	q := r.message.(*protocol.GlobalLockQuery)
	op := ext.OpOf(r.head)
	if op == ext.OpClaim {
		t.checkClaimResponse(q.XID, ext.ParseClaim(r.head), lockable)
	}
	if op != ext.OpCheckRows && op != ext.OpCheckTables {
		return
	}
	// A query may miss an entry that is still being applied in the background. That is correct, because the entry has
	// not been acknowledged yet.
	if n.member != nil && n.member.applying > 0 {
		return
	}

	free := true
	for xid, other := range t.records {
		switch {
		case xid == q.XID: // The transaction's own locks do not conflict.
		case op == ext.OpCheckTables: // Each simulated database has only one table.
			free = free && !slices.ContainsFunc(other.state.Branches, func(b storage.Branch) bool { return b.Locked && b.ResourceID == q.ResourceID })
		default:
			free = free && !holdsRow(&other.state, rowKeys(q.ResourceID, q.LockKey)[0])
		}
	}
	if lockable == free {
		return
	}
	// A query that waits, or a Java client's query, may also be refused because of a reservation.
	mayHitReservation := r.wait() != 0 || !r.from.Qiao
	if lockable || !mayHitReservation {
		t.w.violate("I4", "%s was told that %s of %s is lockable: %t", q.XID, q.LockKey, q.ResourceID, lockable)
	}
}

// checkBranches checks that a transaction's branches are consistent with its status after a Batch.
func (t *checker) checkBranches(r *record, b *storage.Batch, before *storage.State) {
	status := txn.Status(&r.state)
	justDecided := decisionOf(before.Global.Status) == undecided && r.decision != undecided
	for i := range r.state.Branches {
		branch := &r.state.Branches[i]
		old := before.Branch(branch.ID)
		// The caller may get its reply before phase two only if all branches are AT.
		// And the decision must remove the branches whose phase one has failed.
		switch {
		case status == protocol.StatusAsyncCommitting && branch.Type != protocol.TypeAT:
			t.w.violate("commit", "%s commits without its caller although branch %d is %s", b.XID, branch.ID, branch.Type)
		case justDecided && old != nil && hasFailed(old):
			t.w.violate("orders", "%s: phase one of branch %d failed, its decision keeps it", b.XID, branch.ID)
		}
	}
	// A saga may end only with an outcome that its client has reported or its
	// application has carried out.
	if b.Finish != nil && r.saga() && r.decision != undecided {
		if !r.reported[r.decision] && !t.w.saga.carriedOut[b.XID][r.decision] {
			t.w.violate("I1", "%s: ends as %s, which neither its client nor its application did", b.XID, status)
		}
	}
}

// recordSagaReport records that a saga's client has reported its final outcome.
func (t *checker) recordSagaReport(xid string, s protocol.GlobalStatus) {
	if r := t.records[xid]; r != nil && (s == protocol.StatusCommitted || s == protocol.StatusRollbacked) {
		r.reported[decisionOf(s)] = true
	}
}
