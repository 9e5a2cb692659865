package strategy

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/qiao-tx/qiao/datasource/image"
	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/internal/exec/attempt"
	"github.com/qiao-tx/qiao/datasource/internal/exec/journal"
	"github.com/qiao-tx/qiao/datasource/internal/exec/session"
	"github.com/qiao-tx/qiao/datasource/internal/plan"
	"github.com/qiao-tx/qiao/datasource/internal/rowread"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
	"github.com/qiao-tx/qiao/datasource/wrap"
)

// For a rollback, AT saves a statement's rows as they were before it (the before
// image) and after it (the after image). PostgreSQL can return the changed rows, so
// AT adds hidden columns to the statement's RETURNING clause. The three strategies
// differ in where the before image comes from:
//
//   - Returning needs no separate query: the statement returns everything.
//   - ImageReturning reads the before image first, in a round trip of its own.
//   - PipelinedImage sends that query in the same round trip as the statement.
//
// A late row is one that appears, or begins to match, between the before image and
// the statement; see late_rows.go. A cascade
// holds the rows that foreign key actions may change.

// originColumns is the number of result columns that ImageReturner.RowOrigin adds. The first is the OID of the row's
// table, and the second shows whether the row existed before.
const originColumns = 2

// returning implements plan.Returning, plan.ImageReturning and plan.PipelinedImage. It adds the image columns to the
// RETURNING clause of an INSERT, UPDATE or DELETE. The server returns deleted rows with their old values, and other
// rows with their new values.
func returning(ctx context.Context, s *Step) (_ session.Result, err error) {
	t := s.Targets[0]
	b := beforeImage{Target: t, cascade: &cascade{step: s}}
	s.ExpectsLateRows = s.Strategy == plan.PipelinedImage
	if s.ExpectsLateRows && !s.State.Restartable() && s.isConditional() {
		// The WHERE clause has conditions besides the key, and this transaction
		// cannot simply restart. Read the image first, because it shows whether the
		// statement must be restricted.
		s.Strategy = plan.ImageReturning
	}
	if s.Strategy == plan.ImageReturning {
		b, err = readBefore(ctx, s, t)
		if err != nil {
			return session.Result{}, err
		}
	}
	out, returned, err := runReturningImages(ctx, s, &b)
	if err != nil {
		return session.Result{}, err
	}
	return out.Result, recordReturned(ctx, s, b, returned)
}

// recordReturned records the rows that a statement returned, and their cascade. It returns journal.ErrRowsMoved if a
// returned row needs a before image and b lacks it.
func recordReturned(ctx context.Context, s *Step, b beforeImage, returned image.Image) (err error) {
	t := b.Target
	if b.keyChange != nil {
		rows, err := pairReturned(b, returned)
		if err != nil {
			return err
		}
		return recordKeyChange(ctx, s, b, rows)
	}
	if s.Strategy == plan.PipelinedImage {
		if err := addLateRows(ctx, s, &b, returned); err != nil {
			return err
		}
	}
	var oldRows image.Image
	newRows := returned
	if s.Statement.Kind == sqlparse.Update || len(t.Cascades()) > 0 {
		oldRows, err = image.Matching(t.Table, b.rows, returned)
		if errors.Is(err, image.ErrNoRow) {
			return fmt.Errorf("%w: %w", journal.ErrRowsMoved, err)
		}
		if err != nil {
			return err
		}
	}
	if s.Statement.Kind == sqlparse.Delete {
		oldRows = returned
		newRows = image.Image{}
	}

	if err := b.cascade.record(ctx); err != nil {
		return err
	}
	return s.recorder.Record(t.Table, oldRows, newRows)
}

// returningImages builds the statement with AT's columns added to RETURNING: the image columns, their old values if
// returnsOld is true, and finally the RowOrigin columns.
func (s *Step) returningImages(table *schema.Table) session.Command {
	columns := image.SharedColumns(table)
	name := s.Statement.Qualifier()
	list := s.dialect.SelectList(name, columns)
	count := len(columns)
	if s.returnsOld() {
		list += ", " + s.dialect.SelectList("old", columns)
		count += len(columns)
	}
	return s.withExtraColumns(list+", "+s.imageReturner().RowOrigin(table, name), count+originColumns)
}

// returnsOld reports whether an UPDATE gets its before image from RETURNING old.column.
func (s *Step) returnsOld() bool {
	return s.Strategy == plan.Returning && s.Statement.Kind == sqlparse.Update
}

// decodeReturned decodes the columns that returningImages added. If they include the old values, it stores that before
// image in b.
func (s *Step) decodeReturned(b *beforeImage, rows [][]any) (_ image.Image, err error) {
	columns := image.SharedColumns(b.Table)
	if len(rows) > 0 {
		if err := checkOrigin(b.Table, rows, len(rows[0])-originColumns); err != nil {
			return image.Image{}, err
		}
	}
	if s.returnsOld() {
		b.rows, err = s.Reader.Decode(b.Table, columns, rows, len(columns) /* offset */)
		if err != nil {
			return image.Image{}, err
		}
	}
	return s.Reader.Decode(b.Table, columns, rows, 0 /* offset */)
}

