package strategy

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/qiao-tx/qiao/datasource/image"
	"github.com/qiao-tx/qiao/datasource/internal/counter"
	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/internal/exec/retry"
	"github.com/qiao-tx/qiao/datasource/internal/lockkey"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
)

// This file decides how CommittedReads locks the rows that a query reads from a table with counters. Several transactions may
// debit such a row at once, under a shared lock. An exclusive read lock would make them run one at a time, and two
// transactions that each debit the row and then read it would deadlock.

var errOnlyAwaited = errors.New("it is a write that reads a table with counters, so it waits for undecided changes " +
	"other than debits, but does not lock the rows that it reads")

// ErrReadsCounters is the error of LockReads under Step.AvoidsCounters. It asks for another attempt.
var ErrReadsCounters = fmt.Errorf("the query reads a table with counters: %w", retry.ReadAgain)

// HasSharedCounters reports whether the table has counters whose debits may share a row.
func HasSharedCounters(t *schema.Table) bool { return len(t.Counters) > 0 && t.Unshared == "" }

// PendingDebits returns the reason why a query of a counter is not fully checked.
func PendingDebits(t *schema.Table, column string) error {
	return fmt.Errorf("the counter %s.%s includes the pending debits of other transactions", t.Name, column)
}

// ChooseSharing selects the tables whose rows the query locks in shared mode, as a debit does. That lock protects all
// columns except the counters. So a query that uses a counter locks exclusively, unless its transaction already shares
// rows of the table, and could deadlock.
func (s *Step) ChooseSharing(ctx context.Context, selections []*Selection) error {
	tables := s.counterTables(selections)
	if len(tables) == 0 {
		return nil
	}
	if s.Statement.Reads.CountsAllRows() {
		return sqlparse.Refuse("a count of all rows of table "+tables[0].Name+", whose locks would stop every debit", "narrow its WHERE")
	}
	if s.AvoidsCounters {
		return ErrReadsCounters
	}
	if !s.Locks.CoordinatorShares(ctx) {
		return nil
	}
	for _, table := range tables {
		used := usedCounter(selections, table)
		if used != "" || s.Locks.SharingSuspended() {
			shares, err := s.alreadyShares(ctx, table)
			if err != nil {
				return err
			}
			if !shares {
				continue
			}
		}
		if used != "" {
			s.ReadGap = PendingDebits(table, used)
		}
		s.sharedTables = append(s.sharedTables, table)
		s.Locks.NoteSharedRead(table)
	}
	return nil
}

// ReadsShared reports whether ChooseSharing has selected the table.
func (s *Step) ReadsShared(t *schema.Table) bool { return slices.Contains(s.sharedTables, t) }

// counterTables returns the tables with shared counters that the selections read. It returns none if the application
// itself has asked for locks.
func (s *Step) counterTables(selections []*Selection) (tables []*schema.Table) {
	if !s.Session.Source.ChoosesProtection() || s.Statement.Reads.Lock != "" {
		return nil
	}
	for _, sel := range selections {
		for _, t := range sel.Targets {
			if HasSharedCounters(t.Table) && !slices.Contains(tables, t.Table) {
				tables = append(tables, t.Table)
			}
		}
	}
	return tables
}

// usedCounter returns the name of a counter of the table that the selections may use, or "".
func usedCounter(selections []*Selection, table *schema.Table) string {
	for _, sel := range selections {
		tables, _ := sel.ColumnsBy(sel.Request.Parsed.Reads.MayRead)
		for _, t := range tables {
			if t.Table != table {
				continue
			}
			if name := t.Counter(); name != "" {
				return name
			}
			if t.ComputedColumn() != "" { // The view may compute it from any counter.
				return table.Counters[0]
			}
		}
	}
	return ""
}

// alreadyShares reports whether the global transaction may have debited rows of the table, or has read some in shared
// mode through this data source.
func (s *Step) alreadyShares(ctx context.Context, table *schema.Table) (bool, error) {
	if s.Locks.HasSharedRead(table) {
		return true, nil
	}
	for _, c := range s.Journal.Changes() {
		if isDebitOf(table, c.Entry) {
			return true, nil
		}
	}
	debits, known, err := s.earlierDebits(ctx, table)
	return !known || len(debits) > 0, err
}

// awaitRowsOfWrite waits for the undecided changes of the rows that a write's queries read, apart from debits. It takes
// no lock. Even a shared lock would deadlock two transactions that each copy a row and then change it.
func (s *Step) awaitRowsOfWrite(ctx context.Context, selections []*Selection) error {
	s.sharedTables = s.counterTables(selections)
	s.ReadGap = errOnlyAwaited
	locks := s.newReadLocks()
	read := func(query dialect.Statement) ([][]any, error) { return s.Session.ReadUnlocked(ctx, query) }
	for _, sel := range selections {
		sel.Unlocked = true
		if err := sel.Find(ctx, read); err != nil {
			return err
		}
		if err := sel.addTo(locks); err != nil {
			return err
		}
		if err := locks.Add(sel.Targets[0].Table, sel.KnownRows()); err != nil {
			return err
		}
	}
	return s.Locks.AwaitDecided(ctx, locks.keys(), !s.caps.RowLocks /* keepsLocks */)
}

// readLocks collects the global locks of a query's rows.
type readLocks struct {
	image.Locks
	step *Step
	// shared holds the subset of Locks that is taken in shared mode, with one element for each of step.sharedTables.
	shared []image.Locks
}

func (s *Step) newReadLocks() *readLocks {
	empty := s.Session.Source.EmptyLocks
	return &readLocks{Locks: empty, step: s, shared: slices.Repeat([]image.Locks{empty}, len(s.sharedTables))}
}

// Add adds the locks of rows, in the mode of their table.
func (l *readLocks) Add(t *schema.Table, rows image.Image) error {
	if i := slices.Index(l.step.sharedTables, t); i >= 0 {
		if err := l.shared[i].Add(t, rows); err != nil {
			return err
		}
	}
	return l.Locks.Add(t, rows)
}

func (l *readLocks) keys() lockkey.Set {
	exclusive := l.Locks
	var sets []lockkey.Set
	for i, t := range l.step.sharedTables {
		exclusive = exclusive.Without(&l.shared[i])
		sets = append(sets, lockkey.Shared(counter.Group(t), l.shared[i].String()))
	}
	return lockkey.Union(append(sets, lockkey.Exclusive(exclusive.String()))...)
}
