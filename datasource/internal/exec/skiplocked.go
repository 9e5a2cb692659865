package exec

import (
	"context"

	"github.com/qiao-tx/qiao/datasource/internal/exec/attempt"
	"github.com/qiao-tx/qiao/datasource/internal/exec/read"
	"github.com/qiao-tx/qiao/datasource/internal/exec/retry"
	"github.com/qiao-tx/qiao/datasource/internal/exec/rowlock"
	"github.com/qiao-tx/qiao/datasource/internal/exec/strategy"
	"github.com/qiao-tx/qiao/datasource/internal/plan"
	"github.com/qiao-tx/qiao/internal/sqlerr"
)

// SKIP LOCKED skips the rows that the database has locked. But a row with an undecided change has only a global lock, as has a
// job whose producer has not committed. A statement that finds such a row runs again, with a condition that excludes it.

// maxSkips is the number of such attempts after which the statement waits for its rows, like any other.
const maxSkips = 8

func (r *reading) skipsHeldRows(call strategy.Call) bool {
	return call.Reading.Method == read.Guard && call.Request.Parsed.Reads.SkipsLocked && r.skips < maxSkips
}

// skipHeldRows follows an attempt that has ended with err. If that has met a held row, it replaces the statement in call, and
// returns the error that starts the next attempt.
func (s *statement) skipHeldRows(ctx context.Context, a *attempt.Attempt, r *reading, call *strategy.Call, err error) error {
	t := s.tx
	canUndo := !plan.Writes(call.Request.Parsed) || t.state.Restartable() || a.Savepoint != nil
	if err == nil && canUndo && len(s.step.Changes()) > 0 { // A write would notice the conflict only at COMMIT.
		err = t.locks.CheckDecided(ctx, s.step.Matched())
	}
	isSerializationFailure := sqlerr.SQLState(err) != ""
	if !rowlock.IsHolder(err) || isSerializationFailure || !canUndo || t.state.Failed() {
		return err
	}

	// Undo the attempt first, so that the row's holder can go on.
	switch {
	case t.state.Restartable():
		t.locks.Release()
		err = t.restart(noWait)
	case a.Savepoint != nil:
		err, a.Savepoint = a.Savepoint.Discard(ctx), nil
	default:
		err = nil
	}
	if err != nil {
		return err
	}
	a.Changed = false

	r.skips++
	query, found, err := t.answers.WithoutHeldRows(ctx, s.step)
	if err != nil {
		return err
	}
	if !found { // The holder has just ended, or has only locked the row.
		r.skips += maxSkips / 2
		return retry.ReadAgain
	}
	parsed, err := t.conn.parseUncached(query.SQL)
	if err != nil {
		return err
	}
	parsed.Reads.Summary = call.Request.Parsed.Reads.Summary
	call.Request = Request{SQL: query.SQL, Args: query.Args, Query: call.Request.Query, Parsed: parsed}
	call.Args = query.Args
	return retry.ReadAgain
}