// runReturningImages runs the statement that returningImages builds, and decodes the returned rows. If the before image
// arrives in the same round trip, it is stored in b.
func runReturningImages(ctx context.Context, s *Step, b *beforeImage) (out outcome, returned image.Image, err error) {
	cmd := s.returningImages(b.Table)
	if b.restricts {
		cmd, err = s.restricted(cmd, *b)
		if err != nil {
			return out, returned, err
		}
	}
	pipelinedStrategy := s.Strategy == plan.Returning || s.Strategy == plan.PipelinedImage
	if pipelinedStrategy && !s.Statement.Returns {
		out, err = runPipelined(ctx, s, b, cmd.Statement)
	} else {
		out, err = s.send(ctx, cmd)
	}
	if err != nil {
		return out, returned, err
	}

	returned, err = s.decodeReturned(b, out.Extra)
	if err != nil {
		return out, returned, err
	}
	if b.cascade.selfUpdates && s.Statement.Kind != sqlparse.Delete {
		// Foreign key actions run after RETURNING, and may have changed the returned rows again.
		returned, err = readAfter(ctx, s, b.Table, returned)
	}
	return out, returned, err
}

// runPipelined sends the statement in one round trip with the session's deferred BEGIN and schema checks, and with the
// before image query if it needs one. The statement must have no RETURNING columns of the application.
func runPipelined(ctx context.Context, s *Step, b *beforeImage, statement dialect.Statement) (out outcome, err error) {
	if !s.State.Restartable() { // Check the schema first, because this transaction could not undo the change by restarting.
		if err := s.Session.Flush(ctx); err != nil {
			return out, err
		}
	}
	columns := image.SharedColumns(b.Table)
	batch := []dialect.Statement{statement}
	if s.Strategy == plan.PipelinedImage {
		batch = []dialect.Statement{s.Locking(b.Target, columns), statement}
	}
	s.Changed = true
	answers, err := s.queryWithDeferred(ctx, true /* writes */, batch...)
	if err != nil {
		return out, wrap.Unanswered(err)
	}

	if len(answers) > 1 { // the first result is the before image
		b.rows, err = s.Reader.Decode(b.Table, columns, answers[0], 0)
	}
	rows := answers[len(answers)-1]
	result := session.Result{Summary: session.Affected(len(rows)), Extra: rows}
	return outcome{Result: result, count: len(rows)}, err
}

// checkOrigin verifies that the rows come from the cached table, by comparing the OID in the given column. The same
// table name can refer to a different table in each session.
func checkOrigin(table *schema.Table, rows [][]any, column int) error {
	for _, row := range rows {
		if oid, _ := dialect.Int(row[column]); oid != int64(table.OID) {
			return fmt.Errorf("%s %w (oid %d, then %d): the search_path differs, or the table was created again; try the transaction again",
				table.Name, attempt.ErrOtherTable, oid, table.OID)
		}
	}
	return nil
}

// runReturningKeys runs the statement with the primary key columns of each target added to its result. It returns one
// decoded image per target.
func runReturningKeys(ctx context.Context, s *Step) (out outcome, rows []image.Image, err error) {
	columns := make([][]schema.Column, 0, 1)
	for _, t := range s.Targets {
		columns = append(columns, rowread.KeyColumns(t.Named()))
	}
	out, err = runReturningColumns(ctx, s, columns)
	rows = make([]image.Image, len(s.Targets))
	if err != nil {
		return out, rows, err
	}

	offset := 0
	for i, t := range s.Targets {
		rows[i], err = decodeTarget(ctx, s, t, columns[i], out.Extra, offset)
		if err != nil {
			return out, rows, err
		}
		offset += len(columns[i])
	}
	return out, rows, nil
}

// runReturningColumns runs the statement with columns[i] of each target i added to its result. These columns are hidden
// from the application, and come first in the result's Extra.
func runReturningColumns(ctx context.Context, s *Step, columns [][]schema.Column) (outcome, error) {
	var lists []string
	extraColumns := 0
	for i, t := range s.Targets {
		name := t.Statement.Qualifier()
		if s.caps.BareReturning && plan.Writes(s.Statement) {
			name = ""
		}
		lists = append(lists, s.dialect.SelectList(name, columns[i]))
		extraColumns += len(columns[i])
	}
	first := s.Targets[0]
	// The origin of the rows is checked only on PostgreSQL, and only for a single
	// table that is not a view.
	if !s.caps.ReturnsImages || s.Statement.Joined != nil || first.View != nil || s.skipsOrigin {
		return s.send(ctx, s.withExtraColumns(strings.Join(lists, ", "), extraColumns))
	}

	lists = append(lists, s.imageReturner().RowOrigin(first.Table, s.Statement.Qualifier()))
	out, err := s.send(ctx, s.withExtraColumns(strings.Join(lists, ", "), extraColumns+originColumns))
	if err != nil {
		return out, err
	}
	return out, checkOrigin(first.Table, out.Extra, extraColumns)
}
