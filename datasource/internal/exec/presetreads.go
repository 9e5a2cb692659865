package exec

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"

	"github.com/qiao-tx/qiao/datasource/internal/exec/attempt"
	"github.com/qiao-tx/qiao/datasource/internal/exec/retry"
	"github.com/qiao-tx/qiao/datasource/internal/exec/strategy"
	"github.com/qiao-tx/qiao/datasource/internal/plan"
	"github.com/qiao-tx/qiao/datasource/internal/sidepool"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
	"github.com/qiao-tx/qiao/rm"
)

// A preset's queries lock their rows where they can. The others run as under LockWrites, with a warning.

// maxReadBranches leaves most of the branches that a coordinator allows to the transaction's writes.
const maxReadBranches = 1000

var (
	errSeveralQueries = errors.New("it is one of several queries in a text")
	errReadOnlyLocks  = errors.New("its local transaction is read-only, and reads from a snapshot or calls a function with side effects")
	errSkipsRows      = errors.New("a subquery has SKIP LOCKED, so other transactions are meant to take the rest of its rows")
	errManyQueries    = fmt.Errorf("%d queries of its global transaction have locked rows already", maxReadBranches)
)

// unrepeatable matches built-in functions with side effects, or with another result each time.
var unrepeatable = regexp.MustCompile(`(?i)lock|rand|sleep|notify|^(next|set)val$|^lo_`)

var skipLocked = regexp.MustCompile(`(?i)\bSKIP\s+LOCKED\b`)

// mayRunTwice reports whether the program could not tell that a statement's queries have run more than once.
func mayRunTwice(st *sqlparse.Statement) bool {
	return st.Reads.Lock == "" && !st.ChangesSession &&
		!slices.ContainsFunc(st.Calls, func(call sqlparse.Call) bool { return unrepeatable.MatchString(call.Name) })
}

// canLock follows mustLock, whose error is obstacle. It warns if the text or the arguments rule the locks out.
func (c *Conn) canLock(ctx context.Context, r Request, obstacle error) (bool, error) {
	if obstacle != nil && !plan.IsRefusal(obstacle) && !errors.Is(obstacle, sqlparse.ErrSyntax) && !errors.Is(obstacle, sidepool.ErrUnavailable) {
		return false, obstacle
	}
	if obstacle == nil && r.Parsed.Reads.Lock == "" && skipLocked.MatchString(r.SQL) {
		obstacle = errSkipsRows
	}
	if obstacle == nil {
		_, obstacle = c.positional(ctx, r)
	}
	if obstacle != nil {
		c.warnUnlocked(ctx, r, obstacle)
	}
	return obstacle == nil, nil
}

// tryPreset is try for a statement whose queries lock their rows only if they can.
func (s *statement) tryPreset(ctx context.Context, a *attempt.Attempt, call strategy.Call) error {
	t := s.tx
	obstacle, err := s.lockIfPossible(ctx, a)
	switch {
	case err != nil:
		return strategy.ExplainRead(t.conn.dialect, err)
	case obstacle == nil && plan.Writes(s.step.Statement):
		return s.planAndRun(ctx)
	case obstacle == nil:
		return nil
	}
	a.RefusedByCache = false
	call.LocksReads = false
	s.step = strategy.NewStep(t.strategyEnv(a), call)
	if err := s.planAndRun(ctx); err != nil || errors.Is(obstacle, rm.ErrNotActive) { // no write can follow such a read
		return err
	}
	first := t.conn.warnUnlocked(ctx, call.Request, obstacle)
	if first && a.Failure(retry.Statement, obstacle).StaleTables > 0 { // a migration may be the cause
		a.InvalidateTables()
	}
	return nil
}

// lockIfPossible runs LockReads. After an obstacle, the statement can run in the same transaction.
func (s *statement) lockIfPossible(ctx context.Context, a *attempt.Attempt) (obstacle, err error) {
	t := s.tx
	s.step.ReadMode = t.readMode(ctx, s.step.Statement)
	switch {
	case t.options.ReadOnly && s.step.ReadMode != strategy.Reread:
		return errReadOnlyLocks, nil
	case t.locks.Acquired() >= maxReadBranches:
		return errManyQueries, nil
	case t.state.Restartable() && t.conn.session.KnowsOfSnapshot(): // which the question for the level has taken before the wait for rows
		if err := t.restart(noWait); err != nil {
			return nil, err
		}
	}
	aborts := t.conn.caps.ErrorAborts && !t.state.Bare()
	var checkpoint *attempt.Checkpoint
	if aborts && !t.state.Restartable() {
		checkpoint, err = a.Mark(ctx, "qiao_read")
		if err != nil {
			return nil, err
		}
	}
	s.result, err = s.step.LockReads(ctx, t.answers.LookAhead)
	switch {
	case err == nil && checkpoint != nil:
		return nil, checkpoint.Release(ctx)
	case err == nil, ctx.Err() != nil, !strategy.CannotLock(t.conn.dialect, err):
		return nil, err
	case checkpoint != nil:
		return err, checkpoint.Discard(ctx)
	case aborts:
		return err, t.restart(noWait)
	}
	return err, nil
}

func (t *Tx) readMode(ctx context.Context, st *sqlparse.Statement) strategy.ReadMode {
	s := &t.conn.session
	switch {
	case !mayRunTwice(st):
		return strategy.LockRows
	case t.state.Bare(), s.Caps.RowLocks && !s.UsesSnapshot(ctx) && !s.LocksGaps(ctx):
		return strategy.Reread
	case s.Caps.ScanLocks && !plan.Writes(st):
		return strategy.LockIfFound
	}
	return strategy.LockRows
}
