package exec

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/qiao-tx/qiao/datasource/internal/exec/answer"
	"github.com/qiao-tx/qiao/datasource/internal/exec/attempt"
	"github.com/qiao-tx/qiao/datasource/internal/exec/retry"
	"github.com/qiao-tx/qiao/datasource/internal/exec/rowlock"
	"github.com/qiao-tx/qiao/datasource/internal/exec/strategy"
	"github.com/qiao-tx/qiao/datasource/internal/plan"
	"github.com/qiao-tx/qiao/datasource/meta"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
	"github.com/qiao-tx/qiao/rm"
)

// This file protects queries under the safeguard CommittedReads. A plain query takes no locks, and AT checks with the
// coordinator that the values read are committed. Other queries take global locks on their rows. If a query cannot be
// protected, it runs unprotected, and AT logs a warning. The code calls the reason for that an "obstacle".
//
// The executor's retry loop calls tryCommittedRead for each attempt at such a statement. An attempt asks for the next
// one by returning a retry.Reason as its error. A query moves from being checked, to locking its rows, to running
// unprotected, as each way meets an obstacle. Both ways add hidden columns to the query, which identify the rows that
// it has read. A transaction is "restartable" while the application has seen no result from it, so that AT can roll it
// back and begin it again unnoticed.
//
// If the coordinator does not track reads, a query begins by locking its rows. After an obstacle it continues as above,
// with a check that relies on global locks alone; see answer.Query.Untracked.

// Obstacles that make a query run unprotected. Their texts appear in the warning.
var (
	errSeveralQueries = errors.New("it is one of several queries in a text")
	errReadOnlyLocks  = errors.New("its local transaction is read-only, and reads from a snapshot or calls a function with side effects")
	errSkipsRows      = errors.New("a subquery has SKIP LOCKED, so other transactions are meant to take the rest of its rows")
)

// canProtect reports whether AT can protect a query for which mustLockReads has returned true. obstacle is the error from
// mustLockReads. If the query's text or arguments rule out the protection, canProtect logs a warning and returns false. It
// returns unrelated errors to the caller.
func (c *Conn) canProtect(ctx context.Context, scope Scope, r Request, obstacle error) (bool, error) {
	if obstacle != nil {
		preventsLocks := plan.IsRefusal(obstacle) || errors.Is(obstacle, sqlparse.ErrSyntax)
		if !preventsLocks {
			return false, obstacle
		}
	}

	// Look for further obstacles in the query's text and arguments.
	if obstacle == nil && r.Parsed.Reads.Lock == "" && r.Parsed.Reads.SkipsLocked {
		obstacle = errSkipsRows
	}
	if obstacle == nil {
		_, obstacle = c.positionalArgs(ctx, r)
	}

	// Warn also if only a part of the query is left unprotected.
	return obstacle == nil, c.admitUnprotected(ctx, scope, r, cmp.Or(obstacle, r.Parsed.Reads.Omitted))
}

// chooseProtection decides whether the queries of a statement are checked or locked, and whether they may run twice.
// It stores the decision in call.
//
// A query may run twice if it takes no locks, has no side effects and is not random.
// It is checked if the coordinator supports that, and if it is a plain SELECT
// without locks or side effects.
func (c *Conn) chooseProtection(ctx context.Context, scope Scope, call *strategy.Call) {
	st := call.Request.Parsed
	effects := c.effectsOf(ctx, st.Calls)
	harmless := st.Reads.Lock == "" && !st.ChangesSession && !effects.SideEffects
	call.MayRunTwice = harmless && !effects.Random
	if !call.TracksReads {
		c.warnOfFallback(ctx)
	}
	call.Plain = harmless && st.Kind == sqlparse.Read && !st.NestedLock
	call.ChecksReads = call.TracksReads && call.Plain
	if call.ChecksReads && st.Reads.CountsAllRows() && !scope.Repeatable() { // a check would wait for every writer of the table
		call.LocksReads = false
	}
}

// effectsOf returns the combined effects of the called functions. A function that cannot be looked up is assumed to
// have side effects.
func (c *Conn) effectsOf(ctx context.Context, calls []sqlparse.Call) (e meta.Effects) {
	for _, call := range calls {
		f, err := c.source.schemas.Function(ctx, &c.session, call) // checkCalls reports the error
		e.SideEffects = e.SideEffects || f.SideEffects || err != nil
		e.Random = e.Random || f.Random
	}
	return e
}

