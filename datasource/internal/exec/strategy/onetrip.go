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

// oneTrip is a statement that travels with both of its images and the deferred work. It is optimistic: if the answers
// show anything unusual, the statement is rolled back, and its strategy deals with that step by step.
type oneTrip struct {
	*Step
	plan    plan.OneTrip
	changer pipeline.Changer
	change  pipeline.Change
	// imageAt and probesAt are positions in change.Before.
	imageAt, probesAt int
	// start is where revert leads.
	start attempt.Checkpoint
	// confirmed means that the table is known to be as cached.
	confirmed bool
}

// errStepwise means that the statement has had no effect, and is left to its strategy.
var errStepwise = errors.New("the statement cannot travel with its images")

// newOneTrip reports whether the connection and the statement allow it.
func newOneTrip(s *Step) (t oneTrip, ok bool) {
	t = oneTrip{Step: s, start: s.Here(), confirmed: len(s.Session.Checks()) == 0}
	t.changer, ok = s.Session.Pipeline().(pipeline.Changer)
	if !ok || s.Request.Stepwise {
		return t, false
	}
	t.plan, ok = s.OneTrip()
	return t, ok
}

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
	if len(answers.Before) == len(t.change.Before) {
		s.Session.NoteWrite()
	}
	if err != nil {
		return session.Result{}, t.failed(ctx, answers, err)
	}
	s.Session.NoteSent(false)
	s.Changed = true
	if err := session.Confirm(ctx, s.Session.TakeChecks(), answers.Before[t.probesAt:]); err != nil {
		return session.Result{}, cmp.Or(t.revert(ctx, err), err)
	}
	t.confirmed = true
	old, now, err := t.images(ctx, answers)
	if err != nil {
		return session.Result{}, cmp.Or(t.revert(ctx, err), errStepwise)
	}
	summary := counts{answers.Affected, t.plan.ID}
	if t.plan.GeneratesID {
		summary.id = answers.GeneratedKey
	}
	return session.Result{Summary: summary}, s.recorder.Record(s.Targets[0].Table, old, now)
}

func (t *oneTrip) assemble() {
	literals := t.TakesLiterals(t.Request.SQL)
	t.change = pipeline.Change{
		Begin: t.Session.BeginDue(), Prepared: t.Request.Prepared, ZeroGenerates: t.plan.ZeroGenerates, Summarized: t.plan.Summarized,
		Statement: pipeline.Part{Statement: t.Request.Command(session.Discard).Statement, Literals: literals},
	}
	query := func(q dialect.Statement) pipeline.Part {
		q.SQL = t.Session.OwnText(q.SQL)
		integers := !slices.ContainsFunc(q.Args, func(arg any) bool { return !reflect.ValueOf(arg).CanInt() })
		return pipeline.Part{Statement: q, Literals: literals || integers && !strings.Contains(q.SQL, `\`)}
	}
	before := make([]pipeline.Part, 0, 4)
	addImage := func() {
		t.imageAt = len(before)
		before = append(before, query(t.Locking(t.Targets[0], image.SharedColumns(t.Targets[0].Table))))
	}
	hasImage := t.Statement.Kind != sqlparse.Insert
	// The rate of a hot counter depends on how long its row is locked, so a debit checks the schema before that.
	imageFirst := hasImage && t.recorder.Debit == journal.NoDebit
	for _, c := range t.Session.Checks() {
		if c.Probe.Lock != "" && !(imageFirst && c.Probe.ImageLocks) {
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
		t.change.After = append(before[len(before):], query(t.plan.After)) // in its spare capacity
	}
}

// failed deals with an error by how far the server has got.
func (t *oneTrip) failed(ctx context.Context, answers pipeline.Answers, err error) error {
	class := t.dialect.Classify(err)
	usable := class.Is(dialect.StatementOnly)
	reached := len(answers.Before) == len(t.change.Before)
	// A second BEGIN commits, so it stays due only if nothing has run, or the connection is gone.
	t.Session.NoteSent(t.change.Begin && len(answers.Before) == 0 &&
		(usable || sqlerr.IsAny(err, driver.ErrBadConn, context.Canceled, context.DeadlineExceeded)))
	switch {
	case !reached && usable && class.Is(dialect.NotCommitted): // refused rather than interrupted
		return errStepwise
	case !reached && t.Statement.Kind != sqlparse.Insert:
		return fmt.Errorf("before image of table %s: %w", t.Targets[0].Table.Name, wrap.Unanswered(err))
	case !reached, !usable, answers.Rejected: // it keeps its locks, as on the bare driver
		return err
	case answers.Unbound, (answers.Ran || t.plan.Summarized) && class.Is(dialect.NotCommitted): // it may be the after image's
		return cmp.Or(t.revert(ctx, err), errStepwise)
	}
	// The statement may have run, and the query for its count have failed. If it cannot be reverted, Changed says so.
	_ = t.revert(ctx, err)
	return err
}

// revert rolls the statement back because of cause. After an error the transaction cannot go on.
func (t *oneTrip) revert(ctx context.Context, cause error) error {
	t.Changed = true
	err := t.start.RewindBy(func() error {
		complete, err := t.changer.Revert(ctx, t.change)
		if err != nil {
			return cause
		}
		t.Session.NoteSent(t.change.Begin)
		if !complete && !t.confirmed { // cause is not wrapped, so that nothing runs the statement again
			return fmt.Errorf("the statement was rolled back (%v), but %w, because a migration has given table %s "+
				"an engine without transactions, or a trigger that writes to such a table: check the rows, and use InnoDB",
				cause, session.ErrMayRemain, t.Targets[0].Table.Name)
		}
		return nil
	})
	if err != nil {
		return err
	}
	t.Session.TakeChecks()
	t.verify(t.Targets[0])
	return nil
}

// images decodes the changed rows, and proves that they are all.
func (t *oneTrip) images(ctx context.Context, answers pipeline.Answers) (old, now image.Image, err error) {
	target := t.Targets[0]
	count := int(answers.Affected)
	table := target.Table
	columns := image.SharedColumns(target.Table)
	if len(answers.After) > 0 {
		now, err = t.Reader.Decode(table, columns, answers.After[0], 0)
		t.Met = now
	}
	if err == nil && t.Statement.Kind != sqlparse.Insert {
		old, err = t.Reader.Decode(table, columns, answers.Before[t.imageAt], 0)
		if err == nil {
			err = checkBefore(ctx, t.Step, target, old)
		}
	}
	switch kind := t.Statement.Kind; {
	case err != nil:
	case kind == sqlparse.Insert:
		now, err = distinct(table, now)
		if err == nil && (len(now.Rows) != len(t.Keys) || count != len(t.Keys)) {
			err = keyUnknown(table, "%d rows were inserted, %d are found by their keys", count, len(now.Rows))
		}
	case count < 0, count > len(old.Rows), kind == sqlparse.Delete && count < len(old.Rows):
		err = journal.RowsMoved(table, "%d rows changed, %d are in the images", count, len(old.Rows))
	case kind == sqlparse.Update:
		now, err = image.Matching(table, now, old)
		if err == nil {
			err = checkUpdateCount(ctx, t.Step, before{Target: target, rows: old}, now, count)
		}
	}
	return old, now, err
}

// counts is a Summary with the methods of the driver's own.
type counts struct{ rows, id int64 }

func (c counts) RowsAffected() (int64, error) { return c.rows, nil }
func (c counts) LastInsertId() (int64, error) { return c.id, nil }
func (c counts) AllRowsAffected() []int64     { return []int64{c.rows} }
func (c counts) AllLastInsertIds() []int64    { return []int64{c.id} }
