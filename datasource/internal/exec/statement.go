package exec

import (
	"context"
	"errors"

	"github.com/qiao-tx/qiao/datasource/internal/exec/attempt"
	"github.com/qiao-tx/qiao/datasource/internal/exec/retry"
	"github.com/qiao-tx/qiao/datasource/internal/exec/strategy"
	"github.com/qiao-tx/qiao/datasource/internal/plan"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
)

// execute runs one statement in the transaction, and retries it as far as the retry
// policy allows.
//
// Each attempt has up to five stages:
//
//  1. If the data source protects reads, the statement's queries lock their rows or have them checked.
//  2. The planner chooses a strategy: the way in which the changed rows are saved for a rollback.
//  3. The rows are reserved in the coordinator's lock queue. A granted reservation is called a grant.
//  4. The strategy runs the statement.
//  5. The statement's answer (its row count, rows or error) is checked, because it may depend on
//     another global transaction's uncommitted change.
func (t *Tx) execute(ctx context.Context, call strategy.Call) (Result, error) {
	savepoint := call.Request.Parsed.Savepoint
	rollsBack := savepoint.Verb == sqlparse.RollbackToSavepoint
	// In a failed transaction, only a rollback to a savepoint may run, and only if it can recover the transaction.
	if err := t.checkUsable(); err != nil {
		if !rollsBack || !t.state.Recoverable() {
			return Result{}, err
		}
	}
	defer t.state.Use() // Once the application has a result, AT must not restart the transaction.
	if rollsBack {
		t.schema.Forget() // The rollback may release table locks on which the schema checks rely.
	}
	t.locks.StartStatement(call.Request.Parsed)
	t.answers.StartStatement(call.Request.SQL)
	earlierGrants := t.locks.Grants()

	// CommittedReads falls back to weaker protection instead of refusing a query. That needs state across attempts.
	var read *committedRead
	if call.LocksReads && t.conn.source.ChoosesProtection() {
		read = t.newCommittedRead(call)
		defer read.close()
	}
	// Under LockReads, CommittedReads still needs the values that a query has read, to refuse a lost update.
	st := call.Request.Parsed
	wantsValues := call.LocksReads && t.conn.source.CommittedReads && !plan.Writes(st) && st.Reads.Lock == ""
	var s statement
	err := t.runWithRetries(ctx, func(a *attempt.Attempt, stepwise bool) (retry.Failure, error) {
		call.Request.Stepwise = call.Request.Stepwise || stepwise
		s = statement{tx: t, step: strategy.NewStep(t.strategyEnv(a), call)}
		var err error
		switch {
		case read != nil:
			err = s.tryCommittedRead(ctx, a, call, read)
		case wantsValues:
			err = s.lockWithValues(ctx, a, call)
			wantsValues = !errors.Is(err, retry.NeedsLocks)
		default:
			err = s.try(ctx, call)
		}
		t.conn.session.TakeChecks() // Drop any schema checks that were queued but not sent.
		if err == nil {
			s.releaseUnmatched(ctx, earlierGrants)
		}
		err = t.answers.CheckStatement(ctx, s.step, err)
		if err == nil && s.recordValues != nil {
			err = s.recordValues()
		}
		return s.describeFailure(a, err), err
	})
	if err != nil {
		return Result{}, t.markSerializationFailure(err)
	}
	if savepoint.Verb != 0 {
		t.followSavepoint(ctx, savepoint)
	}
	// The server may still roll the transaction back while the application reads the rows.
	if t.conn.caps.LateErrors && s.result.Stream != nil {
		s.result.OnError = func(err error) { t.recordError(err, false /* changed */) }
	}
	return s.result, nil
}

// statement holds the state of one attempt at a statement. Its step carries the plan and runs the strategy.
type statement struct {
	tx     *Tx
	step   *strategy.Step
	result Result
	// recordValues is set by lockWithValues. It is called once the answer has been checked.
	recordValues func() error
}

