package at

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"fmt"

	"github.com/qiao-tx/qiao/datasource/undo"
	"github.com/qiao-tx/qiao/datasource/wrap"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/rm"
)

// Commit answers when the undo record is deleted, so that a process which is killed leaves none behind: the phase-two
// request is retried elsewhere. Nobody waits for this answer; the change itself was committed in phase one.
func (r *Resource) Commit(ctx context.Context, b rm.Branch) (protocol.BranchStatus, error) {
	if err := r.deleter.remove(ctx, undoKey{b.XID, b.ID}); err != nil {
		return protocol.BranchPhaseTwoCommitFailedRetryable, fmt.Errorf("its undo record cannot be deleted: %w", wrap.Unanswered(err))
	}
	return protocol.BranchPhaseTwoCommitted, nil
}

func (r *Resource) deleteNow(ctx context.Context, keys []undoKey) error {
	s, done, err := borrow(ctx, r.pool)
	if err != nil {
		return err
	}
	defer done()
	return s.leave(r.awaitFile(ctx, func() error { return r.deleteCommitted(ctx, s, keys) }))
}

// undoAttempts bounds how often a rollback starts again that meets phase one's
// late record, a deadlock, or a table that has lost a column since its schema was read.
const undoAttempts = 5

// errLateRecord: phase one wrote its record after the rollback had looked for it.
var errLateRecord = errors.New("the undo record came while the branch was being rolled back")

// Rollback undoes the branch in one local transaction, or proves that there is
// nothing to undo. It is idempotent. A record that Java alone can read, and any
// error of the database, is retryable; rows that others changed are not. When
// ctx ends first, the work goes on, and the next call waits for the same.
func (r *Resource) Rollback(ctx context.Context, b rm.Branch) (protocol.BranchStatus, error) {
	key := undoKey{b.XID, b.ID}
	err := r.rollbacks.do(ctx, key, func(ctx context.Context) (err error) {
		for range undoAttempts {
			err = r.inTransaction(ctx, r.pool, func(s session) error { return r.undo(ctx, s, key) })
			if !errors.Is(err, errLateRecord) && !r.db.deadlock(err) && !r.db.noColumn(err) {
				break
			}
		}
		return err
	})
	switch {
	case err == nil:
		return protocol.BranchPhaseTwoRollbacked, nil
	case errors.Is(err, ErrDirty), errors.Is(err, undo.ErrUndecodable):
		return protocol.BranchPhaseTwoRollbackFailedUnretryable, err
	}
	return protocol.BranchPhaseTwoRollbackFailedRetryable, fmt.Errorf("its rows cannot be restored yet: %w", wrap.Unanswered(err))
}

// undo undoes a branch within the transaction of s.
func (r *Resource) undo(ctx context.Context, s session, key undoKey) error {
	row, err := r.readUndo(ctx, s, key)
	if err != nil {
		return err
	}
	if row == nil {
		err := r.insertUndo(ctx, s, key, undo.Context{}.String(), []byte(undo.EmptyContent), undoFinished)
		if r.db.duplicate(err) {
			return errLateRecord
		}
		return err
	}
	if row.state != undoNormal {
		return nil // an earlier call left the defence row
	}
	record, instants, form, err := r.loadRecord(ctx, s, key, row)
	if err != nil {
		return err
	}
	if record.XID != key.xid || record.BranchID != key.branchID {
		return fmt.Errorf("%w: it names branch %d of %s", undo.ErrUndecodable, record.BranchID, record.XID)
	}
	if err := r.restore(ctx, s, record, instants, form.Java); err != nil {
		return err
	}
	keys := []undoKey{key}
	for _, id := range form.Parts {
		keys = append(keys, undoKey{key.xid, id})
	}
	return r.deleteUndo(ctx, s, keys)
}

// inTransaction runs work in a transaction on a connection of our own.
func (r *Resource) inTransaction(ctx context.Context, pool *sql.DB, work func(session) error) error {
	s, done, err := borrow(ctx, pool)
	if err != nil {
		return err
	}
	defer done()
	if err := r.awaitFile(ctx, func() error {
		_, err := s.Exec(ctx, r.db.begin)
		return err
	}); err != nil {
		return err
	}
	err = work(s)
	if err == nil {
		if err = r.awaitFile(ctx, func() error {
			_, err := s.Exec(ctx, "COMMIT")
			return err
		}); err == nil {
			return nil
		}
	}
	rollback, cancel := context.WithTimeout(context.WithoutCancel(ctx), cleanupWait)
	defer cancel()
	if _, failed := s.Exec(rollback, "ROLLBACK"); failed != nil {
		s.drop()
	}
	return s.leave(err)
}

// borrow takes a connection of a pool of the resource's own.
func borrow(ctx context.Context, pool *sql.DB) (s poolSession, done func(), err error) {
	c, err := pool.Conn(ctx)
	if err != nil {
		return poolSession{}, nil, err
	}
	s = poolSession{c, &longStatement{}}
	return s, func() {
		s.forget()
		_ = c.Close() // a dropped connection is closed already
	}, nil
}

// leave drops a connection whose server takes no writes: after a fail-over the next one finds the new primary.
func (s poolSession) leave(err error) error {
	if wrap.ReadOnly(err) {
		s.drop()
	}
	return err
}

// drop makes the pool throw the connection away, transaction and all.
func (s poolSession) drop() {
	_ = s.conn.Raw(func(any) error { return driver.ErrBadConn }) // that is the answer it gives back
}
