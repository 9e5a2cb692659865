package strategy

import (
	"context"
	"slices"

	"github.com/qiao-tx/qiao/datasource/image"
	"github.com/qiao-tx/qiao/datasource/internal/counter"
	"github.com/qiao-tx/qiao/datasource/internal/exec/read"
	"github.com/qiao-tx/qiao/datasource/internal/lockkey"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
)

// This file decides how CommittedReads locks the rows that a query reads from a table with counters. Several transactions may
// debit such a row at once, under a shared lock. An exclusive read lock would make them run one at a time, and two
// transactions that each debit the row and then read it would deadlock.

// HasSharedCounters reports whether the table has counters whose debits may share a row.
func HasSharedCounters(t *schema.Table) bool { return len(t.Counters) > 0 && t.Unshared == "" }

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
	if s.Reading.AvoidsCounters {
		return read.Counters
	}
	if !s.Locks.CoordinatorShares(ctx) {
		return nil
	}
	for _, table := range tables {
		if UsesCounter(selections, table) || s.Locks.SharingSuspended() {
			shares, err := s.alreadyShares(ctx, table)
			if err != nil {
				return err
			}
			if !shares {
				continue
			}
		}
		s.sharedTables = append(s.sharedTables, table)
		s.Locks.NoteSharedRead(table)
	}
	return nil
}

// ReadsShared reports whether ChooseSharing has selected the table.
func (s *Step) ReadsShared(t *schema.Table) bool { return slices.Contains(s.sharedTables, t) }

// Exposure returns read.Exposed if the selections use a counter that debits may change in spite of the query's locks.
func (s *Step) Exposure(selections []*Selection) read.Exposure {
	if slices.ContainsFunc(s.sharedTables, func(t *schema.Table) bool { return UsesCounter(selections, t) }) {
		return read.Exposed
	}
	return read.Protected
}

// counterTables returns the tables with shared counters that the selections read. It returns none if the application
// itself has asked for locks.
func (s *Step) counterTables(selections []*Selection) (tables []*schema.Table) {
	if s.Facts.Need == read.Locked || s.Statement.Reads.Lock != "" {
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

// UsesCounter reports whether the selections may use a counter of the table.
func UsesCounter(selections []*Selection, table *schema.Table) bool {
	isCounter := func(c schema.Column) bool { return counter.IsCounter(table, c.Name) }
	for _, sel := range selections {
		tables, _ := sel.ColumnsBy(sel.Request.Parsed.Reads.MayRead)
		for _, t := range tables {
			if t.Table == table && (slices.ContainsFunc(t.Columns, isCounter) || t.HasComputedColumn()) {
				return true
			}
		}
	}
	return false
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