// try locks the rows that the statement reads, if LockReads requires that. It then plans and runs the statement, unless
// that is a query and has already run.
func (s *statement) try(ctx context.Context, call strategy.Call) (err error) {
	t := s.tx
	if s.step.LocksReads {
		s.result, err = s.lockReads(ctx)
		if err != nil {
			return strategy.ExplainRead(t.conn.dialect, err)
		}
		if !plan.Writes(s.step.Statement) {
			return s.supersedeReads(ctx, call)
		}
	}
	return s.planAndRun(ctx)
}

// lockReads plans the statement's queries, and locks their rows; see strategy.Step.LockReads.
func (s *statement) lockReads(ctx context.Context) (Result, error) {
	selections, err := s.step.PlanSelections(ctx)
	if err != nil {
		return Result{}, err
	}
	if err := s.tx.dropCatalogSnapshot(); err != nil {
		return Result{}, err
	}
	return s.step.LockReads(ctx, selections, s.tx.answers.LookAhead)
}

// dropCatalogSnapshot restarts the transaction if planning may have started its snapshot by reading the catalogue. The
// snapshot must start after the wait for rows.
func (t *Tx) dropCatalogSnapshot() error {
	if t.state.Restartable() && !t.state.Single() && t.conn.session.TakeCatalogSnapshot() {
		return t.restart(noWait)
	}
	return nil
}

// lockWithValues runs a plain query under LockReads, and collects the values that it returns. Global locks do not stop a
// writer outside of global transactions, so only these values show that a later write would lose that writer's update.
//
// If the hidden copies of the values may have made the query fail, it returns retry.NeedsLocks. The next attempt then
// selects only the keys.
func (s *statement) lockWithValues(ctx context.Context, a *attempt.Attempt, call strategy.Call) error {
	t := s.tx
	s.step.WantsValues = true
	obstacle, err := s.runProtectedRead(ctx, a, func() (Result, error) {
		result, err := s.lockReads(ctx)
		if err != nil {
			return result, err
		}
		s.recordValues, err = t.answers.CollectValues(ctx, s.step, call)
		return result, err
	})
	if err != nil {
		return strategy.ExplainRead(t.conn.dialect, err)
	}
	alreadyReloaded := t.conn.source.reloadedQueries.update(s.step.Statement.Reads.Summary, obstacle != nil /* member */)
	if obstacle == nil {
		return nil
	}
	a.RefusedByCache = false
	if !alreadyReloaded && a.Failure(retry.Statement, obstacle).StaleTables > 0 { // a hidden column may have been dropped
		a.InvalidateTables()
		return retry.SchemaChanged
	}
	return retry.NeedsLocks
}

// supersedeReads records a query that has its own locking clause; see answer.Checker.SupersedeReads.
func (s *statement) supersedeReads(ctx context.Context, call strategy.Call) error {
	if !s.tx.conn.source.CommittedReads || s.step.Statement.Reads.Lock == "" {
		return nil
	}
	return s.tx.answers.SupersedeReads(ctx, s.step, call)
}

// planAndRun plans the statement, reserves its rows and runs its strategy. It takes no locks for reads.
func (s *statement) planAndRun(ctx context.Context) error {
	t := s.tx
	if err := s.step.MakePlan(ctx); err != nil {
		return err
	}
	if err := t.dropCatalogSnapshot(); err != nil {
		return err
	}
	if err := s.step.Prepare(ctx); err != nil {
		return err
	}
	if err := s.reserveAndRun(ctx); err != nil {
		return err
	}
	if !s.step.ChangesRows() || !s.step.TouchesRows() {
		return nil
	}
	// A first statement may have changed rows that were not known in advance.
	// Reserve them now, while a restart is still possible.
	return t.locks.ReserveChanged(ctx)
}

// Run runs the planned strategy and stores its result. It implements rowlock.Speculator.
func (s *statement) Run(ctx context.Context) (err error) {
	s.result, err = s.step.Run(ctx)
	return err
}

// describeFailure describes err for the retry policy.
func (s *statement) describeFailure(a *attempt.Attempt, err error) retry.Failure {
	if err == nil {
		return retry.Failure{}
	}
	f := a.Failure(retry.Statement, err)
	if f.Reason == retry.Deadlock && s.step.Strategy == plan.Direct {
		// The statement was sent to the database as it is (Direct), without a
		// reservation. So AT does not retry this deadlock.
		f.Reason = retry.Unknown
	}
	return f
}