// tracksReads reports whether the coordinator remembers reads.
func (c *Conn) tracksReads(ctx context.Context) (bool, error) {
	tracker := c.source.Optional.ReadTracker
	if tracker == nil {
		return false, nil
	}
	return tracker.TracksReads(ctx)
}

// committedRead holds the state that is carried from one attempt to the next, for a statement whose queries
// CommittedReads protects.
type committedRead struct {
	// query checks the result. It is nil if the queries lock their rows instead.
	query *answer.Query
	// unproven is true if the check could not prove that the result is committed. The query must not fall back to an
	// unprotected run then, because that could return a value that was rolled back.
	unproven bool
	// wantsValues is true while the query selects hidden copies of its values, and not only its keys.
	wantsValues bool
	// restarted is true if the previous attempt did nothing but restart the transaction.
	restarted bool
	// renewedSnapshot is true once the transaction has restarted because of needsNewSnapshot.
	renewedSnapshot bool
	// obstacle is the reason why the statement runs unprotected, or nil.
	obstacle error
	// valuesObstacle is the obstacle that has cleared wantsValues, or nil.
	valuesObstacle error
	// staleAttempt is the attempt that met an obstacle, if a migration could explain that obstacle. Its cached tables
	// may need reloading.
	staleAttempt *attempt.Attempt
}

func (t *Tx) newCommittedRead(call strategy.Call) *committedRead {
	st := call.Request.Parsed
	p := &committedRead{wantsValues: !plan.Writes(st) && st.Reads.Lock == ""}
	if call.ChecksReads {
		p.query = t.newQuery(call)
	}
	return p
}

func (t *Tx) newQuery(call strategy.Call) *answer.Query {
	long := t.conn.source.oversizedQueries.has(call.Request.Parsed.Reads.Summary)
	return &answer.Query{Checker: &t.answers, ReadOnly: t.options.ReadOnly, Untracked: !call.TracksReads, Long: long}
}

// hasCheckLeft reports whether the statement can still be tried as an answer.Query.
func (p *committedRead) hasCheckLeft(call strategy.Call) bool {
	return call.Plain && p.query == nil && p.wantsValues
}

func (p *committedRead) close() {
	if p.query != nil {
		p.query.Close()
	}
}

// tryCommittedRead makes one attempt at a statement whose queries CommittedReads protects.
func (s *statement) tryCommittedRead(ctx context.Context, a *attempt.Attempt, call strategy.Call, p *committedRead) error {
	t := s.tx
	if p.obstacle != nil {
		return s.runUnprotected(ctx, a, call, p)
	}
	protect := s.lockIfPossible
	if p.query != nil && !p.unproven {
		protect = s.checkIfPossible
	}
	obstacle, err := protect(ctx, a, call, p)
	switch {
	case err != nil:
		return strategy.ExplainRead(t.conn.dialect, err)
	case obstacle == nil && plan.Writes(s.step.Statement):
		return s.planAndRun(ctx)
	case obstacle == nil:
		return nil
	case p.unproven:
		return fmt.Errorf("%w: the query [%s] may have read a value that was rolled back, and cannot lock its rows instead: %v; "+
			"run the local transaction again", rm.ErrLockConflict, s.step.Statement.Reads.Summary, obstacle)
	}
	return s.afterObstacle(a, call, p, obstacle)
}

