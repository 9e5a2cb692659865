package strategy

import (
	"context"

	"github.com/qiao-tx/qiao/datasource/image"
	"github.com/qiao-tx/qiao/datasource/internal/counter"
	"github.com/qiao-tx/qiao/datasource/internal/exec/journal"
	"github.com/qiao-tx/qiao/datasource/internal/lockkey"
	"github.com/qiao-tx/qiao/datasource/internal/plan"
	"github.com/qiao-tx/qiao/datasource/internal/rollback"
)

// debitMode says how the statement locks counters.
func (s *Step) debitMode(ctx context.Context) journal.DebitMode {
	switch debits, _ := s.Debit(); {
	case !debits:
		return journal.NoDebit
	case s.Locks.MayShare(ctx):
		return journal.SharedDebit
	}
	return journal.ExclusiveDebit
}

// KeysOf names rows in the mode that the prepared statement is expected to need.
func (s *Step) KeysOf(rows *image.Locks) lockkey.Set {
	if s.recorder.Debit == journal.SharedDebit {
		return s.SharedKeysOf(rows)
	}
	return lockkey.Exclusive(rows.String())
}

// SharedKeysOf names rows as a debit of them would.
func (s *Step) SharedKeysOf(rows *image.Locks) lockkey.Set {
	return lockkey.Shared(counter.Group(s.Targets[0].Table), rows.String())
}

// Changes returns what the statement has recorded.
func (s *Step) Changes() []rollback.Change { return s.recorder.Changes() }

// Matched names the rows that the statement has locked in the database.
func (s *Step) Matched() lockkey.Set {
	if !plan.Writes(s.Statement) {
		return s.lockedByRead
	}
	if s.State.Restartable() || s.Strategy == plan.CheckThenRun {
		return s.Journal.Keys()
	}
	locks := s.Session.Source.EmptyLocks
	for _, c := range s.Changes() { // the journal has accepted these rows
		_ = locks.Add(c.Table, c.Before)
		_ = locks.Add(c.Table, c.After)
	}
	return s.KeysOf(&locks)
}

// Found counts the rows of a target that the statement has changed or locked.
func (s *Step) Found(target int) (n int) {
	if s.found != nil {
		return s.found[target]
	}
	for _, c := range s.Changes() {
		if c.Table == s.Targets[target].Table {
			n += max(len(c.Before.Rows), len(c.After.Rows))
		}
	}
	return n
}
