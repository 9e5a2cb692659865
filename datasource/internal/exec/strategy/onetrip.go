package strategy

import (
	"cmp"
	"context"
	"database/sql/driver"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"

	"github.com/qiao-tx/qiao/datasource/image"
	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/internal/exec/attempt"
	"github.com/qiao-tx/qiao/datasource/internal/exec/journal"
	"github.com/qiao-tx/qiao/datasource/internal/exec/session"
	"github.com/qiao-tx/qiao/datasource/internal/pipeline"
	"github.com/qiao-tx/qiao/datasource/internal/plan"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
	"github.com/qiao-tx/qiao/datasource/wrap"
	"github.com/qiao-tx/qiao/internal/sqlerr"
)

// oneTrip runs a simple MySQL statement in a single round trip, together with the
// queries for both images: its rows before and after it. The same text also carries
// the BEGIN and the schema checks that the session has deferred. A schema check
// sends probes, cheap queries that show whether a table's cached definition is
// current. For example:
//
//	BEGIN; SELECT … FOR UPDATE; <probes>; UPDATE stock SET … WHERE id = 5; SELECT …, ROW_COUNT()
//
// This is optimistic, because the statement runs before AT has seen the before image or the schema checks. If the
// results show anything unusual, the statement is rolled back, and its regular strategy runs it again step by step.
type oneTrip struct {
	*Step
	plan    plan.OneTrip
	changer pipeline.Changer
	change  pipeline.Change
	// imageAt and probesAt are the indexes in change.Before of the before image query and of the first schema probe.
	imageAt, probesAt int
	// start is the state before the statement, which revert restores.
	start attempt.Checkpoint
	// schemaConfirmed is true once the cached schema of the table is known to be current.
	schemaConfirmed bool
}

// errStepwise means that the statement has had no effect, and must be run step by step by its regular strategy.
var errStepwise = errors.New("the statement cannot travel with its images")

// newOneTrip returns a oneTrip for s. ok is false if the connection or the statement does not allow a single round
// trip.
func newOneTrip(s *Step) (t oneTrip, ok bool) {
	t = oneTrip{Step: s, start: s.Here(), schemaConfirmed: len(s.Session.Checks()) == 0}
	t.changer, ok = s.Session.Pipeline().(pipeline.Changer)
	if !ok || s.Request.Stepwise {
		return t, false
	}
	t.plan, ok = s.OneTrip()
	return t, ok
}

// inOneTrip tries to run and record the statement in a single round trip. It returns errStepwise if the caller must run
// the regular strategy instead.
func inOneTrip(ctx context.Context, s *Step) (session.Result, error) {
	t, ok := newOneTrip(s)
	if !ok {
		return session.Result{}, errStepwise
	}
	t.assemble()
	answers, err := t.changer.Change(ctx, t.change)
	if errors.Is(err, errors.ErrUnsupported) {
		return session.Result{}, errStepwise
	}
	if len(answers.Before) == len(t.change.Before) { // the server has reached the statement
		s.Session.NoteWrite() // Count it, so that it is not mistaken for a trigger's write.
	}
	if err != nil {
		return session.Result{}, t.handleError(ctx, answers, err)
	}

	s.Session.NoteSent(false /* stillDue */)
	s.Changed = true
	if err := session.Confirm(ctx, s.Session.TakeChecks(), answers.Before[t.probesAt:]); err != nil {
		if revertErr := t.revert(ctx, err); revertErr != nil {
			return session.Result{}, revertErr
		}
		return session.Result{}, err
	}
	t.schemaConfirmed = true

	oldRows, newRows, err := t.decodeImages(ctx, answers)
	if err != nil {
		return session.Result{}, t.revertForStepwise(ctx, err)
	}
	summary := oneTripSummary{rows: answers.Affected, id: t.plan.ID}
	if t.plan.GeneratesID {
		summary.id = answers.GeneratedKey
	}
	return session.Result{Summary: summary}, s.recorder.Record(s.Targets[0].Table, oldRows, newRows)
}

