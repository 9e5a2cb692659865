package oncetable

import (
	"context"
	"database/sql"
	"errors"
	"strconv"
	"time"

	"github.com/qiao-tx/qiao/internal/ownsql"
	"github.com/qiao-tx/qiao/internal/sqlctx"
	"github.com/qiao-tx/qiao/protocol/xid"
)

// Under XA, a claim is hidden until its transaction commits, and an INSERT of the same key waits with its connection. So a
// caller first looks for a hidden claim, and only callers that have found the key free at the same moment wait that way.
//
// On InnoDB, if the first of these rolls back, the second inherits a lock on the gap before the next row, and keeps it until
// its own transaction ends. The result of another key may belong in that gap, while that key's transaction holds a row
// that the second caller needs. If that row is in another branch, no database sees the deadlock. So each claim comes with a
// spacer, a row right behind the place of the result. The spacer is deleted at once, and nobody else sees it, but it stays
// in the index until the branch ends. The result then goes into a gap that no other key can lock.

// readHidden returns the state of a key that has no visible claim. current is the caller's transaction.
func (e *Entry) readHidden(ctx context.Context, current string) (keyState, error) {
	pool := e.table.pool
	if pool.Dialect == ownsql.PostgreSQL {
		if current != "" { // The lock does not tell whether the claim is the caller's own.
			return keyState{free: true}, nil
		}
		var free bool
		err := pool.ScanRow(ctx, "SELECT pg_try_advisory_xact_lock_shared(?)", []any{e.advisoryLock()}, &free)
		return keyState{free: free}, err
	}

	var owner string
	err := pool.Transact(ctx, sql.LevelReadUncommitted, func(tx *sql.Tx) error {
		return tx.QueryRowContext(ctx, "SELECT xid FROM qiao_once WHERE digest = ? AND part = ?", e.place(), claimPart).Scan(&owner)
	})
	switch {
	case errors.Is(err, sql.ErrNoRows), err == nil && owner == current:
		return keyState{free: true}, nil
	case err != nil, owner == forwardingXID:
		return keyState{}, err
	}
	status, err := e.table.status(ctx, owner)
	return keyState{owner: owner, fate: fateOf(status)}, err
}

// advisoryLock returns the number of the PostgreSQL lock that accompanies a hidden claim.
func (e *Entry) advisoryLock() int64 {
	number, _ := strconv.ParseInt(e.digest[:15], 16, 64) // 15 hex digits always fit.
	return number
}

// insertHidden inserts the claim in an XA branch, together with its advisory lock or its spacer.
func (e *Entry) insertHidden(ctx context.Context, expires time.Time) error {
	pool, owner := e.table.pool, xid.Active(ctx)
	ctx = sqlctx.Bookkeeping(ctx)
	claim := []any{e.place(), claimPart, owner, e.claim, 1, expires.UnixMilli()}
	return pool.Transact(ctx, sql.LevelDefault, func(tx *sql.Tx) error {
		if pool.Dialect == ownsql.PostgreSQL {
			if _, err := tx.ExecContext(ctx, pool.Rebind(insertRow), claim...); err != nil {
				return err
			}
			_, err := tx.ExecContext(ctx, "SELECT pg_advisory_xact_lock($1)", e.advisoryLock())
			return err
		}
		both := append(claim, e.place(), spacerPart, owner, "", 1, expires.UnixMilli())
		if _, err := tx.ExecContext(ctx, insertRow+", (?, ?, ?, ?, ?, ?)", both...); err != nil {
			return err
		}
		_, err := tx.ExecContext(ctx, "DELETE FROM qiao_once WHERE digest = ? AND part = ?", e.place(), spacerPart)
		return err
	})
}
