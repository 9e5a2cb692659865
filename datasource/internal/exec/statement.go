package exec

import (
	"context"

	"github.com/qiao-tx/qiao/datasource/internal/exec/attempt"
	"github.com/qiao-tx/qiao/datasource/internal/exec/read"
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
//  1. The statement's queries lock their rows or have them checked, as package read decides. A plain query ends here.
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

	var r reading
	defer r.close()
	var s statement
	facts := call.Facts
	if facts.Shape == read.Plain {
		r.history.Expected = t.conn.source.forecasts.get(call.Request.Parsed.Reads.Summary).Expected
	}
	err := t.runWithRetries(ctx, func(a *attempt.Attempt, stepwise bool) (retry.Failure, error) {
		call.Request.Stepwise = call.Request.Stepwise || stepwise
		call.Facts = t.currentFacts(ctx, call.Request.Parsed, facts, r.history)
		call.Reading = read.Decide(call.Facts, r.history)
		s = statement{tx: t, step: strategy.NewStep(t.strategyEnv(a), call)}
		t.locks.SetSkipping(r.skipping.appliesTo(call))
		err := s.read(ctx, a, &r)
		if r.skipping.appliesTo(call) {
			err = s.skipHeldRows(ctx, a, &r.skipping, &call, err)
		}
		t.locks.SetSkipping(false)
		t.conn.session.TakeChecks() // Drop any schema checks that were queued but not sent.
		if err == nil {
			s.releaseUnmatched(ctx, earlierGrants)
		}
		err = t.answers.CheckStatement(ctx, s.step, err)
		if err == nil && s.recordValues != nil {
			err = s.recordValues()
		}
		if err == nil {
			err = t.answers.AddBackDebits(ctx, s.step, &s.result)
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
	// recordValues is set for a query that has locked its rows. It is called once the answer has been checked.
	recordValues func() error
}

// dropCatalogSnapshot restarts the transaction if planning may have started its snapshot by reading the catalogue. The
// snapshot must start after the wait for rows.
func (t *Tx) dropCatalogSnapshot() error {
	if t.state.Restartable() && !t.state.Single() && t.conn.session.TakeCatalogSnapshot() {
		return t.restart(noWait)
	}
	return nil
}

// planAndRun plans the statement, reserves its rows and runs its strategy. It takes no locks for reads.
func (s *statement) planAndRun(ctx context.Context) error {
	t := s.tx
	if err := s.step.MakePlan(ctx); err != nil {
		return err
	}
	if err := t.answers.GuardAhead(ctx, s.step, nil); err != nil {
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
	if !s.step.ChangesRows() || !s.step.TouchesRows() && !s.step.MayCollide() {
		return nil
	}
	// A first statement may have changed rows that were not known in advance.
	// Reserve them now, while a restart is still possible.
	return t.locks.ReserveChanged(ctx)
}

// Run runs the planned strategy and stores its result. It implements rowlock.Speculator.
func (s *statement) Run(ctx context.Context) (err error) {
	if err := s.tx.answers.MarkIfRisky(ctx, s.step); err != nil {
		return err
	}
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
