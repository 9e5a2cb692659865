package exec

import (
	"context"
	"slices"
	"strings"

	"github.com/qiao-tx/qiao/datasource/internal/exec/attempt"
	"github.com/qiao-tx/qiao/datasource/internal/exec/read"
	"github.com/qiao-tx/qiao/datasource/internal/exec/retry"
	"github.com/qiao-tx/qiao/datasource/internal/exec/strategy"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
)

// A batch is a list of statements that the application sends together. Run one by
// one, each would cost several round trips, because AT also reads the rows before
// and after it. A segment is a run of consecutive statements that are planned
// together and share these round trips.
//
// Before a segment runs, its rows are reserved in the coordinator's lock queue. A
// reservation that has been granted is a grant. t.locks keeps the transaction's
// grants in a list, so a count of earlier grants tells which ones belong to the
// segment.

// executeSegment runs as many statements from the start of batch as possible as one segment, which shares its round
// trips to the database. It returns their results, up to the first error.
//
// If no segment is possible, it runs nothing, and unbatchedCount says how many statements the caller must run
// individually. The same happens if one of AT's own queries fails, so that the error is reported for the statement that
// caused it.
func (t *Tx) executeSegment(ctx context.Context, batch []Request) (results []Result, unbatchedCount int, _ error) {
	batcher, ok := t.conn.session.Driver.(Batcher)
	if !ok || !t.conn.source.Pipelining || len(batch) == 1 || t.state.Failed() || t.state.Scope().Tolerant {
		return nil, 1, nil
	}
	t.locks.StartStatement(nil)
	t.answers.StartStatement(batch[0].SQL)
	earlierGrants := t.locks.Grants()

	var segment *strategy.Segment
	err := t.runWithRetries(ctx, func(a *attempt.Attempt, stepwise bool) (_ retry.Failure, err error) {
		results = nil
		// After a failed attempt, the retry policy may choose to run the statements
		// one by one (stepwise). The attempt then succeeds without results.
		if stepwise {
			t.locks.ReleaseSince(ctx, earlierGrants) // each statement will queue for its rows individually
			return retry.Failure{}, nil
		}
		segment = strategy.NewSegment(t.strategyEnv(a), batcher)
		err = t.planSegment(ctx, segment, batch)
		if err == nil && segment.Worthwhile() {
			results, err = t.trySegment(ctx, segment, earlierGrants)
		}
		t.conn.session.TakeChecks() // Drop any schema checks that were queued but not sent.
		if a.Changed {
			return a.Failure(retry.SentSegment, err), err
		}
		return a.Failure(retry.Segment, err), err
	})
	if err == nil && results == nil { // the segment has not run
		return nil, max(len(segment.Steps), 1), nil
	}
	t.state.Use() // The application gets results, so AT must not restart the transaction any more.
	return results, 0, err
}

// planSegment adds statements from batch to the segment. It stops at the first statement that needs its own round
// trips, or that is refused.
func (t *Tx) planSegment(ctx context.Context, segment *strategy.Segment, batch []Request) error {
	for _, r := range batch {
		added, err := t.addToSegment(ctx, segment, r)
		if err != nil && t.conn.dialect.Classify(err) != 0 { // the database has aborted the transaction
			return err
		}
		if !added { // any error recurs when the statement runs on its own
			break
		}
	}
	return nil
}

// addToSegment plans r and adds it to the segment. It returns false if r cannot be part of a segment.
func (t *Tx) addToSegment(ctx context.Context, segment *strategy.Segment, r Request) (bool, error) {
	c := t.conn
	// Later statements of the segment are planned before this one runs, so it must not change their meaning. Their rows
	// are also locked before it runs, so it must not take an advisory lock that the program wants to hold first.
	if !IsPlain(c.dialect.ID(), r.SQL) || r.Parsed.ChangesSession || slices.ContainsFunc(r.Parsed.Calls, isAdvisoryLock) {
		return false, nil
	}
	c.noteText(r.SQL)
	call, calls, err := c.prepareCall(ctx, t.state.Scope(), r)
	if err != nil {
		return false, err
	}
	// Exclude a statement with a query, or whose functions may write or change settings.
	call.Reading = read.Decide(call.Facts, read.History{})
	if call.Facts.Shape != read.NoQuery || calls.Unproven != nil || calls.Set {
		return false, nil
	}
	return segment.Add(ctx, call)
}

func isAdvisoryLock(call sqlparse.Call) bool { return strings.Contains(call.Name, "advisory") }

// trySegment reserves the rows of a planned segment and runs it. It then checks that
// no result, such as a duplicate key error, rests on another global transaction's
// uncommitted change; see package answer.
func (t *Tx) trySegment(ctx context.Context, segment *strategy.Segment, earlierGrants int) ([]Result, error) {
	segment.Prepare()
	if err := t.reserveSegment(ctx, segment); err != nil {
		return nil, err
	}
	results, err := segment.Run(ctx)
	if err != nil {
		if segment.Changed && len(results) < len(segment.Steps) {
			failedStep := segment.Steps[len(results):][:1] // the first statement without a result
			err = t.answers.CheckSegment(ctx, failedStep, err)
		}
		return results, err
	}
	if err := t.answers.CheckSegment(ctx, segment.Steps, nil); err != nil {
		return nil, err
	}
	if err := segment.Finish(ctx); err != nil {
		return nil, err
	}
	if err := t.settleGrants(ctx, segment, earlierGrants); err != nil {
		return nil, err
	}
	return results, nil
}

// reserveSegment reserves the rows of all the segment's statements in one request.
func (t *Tx) reserveSegment(ctx context.Context, segment *strategy.Segment) error {
	if !t.locks.Queues() || t.state.Implicit() {
		return nil
	}
	keys, err := segment.Foresee(ctx)
	switch {
	case err != nil:
		return err
	case keys.Empty():
		return nil
	case t.locks.TriesFirst(): // The transaction can restart, so it asks without waiting.
		return t.locks.TryReserve(ctx, keys)
	}
	return t.locks.Queue(ctx, keys)
}

// settleGrants adjusts the reservations after a segment has run. If the segment is the first work of its transaction,
// it reserves all rows that were changed. It then releases the reserved rows that no statement matched. earlierGrants
// is the number of grants before the segment.
func (t *Tx) settleGrants(ctx context.Context, segment *strategy.Segment, earlierGrants int) error {
	locker := &t.locks
	reservesAll := locker.TriesFirst() && slices.ContainsFunc(segment.Steps, (*strategy.Step).TouchesRows)
	if reservesAll {
		if err := locker.ReserveChanged(ctx); err != nil {
			return err
		}
	}
	if !locker.GrantedSince(earlierGrants) {
		return nil
	}
	matched := segment.Matched(ctx)
	if reservesAll {
		matched = t.journal.Keys()
	}
	if locker.GrantedBeyond(earlierGrants, matched) {
		locker.Narrow(ctx, earlierGrants, matched)
	}
	return nil
}
