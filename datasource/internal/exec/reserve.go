package exec

import (
	"context"

	"github.com/qiao-tx/qiao/datasource/image"
	"github.com/qiao-tx/qiao/datasource/internal/lockkey"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
)

// A statement that waits for a global lock while it has the row locked in the
// database would block the rollback of the lock's holder. So it first reserves its
// rows: it takes a place in the coordinator's queue, and runs when the rows are
// granted to it. A reservation only orders the writers. Safety rests on the branch's
// registration at COMMIT.
//
// A transaction's first statement is special, because AT can still restart the
// transaction without the application noticing. It asks without waiting, and after a
// conflict it rolls back and queues while it holds no locks. A later statement must
// queue while it keeps its database locks. An implicit transaction is one that AT
// has begun around an autocommit call. s.step holds the statement's plan, and runs
// it.

// reserveAndRun reserves the statement's rows at the coordinator, and then runs the
// statement.
//
// There are exceptions. An implicit transaction, and a first statement whose keys
// are unknown, run at once and reserve their rows afterwards, if at all. A simple
// first statement may speculate: it runs while its reservation request is in flight.
// Nothing is reserved here for SKIP LOCKED, or on a database without row locks.
func (s *statement) reserveAndRun(ctx context.Context) error {
	locker := &s.tx.locks
	locker.SetPlan(&s.step.Plan)
	st := s.step.Statement
	skipsLocked := st.Kind == sqlparse.SelectForUpdate && st.Lock.Wait == sqlparse.SkipLocked
	mayReserve := locker.Queues() && !s.tx.state.Implicit() && s.step.TouchesRows()
	if !mayReserve || !s.tx.conn.caps.RowLocks || skipsLocked {
		return s.Run(ctx)
	}

	rows := s.tx.conn.source.EmptyLocks
	known := s.step.KnownRows()
	_ = rows.Add(s.step.Targets[0].Table, known) // if an unlockable row exists, recording its change reports the error
	expectsMiss, err := s.missesThreshold(ctx, &rows)
	if err != nil {
		return err
	}
	if expectsMiss {
		return s.runExpectingMiss(ctx, &rows)
	}

	keys := s.step.KeysOf(&rows)
	if locker.TriesFirst() && s.canSpeculate(known) && locker.MaySpeculate(keys) {
		return locker.Speculate(ctx, keys, s)
	}
	if err := s.reserve(ctx, &rows, s.step.KeysOf); err != nil {
		return err
	}
	return s.Run(ctx)
}

// reserve reserves the statement's rows. rows holds the keys that are known from its text and arguments, and keysOf
// converts rows to shared or exclusive lock keys.
//
// If the transaction can restart, reserve asks for the known rows without waiting. Otherwise it finds the remaining
// rows with a read that takes no locks, and queues for all of them.
func (s *statement) reserve(ctx context.Context, rows *image.Locks, keysOf func(*image.Locks) lockkey.Set) error {
	locker := &s.tx.locks
	if locker.TriesFirst() {
		return locker.TryReserve(ctx, keysOf(rows))
	}
	// Reading ahead without locks is called peeking. An upsert needs it too if it
	// may hit rows through other unique indexes.
	needsRead := s.step.NeedsPeek() || len(s.step.Conflicts) > len(s.step.Statement.Rows)
	if !needsRead {
		return locker.Queue(ctx, keysOf(rows))
	}

	matching := s.tx.conn.source.EmptyLocks
	err := s.tx.answers.LookAhead(ctx, s.step, s.step.PeekableTargets(), func() (int, error) {
		err := s.step.Peek(ctx, &matching)
		found, _ := matching.Size()
		return found, err
	})
	if err != nil {
		return err
	}
	return locker.Queue(ctx, lockkey.Union(keysOf(rows), keysOf(&matching)))
}

