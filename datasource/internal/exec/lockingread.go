package exec

import (
	"context"
	"errors"

	"github.com/qiao-tx/qiao/datasource/image"
	"github.com/qiao-tx/qiao/datasource/internal/plan"
	"github.com/qiao-tx/qiao/datasource/internal/rowread"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
)

// lockingRead runs a SELECT … FOR UPDATE, and waits until no other global transaction holds its rows. Their keys come
// with the result or are selected after it, because a query before it might find fewer.
func lockingRead(ctx context.Context, s *step) (Result, error) {
	out, locked, err := runLocking(ctx, s)
	locks := s.tx.conn.source.EmptyLocks
	for i := 0; i < len(locked) && err == nil; i++ {
		err = locks.Add(s.Targets[i].Table, locked[i])
	}
	s.lockedRows = locked
	s.lockedByRead = s.lockKey(&locks)
	if err == nil {
		err = s.tx.locker.tryReserve(ctx, s.lockedByRead)
	}
	if err == nil && !locks.Empty() {
		err = s.tx.locker.requeueIfPassed(s.tx.locker.awaitFree(ctx, locks.String()), s.lockedByRead)
	}
	for i := 0; i < len(locked) && err == nil; i++ {
		err = s.protectRead(ctx, s.Targets[i].Table, locked[i])
	}
	return out.Result, err
}

// runLocking returns the locked rows of each target.
func runLocking(ctx context.Context, s *step) (out outcome, locked []image.Image, err error) {
	if s.Strategy == plan.LockReturning {
		return runReturningKeys(ctx, s)
	}
	out, err = s.run(ctx)
	locked = make([]image.Image, len(s.Targets))
	for i := 0; i < len(locked) && err == nil; i++ {
		locked[i], err = readMatching(ctx, s, s.Targets[i], rowread.KeyColumns(s.Targets[i].Table))
	}
	return out, locked, err
}

// checkThenRun has COMMIT check the global locks of the rows that an UPDATE or DELETE matches, or whose keys an INSERT
// lists. It refuses nothing, so it leaves out rows that may be too many for one request.
func checkThenRun(ctx context.Context, s *step) (_ Result, err error) {
	const maxChecked = 10_000
	for _, t := range s.Targets {
		rows := s.KnownRows()
		if s.Statement.Kind != sqlparse.Insert {
			if rows, err = readMatching(ctx, s, t, rowread.KeyColumns(t.Table)); err != nil {
				return Result{}, err
			}
		}
		locks, _ := s.journal.locks.Size()
		rows.Rows = rows.Rows[:min(len(rows.Rows), max(maxChecked-locks, 0))]
		if err := s.journal.locks.Add(t.Table, rows); err != nil && !errors.Is(err, image.ErrUnlockable) {
			return Result{}, err
		}
	}
	s.journal.unimaged = !s.journal.locks.Empty()
	out, err := s.run(ctx)
	return out.Result, err
}
