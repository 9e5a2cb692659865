package exec

import (
	"context"
	"slices"

	"github.com/qiao-tx/qiao/datasource/image"
	"github.com/qiao-tx/qiao/datasource/internal/exec/attempt"
	"github.com/qiao-tx/qiao/datasource/internal/exec/read"
	"github.com/qiao-tx/qiao/datasource/internal/exec/retry"
	"github.com/qiao-tx/qiao/datasource/internal/exec/rowlock"
	"github.com/qiao-tx/qiao/datasource/internal/exec/strategy"
	"github.com/qiao-tx/qiao/datasource/internal/lockkey"
	"github.com/qiao-tx/qiao/datasource/internal/plan"
	"github.com/qiao-tx/qiao/internal/committed"
	"github.com/qiao-tx/qiao/internal/sqlerr"
	"github.com/qiao-tx/qiao/rm"
)

// SKIP LOCKED skips the rows that the database has locked. But after a local commit, a row has only a global lock, as has a job
// whose producer is undecided. A statement that finds such a row runs again, with a condition that excludes it.
//
// The undo records show all changed rows at once. A row that was only read with FOR UPDATE has no record, so each attempt
// adds the held rows that it has found.

const (
	// maxFutileSkips is the number of attempts without a new held row after which the statement waits, like any other.
	maxFutileSkips = 8
	// maxSkippedRows limits the rows that attempts add.
	maxSkippedRows = 1000
)

// skipping holds the state of a statement with SKIP LOCKED across its attempts.
type skipping struct {
	// first is the first attempt that has met a held row. It has the application's own text.
	first *strategy.Step
	// held lists the rows that the attempts have found held, and isHeld has their fingerprints.
	held   []committed.TableRow
	isHeld map[uint64]bool
	futile int
}

func (k *skipping) appliesTo(call strategy.Call) bool {
	return call.Reading.Method == read.Guard && call.Request.Parsed.Reads.SkipsLocked && k.futile < maxFutileSkips
}

// skipHeldRows follows an attempt that has ended with err. If that has met a held row, it replaces the statement in call, and
// returns the error that starts the next attempt.
func (s *statement) skipHeldRows(ctx context.Context, a *attempt.Attempt, k *skipping, call *strategy.Call, err error) error {
	t := s.tx
	canUndo := !plan.Writes(call.Request.Parsed) || t.state.Restartable() || a.Savepoint != nil
	if err == nil && canUndo && len(s.step.Changes()) > 0 { // A write would notice the conflict only at COMMIT.
		err = t.locks.CheckFree(ctx, s.step.Matched())
	}
	if err == nil && canUndo && k.first == nil {
		var met bool
		met, err = t.answers.MayHaveMetHeldRows(ctx, s.step)
		if met {
			err = rm.ErrLockConflict
		}
	}
	isSerializationFailure := sqlerr.SQLState(err) != ""
	if !rowlock.IsHolder(err) || isSerializationFailure || !canUndo || t.state.Failed() {
		return err
	}
	found := foundRows(s.step)
	if err := s.discard(ctx, a); err != nil { // The row's holder may be waiting for its database locks.
		return err
	}

	if k.first == nil {
		k.first, k.isHeld = s.step, map[uint64]bool{}
	}
	found = slices.DeleteFunc(found, func(r committed.TableRow) bool { return k.isHeld[image.RowFingerprint(r.Table, r.Row)] })
	held, err := s.heldAmong(ctx, found[:min(len(found), maxSkippedRows-len(k.held))])
	if err != nil {
		return err
	}
	for _, r := range held {
		k.held = append(k.held, r)
		k.isHeld[image.RowFingerprint(r.Table, r.Row)] = true
	}
	query, skipped, err := t.answers.WithoutHeldRows(ctx, k.first, k.held)
	switch {
	case err != nil:
		return err
	case len(skipped) == 0: // The holder has just ended, or no condition can exclude its row.
		k.futile += maxFutileSkips / 2
		return retry.ReadAgain
	case len(held) == 0:
		k.futile++
	}
	parsed, err := t.conn.parseUncached(query.SQL)
	if err != nil {
		return err
	}
	parsed.Reads.Summary = call.Request.Parsed.Reads.Summary
	call.Request = Request{SQL: query.SQL, Args: query.Args, Query: call.Request.Query, Parsed: parsed}
	call.Args, call.Skipped = query.Args, skipped
	return retry.ReadAgain
}

// discard undoes an attempt, as far as the transaction allows.
func (s *statement) discard(ctx context.Context, a *attempt.Attempt) (err error) {
	switch t := s.tx; {
	case t.state.Restartable():
		t.locks.Release()
		err = t.restart(noWait)
	case a.Savepoint != nil:
		err, a.Savepoint = a.Savepoint.Discard(ctx), nil
	}
	a.Changed = a.Changed && err != nil
	return err
}

// foundRows returns the rows that an attempt has read with locks, or has updated or deleted.
func foundRows(step *strategy.Step) (all []committed.TableRow) {
	selections := step.Selections
	if step.OwnRows != nil {
		selections = []*strategy.Selection{step.OwnRows}
	}
	for _, sel := range selections {
		for i, rows := range sel.Rows {
			all = append(all, committed.RowsOf(sel.Targets[i].Table, rows)...)
		}
	}
	for _, c := range step.Changes() {
		all = append(all, committed.RowsOf(c.Table, c.Before)...)
	}
	return all
}

// heldAmong returns the rows that other global transactions hold. It bisects them, because a lock query names only one.
func (s *statement) heldAmong(ctx context.Context, rows []committed.TableRow) ([]committed.TableRow, error) {
	locks := s.tx.conn.source.EmptyLocks
	for _, r := range rows {
		if err := locks.Add(r.Table, image.Image{Rows: []image.Row{r.Row}}); err != nil {
			return nil, err
		}
	}
	if err := s.tx.locks.CheckFree(ctx, lockkey.Exclusive(locks.String())); !rowlock.IsHolder(err) {
		return nil, err
	}
	if len(rows) == 1 {
		return rows, nil
	}
	first, err := s.heldAmong(ctx, rows[:len(rows)/2])
	if err != nil {
		return nil, err
	}
	second, err := s.heldAmong(ctx, rows[len(rows)/2:])
	return slices.Concat(first, second), err
}