// afterObstacle returns the retry.Reason that selects the next attempt after an obstacle.
//
// A failed check is first repeated with a freshly loaded schema. Next the query tries locks, which need fewer hidden
// columns. Only then does the statement run unprotected. A refusal leads to the unprotected run at once.
func (s *statement) afterObstacle(a *attempt.Attempt, call strategy.Call, p *committedRead, obstacle error) error {
	// A refusal must not count as a sign of a stale schema here.
	a.RefusedByCache = false
	if a.Failure(retry.Statement, obstacle).StaleTables > 0 {
		p.staleAttempt = a
	}
	if !p.wantsValues || plan.IsRefusal(obstacle) || errors.Is(obstacle, rm.ErrNotActive) {
		p.obstacle = obstacle
		if errors.Is(obstacle, errReadOnlyLocks) { // The warning should say why the query needed locks at all.
			p.obstacle = cmp.Or(p.valuesObstacle, obstacle)
		}
		return retry.Unprotectable
	}
	if p.hasCheckLeft(call) && !s.step.Statement.Reads.CountsAllRows() {
		p.query = s.tx.newQuery(call)
		return retry.ReadAgain
	}
	// Reload the tables only once for each query. Otherwise a query with a misspelled column would reload them on every
	// call.
	if p.staleAttempt != nil {
		alreadyReloaded := s.tx.conn.source.reloadedQueries.update(s.step.Statement.Reads.Summary, true /* member */)
		if !alreadyReloaded {
			a.InvalidateTables()
			return retry.SchemaChanged
		}
	}
	p.close()
	p.query = nil
	p.wantsValues = false
	p.valuesObstacle = obstacle
	return retry.NeedsLocks
}

// runUnprotected runs the statement without protecting its reads, and logs a warning if it succeeds.
func (s *statement) runUnprotected(ctx context.Context, a *attempt.Attempt, call strategy.Call, p *committedRead) error {
	if s.tx.state.Scope().Repeatable() && !errors.Is(p.obstacle, rm.ErrNotActive) {
		return cannotValidate(call.Request, p.obstacle)
	}
	call.LocksReads = false
	s.step = strategy.NewStep(s.tx.strategyEnv(a), call)
	if err := s.planAndRun(ctx); err != nil {
		return err
	}
	if errors.Is(p.obstacle, rm.ErrNotActive) {
		// No warning is needed if the global transaction has ended, because no write can follow this read.
		return nil
	}
	firstWarning := s.tx.conn.warnUnprotected(ctx, call.Request, p.obstacle)
	if firstWarning && p.staleAttempt != nil {
		p.staleAttempt.InvalidateTables()
	}
	return nil
}

// checkIfPossible runs a plain query without locks, and with a check that its result is committed. It
// returns an obstacle if the query cannot be checked.
func (s *statement) checkIfPossible(ctx context.Context, a *attempt.Attempt, call strategy.Call, p *committedRead) (obstacle, err error) {
	obstacle, err = s.runProtectedRead(ctx, a, func() (Result, error) { return p.query.Run(ctx, s.step) })
	p.unproven = errors.Is(err, retry.NeedsLocks)
	if obstacle != nil || err != nil {
		return obstacle, err
	}
	s.tx.conn.source.reloadedQueries.update(s.step.Statement.Reads.Summary, false /* member */)
	s.tx.conn.source.oversizedQueries.update(s.step.Statement.Reads.Summary, p.query.Long)
	if err := s.tx.conn.admitUnprotected(ctx, s.tx.state.Scope(), call.Request, p.query.Gap); err != nil {
		return nil, cmp.Or(s.result.Close(), err)
	}
	return nil, nil
}

// lockIfPossible runs the statement's queries with global locks on their rows; see Step.LockReads. It returns an
// obstacle if the rows cannot be locked.
func (s *statement) lockIfPossible(ctx context.Context, a *attempt.Attempt, call strategy.Call, p *committedRead) (obstacle, err error) {
	t := s.tx
	s.step.ReadMode = t.readMode(ctx, call)
	switch {
	case t.options.ReadOnly && s.step.ReadMode != strategy.Reread:
		return errReadOnlyLocks, nil
	case !t.locks.MayAcquire():
		return rowlock.ErrTooManyQueries, nil
	case !p.restarted && t.state.Restartable() && t.conn.session.KnowsOfSnapshot():
		p.restarted = true
		// Asking for the isolation level has started the snapshot. Restart, because the snapshot must start after the
		// wait for rows.
		return nil, retry.RanEarly
	}
	p.restarted = false
	s.step.WantsValues = p.wantsValues
	s.step.AvoidsCounters = p.hasCheckLeft(call)
	obstacle, err = s.runProtectedRead(ctx, a, func() (Result, error) {
		result, err := s.lockReads(ctx)
		if err != nil {
			return result, err
		}
		if !p.renewedSnapshot && s.needsNewSnapshot(call) {
			p.renewedSnapshot, p.restarted = true, true
			return result, retry.RanEarly
		}
		return result, t.answers.RememberValues(ctx, s.step, call)
	})
	if errors.Is(err, strategy.ErrReadsCounters) {
		p.query = t.newQuery(call)
	}
	if obstacle != nil || err != nil {
		return obstacle, err
	}
	if err := t.conn.admitUnprotected(ctx, t.state.Scope(), call.Request, s.step.ReadGap); err != nil {
		return nil, err
	}
	return nil, s.supersedeReads(ctx, call)
}

