package oncetable

import (
	"context"
	"database/sql"
	"errors"
	"math"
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
	probe := e.probeMySQL
	if e.table.pool.Dialect == ownsql.PostgreSQL {
		probe = e.probePostgreSQL
	}
	s, err := probe(ctx, current)
	if err != nil || s.owner == "" {
		return s, err
	}
	status, err := e.table.status(ctx, s.owner)
	s.fate = fateOf(status)
	return s, err
}

// probeMySQL reads the hidden claim under READ UNCOMMITTED.
func (e *Entry) probeMySQL(ctx context.Context, current string) (keyState, error) {
	var owner string
	err := e.table.pool.Transact(ctx, sql.LevelReadUncommitted, func(tx *sql.Tx) error {
		return tx.QueryRowContext(ctx, "SELECT xid FROM qiao_once WHERE digest = ? AND part = ?", e.place(), claimPart).Scan(&owner)
	})
	switch {
	case errors.Is(err, sql.ErrNoRows), err == nil && owner == current:
		return keyState{free: true}, nil
	case err != nil, owner == forwardingXID:
		return keyState{}, err
	}
	return keyState{owner: owner}, nil
}

// preparedHolder is a query for the XID of the prepared branch that holds an advisory lock, given the lock's upper and lower
// 32 bits. The XID is the second part of the branch's name (see datasource/xa/name.go).
const preparedHolder = `SELECT convert_from(decode(split_part(p.gid, '_', 2), 'base64'), 'UTF8') FROM pg_locks held
JOIN pg_locks id ON id.pid IS NULL AND id.virtualtransaction = held.virtualtransaction
JOIN pg_prepared_xacts p ON p.transaction = id.transactionid AND p.database = current_database()
WHERE held.pid IS NULL AND held.locktype = 'advisory' AND held.classid::bigint = ? AND held.objid::bigint = ?`

// probePostgreSQL tests the advisory lock of the hidden claim. It looks up the owner only after the call has waited for a
// second, because reading pg_locks briefly stops the server's lock manager.
func (e *Entry) probePostgreSQL(ctx context.Context, current string) (s keyState, err error) {
	if current != "" { // The lock does not tell whether the claim is the caller's own.
		return keyState{free: true}, nil
	}
	pool, lock := e.table.pool, e.advisoryLock()
	err = pool.ScanRow(ctx, "SELECT pg_try_advisory_xact_lock_shared(?)", []any{lock}, &s.free)
	if err != nil || s.free || time.Since(e.opened) < time.Second {
		return s, err
	}
	err = pool.ScanRow(ctx, preparedHolder, []any{lock >> 32, lock & math.MaxUint32}, &s.owner)
	if errors.Is(err, sql.ErrNoRows) { // The branch is still running.
		return s, nil
	}
	return s, err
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

// gapPatience is how long insertLast waits for the place of a result.
const gapPatience = 500 * time.Millisecond

// insertLast inserts the result in an XA branch of its own, which commits after all earlier branches (see lost.go).
//
// On InnoDB, a claim that has inherited a gap lock keeps all other branches from the place of its result. Only an INSERT
// shows that, and MySQL has no NOWAIT for it. So if the INSERT fails or is slow, the result goes into the claim's branch.
func (e *Entry) insertLast(ctx context.Context, expires time.Time, result []byte) error {
	pool, owner := e.table.pool, xid.Active(ctx)
	own := sqlctx.InOwnBranch(sqlctx.Bookkeeping(ctx))
	if pool.Dialect == ownsql.PostgreSQL {
		return e.insert(own, e.place(), resultPart, owner, result, expires)
	}

	var insertErr error
	err := pool.Transact(own, sql.LevelDefault, func(tx *sql.Tx) error {
		brief, cancel := context.WithTimeout(own, gapPatience)
		defer cancel()
		_, insertErr = tx.ExecContext(brief, insertRow, e.place(), resultPart, owner, result, 1, expires.UnixMilli())
		return insertErr
	})
	if insertErr != nil {
		return e.insert(ctx, e.place(), resultPart, owner, result, expires)
	}
	return err
}
