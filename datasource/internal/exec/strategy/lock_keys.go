package strategy

import (
	"context"
	"slices"

	"github.com/qiao-tx/qiao/datasource/image"
	"github.com/qiao-tx/qiao/datasource/internal/counter"
	"github.com/qiao-tx/qiao/datasource/internal/exec/journal"
	"github.com/qiao-tx/qiao/datasource/internal/exec/read"
	"github.com/qiao-tx/qiao/datasource/internal/lockkey"
	"github.com/qiao-tx/qiao/datasource/internal/plan"
	"github.com/qiao-tx/qiao/datasource/internal/rollback"
)

// A Step is one statement while AT runs it. The methods in this file tell the
// executor which global locks the statement needs, and which rows it has touched.
// The journal collects the changes and lock keys of the whole local transaction.

// debitMode returns NoDebit for an ordinary statement, and SharedDebit or
// ExclusiveDebit for a debit. A debit subtracts from a column that is declared as a
// counter, as in SET n = n - 1, or adds to one that is declared "up". It takes
// shared global locks where they are allowed, so that several transactions can debit
// one row at once.
func (s *Step) debitMode(ctx context.Context) journal.DebitMode {
	debits, _ := s.Debit()
	switch {
	case !debits:
		return journal.NoDebit
	case s.returnsCounter() && (slices.Contains(s.Statement.Returned, "old") || slices.Contains(s.Statement.Returned, "new")):
		return journal.ExclusiveDebit // No query can repeat such a clause; see ReturnsSharedCounter.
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

// Matched returns the lock keys of the rows that the statement has locked in the
// database. The executor uses them to decide which rows to keep reserved in the
// coordinator's lock queue.
//
// With the strategy CheckThenRun, the result also has the rows of the transaction's
// earlier statements.
func (s *Step) Matched() lockkey.Set {
	// A query records no changes. It has saved its keys in lockedByRead.
	if !plan.Writes(s.Statement) {
		return s.lockedByRead
	}
	// In two cases the journal's keys are used. A transaction can restart only
	// during its first statement, so its journal has no other statement's keys.
	// CheckThenRun adds keys to the journal but records no changes, so the loop
	// below would find nothing.
	if s.State.Restartable() || s.Strategy == plan.CheckThenRun {
		return s.Journal.Keys()
	}
	// Otherwise pick out this statement's own changes. EmptyLocks is a template that
	// is safe to copy and add to.
	locks := s.Session.Source.EmptyLocks
	for _, c := range s.Changes() { // Add cannot fail here, because the journal has accepted the same rows.
		_ = locks.Add(c.Table, c.Before)
		_ = locks.Add(c.Table, c.After)
	}
	return s.KeysOf(&locks)
}

// Found returns the number of rows that the statement has changed or locked in the
// table s.Targets[target].
func (s *Step) Found(target int) (n int) {
	if s.foundPerTarget != nil { // set if the recorded changes do not give the number, as after a locking read
		return s.foundPerTarget[target]
	}
	for _, c := range s.Changes() {
		if c.Table == s.Targets[target].Table && !c.RepeatsRows() {
			n += max(len(c.Before.Rows), len(c.After.Rows))
		}
	}
	return n
}

// ReturnsSharedCounter reports whether the statement is a debit whose RETURNING clause may show the pending debits of others.
func (s *Step) ReturnsSharedCounter() bool {
	return s.recorder.Debit == journal.SharedDebit && s.returnsCounter()
}

func (s *Step) returnsCounter() bool {
	if !s.Request.Query || s.Reading.Method != read.Guard || len(s.Statement.Returned) == 0 || len(s.Targets) == 0 {
		return false
	}
	t := s.Targets[0].Table
	return len(t.Counters) > 0 && slices.ContainsFunc(s.Statement.Returned, func(name string) bool {
		c, _ := t.Column(name)
		return name == "*" || c.Generated || counter.IsCounter(t, c.Name)
	})
}