// needsNewSnapshot reports whether a locked query on PostgreSQL should restart its transaction. The previous holder of
// its rows may have inserted more rows after the snapshot began, and the result would show only half of that transaction.
func (s *statement) needsNewSnapshot(call strategy.Call) bool {
	canRenew := call.MayRunTwice && s.tx.state.Restartable() && s.tx.conn.session.KnowsOfSnapshot()
	return canRenew && s.step.RanBeforeLocks && strategy.MayGainRows(s.step.Selections)
}

// runProtectedRead runs read, a protected read, and stores its result. An error that the protection itself may have
// caused is returned as obstacle, and the transaction is left in a state in which the statement can run again. Any
// other error is returned as err.
func (s *statement) runProtectedRead(ctx context.Context, a *attempt.Attempt, read func() (Result, error)) (obstacle, err error) {
	t := s.tx
	// Where any error aborts the transaction, as on PostgreSQL, set a savepoint
	// unless a restart can repair it instead. Bare means that the query runs without
	// a transaction.
	errorAborts := t.conn.caps.ErrorAborts && !t.state.Bare()
	var checkpoint *attempt.Checkpoint
	if errorAborts && !t.state.Restartable() {
		checkpoint, err = a.Mark(ctx, "qiao_read")
		if err != nil {
			return nil, err
		}
	}

	s.result, err = read()
	if err == nil && s.result.Tail != nil {
		t.finishAfter(ctx, s.result.Tail, checkpoint)
		return nil, nil
	}
	t.recordError(s.result.Close(), false /* changed */)
	if checkpoint != nil && (err == nil || retry.IsHarmless(err)) {
		if releaseErr := checkpoint.Release(ctx); releaseErr != nil {
			return nil, releaseErr
		}
		return nil, err
	}
	if err == nil {
		return nil, nil
	}
	if ctx.Err() != nil || !strategy.CannotLock(t.conn.dialect, err) {
		return nil, err
	}

	// The protection may have caused the error. Prepare the transaction for another attempt.
	obstacle = err
	if checkpoint != nil {
		return obstacle, checkpoint.Discard(ctx)
	}
	if errorAborts {
		t.state.Abort(obstacle) // this makes the retry policy restart the transaction
	}
	return obstacle, nil
}

// finishAfter completes a protected read once its rows have left the connection. checkpoint may be nil.
func (t *Tx) finishAfter(ctx context.Context, tail Tail, checkpoint *attempt.Checkpoint) {
	if t.state.Implicit() {
		return
	}
	tail.OnEnd(func(err error) error {
		if err == nil && checkpoint != nil {
			err = checkpoint.Release(context.WithoutCancel(ctx))
		}
		t.recordError(err, false /* changed */)
		return err
	})
}

// readMode chooses how a query locks its rows. It avoids database
// locks where the query can safely run twice and sees current rows each time. With
// Reread, the query takes no database locks, and is repeated until it finds only
// rows whose global locks it held beforehand. With LockRows, it gets a locking
// clause. LockIfFound leaves the clause out if the query finds nothing, because
// InnoDB would lock a gap.
func (t *Tx) readMode(ctx context.Context, call strategy.Call) strategy.ReadMode {
	s := &t.conn.session
	switch {
	case t.state.Bare():
		return strategy.Reread
	case !call.MayRunTwice:
		return strategy.LockRows
	case s.Caps.RowLocks && !s.UsesSnapshot(ctx) && !s.LocksGaps(ctx): // each run sees current rows
		return strategy.Reread
	case s.Caps.ScanLocks && !plan.Writes(call.Request.Parsed):
		return strategy.LockIfFound
	}
	return strategy.LockRows
}