// assemble builds t.change from the statement, its image queries and the pending schema checks.
func (t *oneTrip) assemble() {
	literals := t.TakesLiterals(t.Request.SQL)
	t.change = pipeline.Change{
		Begin:         t.Session.BeginDue(),
		Prepared:      t.Request.Prepared,
		ZeroGenerates: t.plan.ZeroGenerates,
		Summarized:    t.plan.Summarized,
		Statement:     pipeline.Part{Statement: t.Request.Command(session.Discard).Statement, Literals: literals},
	}

	// query turns one of AT's own queries into a part of the round trip.
	query := func(q dialect.Statement) pipeline.Part {
		q.SQL = t.Session.OwnText(q.SQL)
		onlyIntegers := !slices.ContainsFunc(q.Args, func(arg any) bool { return !reflect.ValueOf(arg).CanInt() })
		useLiterals := literals || (onlyIntegers && !strings.Contains(q.SQL, `\`))
		return pipeline.Part{Statement: q, Literals: useLiterals}
	}
	before := make([]pipeline.Part, 0, 4) // the queries that precede the statement
	addImage := func() {
		t.imageAt = len(before)
		before = append(before, query(t.Locking(t.Targets[0], image.SharedColumns(t.Targets[0].Table))))
	}

	hasImage := t.Statement.Kind != sqlparse.Insert
	// A debit of a counter (SET n = n - 1) checks the schema before it reads its
	// image. The throughput of a hot counter depends on how long its row stays
	// locked.
	imageFirst := hasImage && t.recorder.Debit == journal.NoDebit
	for _, c := range t.Session.Checks() {
		lockedByImage := imageFirst && c.Probe.ImageLocks
		if c.Probe.Lock != "" && !lockedByImage {
			before = append(before, query(dialect.Statement{SQL: c.Probe.Lock}))
		}
	}
	if imageFirst {
		addImage()
	}
	t.probesAt = len(before)
	for _, c := range t.Session.Checks() {
		for _, text := range c.Probe.Queries {
			before = append(before, query(dialect.Statement{SQL: text}))
		}
	}
	if hasImage && !imageFirst {
		addImage()
	}
	if len(before) == 0 {
		before = append(before, query(dialect.Statement{SQL: "SELECT 1"}))
	}

	t.change.Before = before
	if t.plan.After.SQL != "" {
		t.change.After = append(before[len(before):], query(t.plan.After)) // reuses the spare capacity of before
	}
}

// handleError handles an error of the round trip, depending on how far the server got through the text. It reverts the
// statement if necessary, and returns either errStepwise or the error for the caller.
func (t *oneTrip) handleError(ctx context.Context, answers pipeline.Answers, err error) error {
	class := t.dialect.Classify(err)
	txUsable := class.Is(dialect.StatementOnly)
	reachedStatement := len(answers.Before) == len(t.change.Before)

	// In MySQL a second BEGIN commits the open transaction. So BEGIN stays pending only if nothing has run, or if the
	// connection is gone.
	noReplyAfterBegin := t.change.Begin && len(answers.Before) == 0
	beginStillDue := noReplyAfterBegin && (txUsable || sqlerr.IsAny(err, driver.ErrBadConn, context.Canceled, context.DeadlineExceeded))
	t.Session.NoteSent(beginStillDue)

	// Here NotCommitted means that the server has refused a statement, as opposed to
	// an interruption. Rejected means that it has refused the application's
	// statement, and Unbound that binding the arguments has failed.
	switch {
	case !reachedStatement && txUsable && class.Is(dialect.NotCommitted):
		// The server refused a query before the statement. It was not merely interrupted.
		return errStepwise
	case !reachedStatement && t.Statement.Kind != sqlparse.Insert:
		return fmt.Errorf("before image of table %s: %w", t.Targets[0].Table.Name, wrap.Unanswered(err))
	case !reachedStatement, !txUsable, answers.Rejected:
		// Do not roll back. A rejected statement keeps its locks, as it would without AT.
		return err
	case answers.Unbound, (answers.Ran || t.plan.Summarized) && class.Is(dialect.NotCommitted):
		// The error may come from AT's argument binding or after image query, rather than from the statement.
		return t.revertForStepwise(ctx, err)
	}
	// The statement may have succeeded, and only the query for its count may have failed. If revert fails too, Changed
	// stays true, so the error can be ignored.
	_ = t.revert(ctx, err)
	return err
}

// revertForStepwise calls revert, and returns errStepwise if that succeeds.
func (t *oneTrip) revertForStepwise(ctx context.Context, cause error) error {
	if err := t.revert(ctx, cause); err != nil {
		return err
	}
	return errStepwise
}

// revert rolls the statement back, and schedules a new schema check. cause is the error that made this necessary. If
// revert returns an error, the transaction cannot continue.
func (t *oneTrip) revert(ctx context.Context, cause error) error {
	t.Changed = true
	err := t.start.RewindBy(func() error {
		complete, err := t.changer.Revert(ctx, t.change)
		if err != nil {
			return cause
		}
		t.Session.NoteSent(t.change.Begin /* stillDue */) // If the text began the transaction, the rollback has ended it.
		if !complete && !t.schemaConfirmed {
			// Do not wrap cause, because a caller that recognized it might run the statement again.
			return fmt.Errorf("the statement was rolled back (%v), but %w, because a migration has given table %s "+
				"an engine without transactions, or a trigger that writes to such a table: check the rows, and use InnoDB",
				cause, session.ErrMayRemain, t.Targets[0].Table.Name)
		}
		return nil
	})
	if err != nil {
		return err
	}
	t.Session.TakeChecks() // discard any checks that are still deferred
	t.scheduleSchemaCheck(t.Targets[0])
	return nil
}

// decodeImages decodes the before image (oldRows) and the after image (newRows). It uses the count of affected rows to
// verify that they cover all changed rows.
func (t *oneTrip) decodeImages(ctx context.Context, answers pipeline.Answers) (oldRows, newRows image.Image, err error) {
	target := t.Targets[0]
	table := target.Table
	columns := image.SharedColumns(table)
	kind := t.Statement.Kind
	count := int(answers.Affected)
	if len(answers.After) > 0 {
		newRows, err = t.Reader.Decode(table, columns, answers.After[0], 0 /* offset */)
		t.Met = newRows
		if err != nil {
			return oldRows, newRows, err
		}
	}

	if kind == sqlparse.Insert {
		newRows, err = distinct(table, newRows)
		if err != nil {
			return oldRows, newRows, err
		}
		if len(newRows.Rows) != len(t.Keys) || count != len(t.Keys) {
			return oldRows, newRows, keyUnknown(table, "%d rows were inserted, %d are found by their keys", count, len(newRows.Rows))
		}
		return oldRows, newRows, nil
	}

	oldRows, err = t.Reader.Decode(table, columns, answers.Before[t.imageAt], 0 /* offset */)
	if err != nil {
		return oldRows, newRows, err
	}
	if err := checkBefore(t.Step, target, oldRows); err != nil {
		return oldRows, newRows, err
	}
	// The statement assigns only the key that it names, but that may change the key's spelling.
	if change, err := predictKeyChange(ctx, t.Step, target, oldRows); err != nil || change != nil {
		return oldRows, newRows, cmp.Or(err, errStepwise)
	}
	imaged := len(oldRows.Rows)
	deletedTooFew := kind == sqlparse.Delete && count < imaged
	if count < 0 || count > imaged || deletedTooFew {
		return oldRows, newRows, journal.RowsMoved(table, "%d rows changed, %d are in the images", count, imaged)
	}
	if kind != sqlparse.Update {
		return oldRows, newRows, nil
	}

	newRows, err = image.Matching(table, newRows, oldRows)
	if err != nil {
		return oldRows, newRows, err
	}
	return oldRows, newRows, checkUpdateCount(ctx, t.Step, beforeImage{Target: target, rows: oldRows}, newRows, count)
}

// oneTripSummary is a statement summary that has the same methods as the MySQL driver's own result.
type oneTripSummary struct{ rows, id int64 }

func (c oneTripSummary) RowsAffected() (int64, error) { return c.rows, nil }
func (c oneTripSummary) LastInsertId() (int64, error) { return c.id, nil }
func (c oneTripSummary) AllRowsAffected() []int64     { return []int64{c.rows} }
func (c oneTripSummary) AllLastInsertIds() []int64    { return []int64{c.id} }