// missesThreshold reports whether the statement is a threshold update of known rows,
// and is expected to match none of them. A counter is a column from which several
// global transactions may subtract (debit) at once, under a shared lock. A threshold
// update tests whether a counter has reached a bound, as in
//
//	UPDATE stock SET status = 'sold out' WHERE id = ? AND n <= 0
//
// A read without locks makes the prediction. That read is skipped if the transaction has already locked the rows in the
// database.
func (s *statement) missesThreshold(ctx context.Context, rows *image.Locks) (misses bool, err error) {
	if rows.Empty() || !s.step.Threshold() || !s.tx.locks.MayShare(ctx) {
		return false, nil
	}
	matches := s.tx.conn.source.EmptyLocks
	if !s.tx.journal.Keys().Covers(s.step.KeysOf(rows)) {
		err = s.step.Peek(ctx, &matches)
	}
	return matches.Empty(), err
}

// runExpectingMiss runs a threshold update that is expected to match nothing. It reserves the rows in shared mode, like
// a debit of a counter. If the statement does change rows, it then queues for exclusive locks on these rows only.
func (s *statement) runExpectingMiss(ctx context.Context, rows *image.Locks) error {
	if err := s.reserve(ctx, rows, s.step.SharedKeysOf); err != nil {
		return err
	}
	if err := s.Run(ctx); err != nil {
		return err
	}
	if !s.tx.locks.QueuesInPlace() {
		// For a first statement, the caller reserves all changed rows next.
		return nil
	}
	if keys := s.step.Matched(); !keys.Empty() {
		return s.tx.locks.QueueAtThreshold(ctx, keys)
	}
	return nil
}

// canSpeculate reports whether a restartable statement may speculate, that is, run before its reservation is
// granted. If the reservation fails, the statement is rolled back and runs again, and the application must not notice.
// So the statement must meet these conditions:
//
//   - It calls no functions, fires no triggers and sets no variables, because changes to sequences and variables
//     survive a rollback.
//   - It reads nothing but its own row, whether by a subquery, a row-level security policy or a snapshot. The row's
//     previous holder may keep changing other data until the grant.
//   - It locks a single row, because with several rows it could deadlock with their holder.
//   - Its connection is replaceable, because interrupting a blocked statement ends the database session.
func (s *statement) canSpeculate(known image.Image) bool {
	step := s.step
	st := step.Statement
	pooled, ok := step.Session.Driver.(Pooled)
	if !ok || !pooled.Replaceable() {
		return false
	}
	if s.tx.options != (TxOptions{}) || step.LocksOnly {
		return false
	}
	updatesOrDeletes := st.Kind == sqlparse.Update || st.Kind == sqlparse.Delete
	if !updatesOrDeletes || len(known.Rows) != 1 || step.Cascades() {
		return false
	}
	hasLastingEffects := len(st.Calls) > 0 || step.FiresTriggers() || st.ChangesSession
	if hasLastingEffects {
		return false
	}
	readsOtherRows := st.HasSubquery || step.Targets[0].Table.Policies
	return !readsOtherRows
}

// Fail implements rowlock.Speculator.
func (s *statement) Fail(err error) { s.tx.recordError(err, s.step.Changed) }

// Discard implements rowlock.Speculator. It cleans up after a statement that was interrupted to end a deadlock, in
// which case the driver may have closed the connection. The application can then roll back and retry, as after any
// other deadlock.
func (s *statement) Discard(ctx context.Context, deadlock error) {
	t := s.tx
	t.schema.Forget()
	t.Abandon(deadlock)
	if t.conn.session.Driver.(Pooled).Discard(ctx) {
		t.conn.session.Replaced()
		t.driverTx = noTx
	}
}

// releaseUnmatched releases the reservations of rows that the statement has not matched. earlierGrants is the number of
// grants that the transaction had before the statement.
func (s *statement) releaseUnmatched(ctx context.Context, earlierGrants int) {
	locker := &s.tx.locks
	if !locker.GrantedSince(earlierGrants) {
		return
	}
	matched := s.step.Matched()
	// If the database keeps the gap of a missing row locked, keep the reservation too. It prevents a deadlock between
	// two transactions that then insert into that gap.
	if locker.GrantedBeyond(earlierGrants, matched) && !s.tx.conn.session.LocksGaps(ctx) {
		locker.Narrow(ctx, earlierGrants, matched)
	}
}
