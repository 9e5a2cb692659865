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
	locks := s.Session.Source.EmptyLocks
	out, locked, err := runAndCollectLocks(ctx, s, &locks)
	s.lockedByRead = s.KeysOf(&locks) // set even after an error
	if err != nil {
		return out.Result, err
	}
	s.OwnRows = &Selection{Step: s, Select: sqlparse.Select{Inline: true}, Rows: locked}

	// A transaction's first statement asks for its rows in the coordinator's lock
	// queue now. If they are taken, the error makes it roll back and queue, so that
	// it waits without database locks. For later statements this does nothing.
	if err := s.Locks.TryReserve(ctx, s.lockedByRead); err != nil {
		return out.Result, err
	}
	if !locks.Empty() {
		if err := s.Locks.AwaitFreeOrRequeue(ctx, s.lockedByRead); err != nil {
			return out.Result, err
		}
	}

	for i, rows := range locked {
		table := s.Targets[i].Table
		distinctRows, _ := distinct(table, rows) // This cannot fail, because locks.Add has accepted the same keys.
		s.foundPerTarget = append(s.foundPerTarget, len(distinctRows.Rows))
		if err := s.upgradeCounterLocks(ctx, table, rows); err != nil {
			return out.Result, err
		}
	}
	return out.Result, nil
}

// runAndCollectLocks calls runLocking, and adds the lock keys of the locked rows to locks.
func runAndCollectLocks(ctx context.Context, s *Step, locks *image.Locks) (outcome, []image.Image, error) {
	out, locked, err := runLocking(ctx, s)
	if err != nil {
		return out, nil, err
	}
	for i, rows := range locked {
		if err := locks.Add(s.Targets[i].Table, rows); err != nil {
			return out, nil, err
		}
	}
	return out, locked, nil
}

// runLocking runs a locking read, and returns its result and the keys of the locked rows of each target.
func runLocking(ctx context.Context, s *Step) (out outcome, locked []image.Image, err error) {
	if s.Strategy == plan.LockReturning {
		return runReturningKeys(ctx, s)
	}
	out, err = s.run(ctx)
	if err != nil {
		return out, nil, err
	}
	locked = make([]image.Image, len(s.Targets))
	for i, t := range s.Targets {
		locked[i], err = readMatching(ctx, s, t, rowread.KeyColumns(t.Table))
		if err != nil {
			return out, nil, err
		}
	}
	return out, locked, nil
}

// checkThenRun implements plan.CheckThenRun, for LocksOnly work, which is outside of
// global transactions but respects their locks. It adds the rows that an UPDATE or
// DELETE matches, or whose keys an INSERT lists, to the lock keys in the
// transaction's journal, and then runs the statement. COMMIT later checks that no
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
		collected, _ := s.Journal.Locks.Size()
		room := max(maxChecked-collected, 0)
		rows.Rows = rows.Rows[:min(len(rows.Rows), room)]
		if err := s.Journal.Locks.Add(t.Table, rows); err != nil && !errors.Is(err, image.ErrUnlockable) {
			return session.Result{}, err
		}
		if !s.Journal.Locks.Empty() && !slices.Contains(s.Journal.Unimaged, t.Table) {
			s.Journal.Unimaged = append(s.Journal.Unimaged, t.Table)
		}
	}
	out, err := s.run(ctx)
	return out.Result, err
}

// upgradeCounterLocks makes the global transaction's locks exclusive for counter rows that it has both debited and read with a
// locking read.
//
// A counter is a column that is declared as only subtracted from (or only added to),
// and a debit is such a change. A debit normally takes a shared global lock, so that
// other transactions can debit the row too. But a transaction that has changed a row
// may rely on its locking read of that row until it ends. The journal handles debits
// of this local transaction. For debits of earlier branches, upgradeCounterLocks
// acquires the exclusive locks at once.
func (s *Step) upgradeCounterLocks(ctx context.Context, t *schema.Table, rows image.Image) error {
	if !HasSharedCounters(t) || len(rows.Rows) == 0 {
		return nil
	}
	if s.LocksOnly || s.State.Scope().XID == "" { // outside of global transactions
		return nil
	}
	if err := s.Journal.NoteLockingRead(t, rows); err != nil {
		return err
	}
	if !s.Locks.CoordinatorShares(ctx) {
		return nil
	}

	debited, err := s.debitedEarlier(ctx, t, rows)
	if err != nil {
		return fmt.Errorf("table %s: look for earlier debits of the locked rows: %w", t.Name, err)
	}
	locks := s.Session.Source.EmptyLocks
	if err := locks.Add(t, debited); err != nil {
		return err
	}
	if locks.Empty() {
		return nil
	}
	return s.Locks.Acquire(ctx, lockkey.Exclusive(locks.String()))
}

// debitedEarlier returns the subset of rows that earlier branches of the global transaction may have debited.
func (s *Step) debitedEarlier(ctx context.Context, t *schema.Table, rows image.Image) (image.Image, error) {
	debits, known, err := s.earlierDebits(ctx, t)
	if err != nil {
		return rows, err
	}
	if known {
		rows.Rows = slices.DeleteFunc(slices.Clone(rows.Rows), func(row image.Row) bool { return !debits[journal.RowID(t, row)] })
	}
	return rows, nil
}

// earlierDebits returns the journal.RowID of each row of t that earlier branches of the global transaction have debited.
// These branches may have run in any process, so it searches their undo records. known is false if it cannot read all the
// records.
func (s *Step) earlierDebits(ctx context.Context, t *schema.Table) (debits map[string]bool, known bool, _ error) {
	if _, ok := s.dialect.(dialect.SessionSwitcher); ok {
		path, err := s.dialect.SearchPath(ctx, s.Session)
		if err != nil {
			return nil, false, err
		}
		if path != "" {
			// With a changed role or search path, this session may not see undo_log.
			return nil, false, nil
		}
	}

	// In an explicit transaction on InnoDB, use a side connection (one of AT's own),
	// because a plain read would start the transaction's snapshot.
	useOwnConn := !s.caps.ScanLocks || s.State.Implicit()
	records, complete, err := s.Session.UndoRecords(ctx, s.State.Scope().XID, useOwnConn)
	if err != nil {
		return nil, false, err
	}
	debits = map[string]bool{}
	for _, record := range records {
		for _, entry := range record.Entries {
			if !isDebitOf(t, entry) {
				continue
			}
			for _, row := range entry.After.Rows {
				debits[journal.RowID(t, row)] = true
			}
		}
	}
	return debits, complete, nil
}

func isDebitOf(t *schema.Table, entry undo.Entry) bool {
	// With partitions, an entry may have the name of another table in the hierarchy.
	hasPartitions := t.Partitioned || t.Root != ""
	return entry.Extension == undo.Debit && (entry.After.Table == t.FullName() || hasPartitions)
}
