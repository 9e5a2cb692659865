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

// debitMode returns whether the statement is a debit of counters (see package counter), and if so, whether it takes
// shared or exclusive global locks.
func (s *Step) debitMode(ctx context.Context) journal.DebitMode {
	debits, _ := s.Debit()
	switch {
	case !debits:
		return journal.NoDebit
	case s.Locks.MayShare(ctx):
		return journal.SharedDebit
	}
	return journal.ExclusiveDebit
}

// KeysOf returns the lock keys of rows in the mode, shared or exclusive, that the statement is expected to need.
// Prepare must have been called.
func (s *Step) KeysOf(rows *image.Locks) lockkey.Set {
	if s.recorder.Debit == journal.SharedDebit {
		return s.SharedKeysOf(rows)
	}
	return lockkey.Exclusive(rows.String())
}

// SharedKeysOf returns the lock keys of rows in the shared mode that a debit of the statement's table uses.
func (s *Step) SharedKeysOf(rows *image.Locks) lockkey.Set {
	return lockkey.Shared(counter.Group(s.Targets[0].Table), rows.String())
}

// Changes returns the changes that the statement has recorded in the journal.
func (s *Step) Changes() []rollback.Change { return s.recorder.Changes() }

// Matched returns the lock keys of the rows that the statement has locked in the database.
func (s *Step) Matched() lockkey.Set {
	if !plan.Writes(s.Statement) {
		return s.lockedByRead
	}
	if s.State.Restartable() || s.Strategy == plan.CheckThenRun {
		return s.Journal.Keys()
	}
	locks := s.Session.Source.EmptyLocks
	for _, c := range s.Changes() { // Add cannot fail here, because the journal has accepted the same rows.
		_ = locks.Add(c.Table, c.Before)
		_ = locks.Add(c.Table, c.After)
	}
	return s.KeysOf(&locks)
}

// Found returns the number of rows that the statement has changed or locked in s.Targets[target].
func (s *Step) Found(target int) (n int) {
	if s.foundPerTarget != nil {
		return s.foundPerTarget[target]
	}
	for _, c := range s.Changes() {
		if c.Table == s.Targets[target].Table {
			n += max(len(c.Before.Rows), len(c.After.Rows))
		}
	}
	return n
}
