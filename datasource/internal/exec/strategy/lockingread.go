package strategy

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/qiao-tx/qiao/datasource/image"
	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/internal/exec/journal"
	"github.com/qiao-tx/qiao/datasource/internal/exec/session"
	"github.com/qiao-tx/qiao/datasource/internal/lockkey"
	"github.com/qiao-tx/qiao/datasource/internal/plan"
	"github.com/qiao-tx/qiao/datasource/internal/rowread"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
	"github.com/qiao-tx/qiao/datasource/undo"
)

// lockingRead implements plan.LockReturning and plan.LockThenSelect. It runs a SELECT … FOR UPDATE, and waits until no
// other global transaction holds a global lock on its rows.
//
// The keys of the rows come with the result, or from a second query after it. A query that ran before the statement
// might find fewer rows than the statement does.
func lockingRead(ctx context.Context, s *Step) (session.Result, error) {
	out, locked, err := runLocking(ctx, s)
	locks := s.Session.Source.EmptyLocks
	for i := 0; i < len(locked) && err == nil; i++ {
		err = locks.Add(s.Targets[i].Table, locked[i])
	}
	s.lockedByRead = s.KeysOf(&locks)
	if err == nil {
		err = s.Locks.TryReserve(ctx, s.lockedByRead)
	}
	if err == nil && !locks.Empty() {
		err = s.Locks.AwaitFreeOrRequeue(ctx, s.lockedByRead)
	}
	for i := 0; i < len(locked) && err == nil; i++ {
		rows, _ := distinct(s.Targets[i].Table, locked[i]) // This cannot fail, because locks.Add has accepted the same keys.
		s.found = append(s.found, len(rows.Rows))
		err = s.stopSharing(ctx, s.Targets[i].Table, locked[i])
	}
	return out.Result, err
}

// runLocking runs a locking read, and returns its result and the keys of the locked rows of each target.
func runLocking(ctx context.Context, s *Step) (out outcome, locked []image.Image, err error) {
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

// checkThenRun implements plan.CheckThenRun, for LocksOnly work. It adds the rows that an UPDATE or DELETE matches, or
// whose keys an INSERT lists, to the journal's lock keys, and then runs the statement. COMMIT later checks that no
// global transaction holds these rows.
//
// This strategy never refuses a statement. So it omits the keys beyond maxChecked, which might not fit into one request
// to the coordinator.
func checkThenRun(ctx context.Context, s *Step) (_ session.Result, err error) {
	const maxChecked = 10_000
	for _, t := range s.Targets {
		rows := s.KnownRows()
		if s.Statement.Kind != sqlparse.Insert {
			rows, err = readMatching(ctx, s, t, rowread.KeyColumns(t.Table))
			if err != nil {
				return session.Result{}, err
			}
		}
		locks, _ := s.Journal.Locks.Size()
		rows.Rows = rows.Rows[:min(len(rows.Rows), max(maxChecked-locks, 0))]
		if err := s.Journal.Locks.Add(t.Table, rows); err != nil && !errors.Is(err, image.ErrUnlockable) {
			return session.Result{}, err
		}
	}
	s.Journal.Unimaged = !s.Journal.Locks.Empty()
	out, err := s.run(ctx)
	return out.Result, err
}

// stopSharing makes the global transaction's locks exclusive for counter rows that it has both debited and read with a
// locking read.
//
// A debit (see package counter) normally takes a shared global lock, so that other transactions can debit the row too.
// But a transaction that has changed a row may rely on its locking read of that row until it ends. The journal handles
// debits of this local transaction. For debits of earlier branches, stopSharing acquires the exclusive locks at once.
func (s *Step) stopSharing(ctx context.Context, t *schema.Table, rows image.Image) error {
	if len(t.Counters) == 0 || t.Unshared != "" || len(rows.Rows) == 0 || s.LocksOnly || s.State.Scope().XID == "" {
		return nil
	}
	if err := s.Journal.NoteLockingRead(t, rows); err != nil || !s.Locks.CoordinatorShares(ctx) {
		return err
	}
	rows, err := s.debitedEarlier(ctx, t, rows)
	if err != nil {
		return fmt.Errorf("table %s: look for earlier debits of the locked rows: %w", t.Name, err)
	}
	locks := s.Session.Source.EmptyLocks
	if err := locks.Add(t, rows); err != nil || locks.Empty() {
		return err
	}
	return s.Locks.Acquire(ctx, lockkey.Exclusive(locks.String()))
}

// debitedEarlier returns the subset of rows that earlier branches of the global transaction may have debited. These
// branches may have run in any process, so it searches their undo records. If it cannot read all the records, it
// returns all rows.
func (s *Step) debitedEarlier(ctx context.Context, t *schema.Table, rows image.Image) (image.Image, error) {
	if _, ok := s.dialect.(dialect.SessionSwitcher); ok {
		if path, err := s.dialect.SearchPath(ctx, s.Session); err != nil || path != "" {
			// With a changed role or search path, this session may not see undo_log.
			return rows, err
		}
	}
	// In an explicit transaction on InnoDB, use a side connection, because a plain read would start the transaction's
	// snapshot.
	records, complete, err := s.Session.UndoRecords(ctx, s.State.Scope().XID, !s.caps.ScanLocks || s.State.Implicit())
	if err != nil || !complete {
		return rows, err
	}
	debits := map[string]bool{}
	for _, r := range records {
		for _, e := range r.Entries {
			if e.Extension == undo.Debit && (e.After.Table == t.FullName() || t.Partitioned || t.Root != "") {
				for _, row := range e.After.Rows {
					debits[journal.RowID(t, row)] = true
				}
			}
		}
	}
	rows.Rows = slices.DeleteFunc(slices.Clone(rows.Rows), func(row image.Row) bool { return !debits[journal.RowID(t, row)] })
	return rows, nil
}
