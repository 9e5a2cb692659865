package exec

import (
	"context"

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
	var s statement
	err := t.runWithRetries(ctx, func(a *attempt.Attempt, stepwise bool) (retry.Failure, error) {
		call.Request.Stepwise = call.Request.Stepwise || stepwise
		s = statement{tx: t, step: strategy.NewStep(t.strategyEnv(a), call)}
		var err error
		if read != nil {
			err = s.tryCommittedRead(ctx, a, call, read)
		} else {
			err = s.try(ctx)
		}
		t.conn.session.TakeChecks() // Drop any schema checks that were queued but not sent.
		if err == nil {
			s.releaseUnmatched(ctx, earlierGrants)
		}
		err = t.answers.CheckStatement(ctx, s.step, err)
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
}

// try locks the rows that the statement reads, if LockReads requires that. It then plans and runs the statement, unless
// that is a query and has already run.
func (s *statement) try(ctx context.Context) (err error) {
	t := s.tx
	if s.step.LocksReads {
		s.result, err = s.step.LockReads(ctx, t.answers.LookAhead)
		if err != nil {
			return strategy.ExplainRead(t.conn.dialect, err)
		}
		if !plan.Writes(s.step.Statement) {
			return nil
		}
	}
	return s.planAndRun(ctx)
}

// planAndRun plans the statement, reserves its rows and runs its strategy. It takes no locks for reads.
func (s *statement) planAndRun(ctx context.Context) error {
	t := s.tx
	if err := s.step.MakePlan(ctx); err != nil {
		return err
	}
	// Planning may have started the transaction's snapshot by reading the catalogue. Restart, because the snapshot must
	// start after the wait for rows.
	if t.state.Restartable() && !t.state.Single() && t.conn.session.TakeCatalogSnapshot() {
		if err := t.restart(noWait); err != nil {
			return err
		}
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
