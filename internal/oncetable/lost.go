package oncetable

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"time"

	"github.com/qiao-tx/qiao/protocol"
)

// A claim without a global lock has not always committed, because the coordinator's store may have lost the transaction
// together with its locks. The store may also have lost a decision to commit before all branches have heard of it. A repeat
// must report neither as a success, so it needs a sign that the last branch has committed:
//
//   - Under AT, the claim's undo record is gone. The coordinator commits AT branches after all others.
//   - Under XA, the result is visible. It has a branch of its own, and the coordinator commits in the order of registration.
//     That proves nothing about the later branches of a transaction that the call has joined, or with parallel-branches.
//
// A lost transaction whose claim was rolled back leaves its key free. Under XA, that happens when the function fails or its
// process dies, because the database then drops the unprepared branch before anybody knows of the loss. That transaction
// can never commit, so the next call is still the only one that does.

// lostPatience is how long a key must look lost before a call fails. A Java service deletes the undo records of a commit
// about a second after Seata's coordinator has forgotten it.
const lostPatience = 3 * time.Second

// ErrLost means that the coordinator will neither commit a key's transaction nor roll it back.
var ErrLost = errors.New("the coordinator has lost the key's transaction")

// fate is what is known about the transaction of a claim.
type fate int

const (
	undecided fate = iota
	committed
	lost
)

// fateOf returns the fate of a transaction that still has an undo record or an open XA branch.
func fateOf(status protocol.GlobalStatus) fate {
	switch status {
	case protocol.StatusCommitting, protocol.StatusCommitRetrying, protocol.StatusAsyncCommitting, protocol.StatusCommitted,
		protocol.StatusCommitFailed, protocol.StatusCommitRetryTimeout, protocol.StatusStopCommitOrCommitRetry:
		return committed
	case protocol.StatusFinished, protocol.StatusRollbacked, protocol.StatusTimeoutRollbacked:
		return lost
	}
	return undecided
}

// fateOfVisible returns the fate of a claim that other sessions can see. The result committed holds only if the claim
// still exists afterwards, because a rollback deletes the undo record too.
func (t *Table) fateOfVisible(ctx context.Context, owner string) (fate, error) {
	if t.underXA {
		return committed, nil
	}
	const query = "SELECT 1 FROM undo_log WHERE xid = ? AND log_status = 0 LIMIT 1"
	switch err := t.pool.ScanRow(ctx, query, []any{owner}, new(int)); {
	case errors.Is(err, sql.ErrNoRows):
		return committed, nil
	case err != nil:
		return undecided, err
	}
	status, err := t.status(ctx, owner)
	return fateOf(status), err
}

// checkLost returns an error once the key has looked lost for lostPatience.
func (e *Entry) checkLost(s keyState) error {
	switch {
	case s.fate != lost:
		e.lostSince = time.Time{}
	case e.lostSince.IsZero():
		e.lostSince = time.Now()
	case time.Since(e.lostSince) >= lostPatience:
		return fmt.Errorf("the key %s: %w %s, whose changes may remain; run `qiao doctor --dsn` on the database of each service, "+
			"and follow \"Lost transactions\" in docs/operating.md", e.label, ErrLost, s.owner)
	}
	return nil
}
