package strategy

import (
	"context"
	"slices"

	"github.com/qiao-tx/qiao/datasource/image"
	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/internal/exec/journal"
	"github.com/qiao-tx/qiao/datasource/internal/exec/session"
	"github.com/qiao-tx/qiao/datasource/internal/plan"
	"github.com/qiao-tx/qiao/datasource/internal/rowread"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
)

// betweenImages runs an UPDATE or DELETE of one table between two reads. The number of affected rows shows whether
// others began or ceased to match in between.
func betweenImages(ctx context.Context, s *Step) (session.Result, error) {
	b, err := readBefore(ctx, s, s.Targets[0])
	if err != nil {
		return session.Result{}, err
	}
	out, err := runImaged(ctx, s, b)
	switch {
	case err != nil:
	case s.Statement.Kind == sqlparse.Delete:
		err = recordDelete(ctx, s, b, out.count)
	default:
		err = recordUpdate(ctx, s, b, out.count)
	}
	return out.Result, err
}

func runImaged(ctx context.Context, s *Step, b before) (outcome, error) {
	st := s.Statement
	switch nested := b.cascade.nested && s.caps.RowLocks; { // the count leaves out rows that a cascade deleted first
	case b.cascade.nested && b.View != nil:
		return outcome{}, sqlparse.Refuse("a DELETE through the view "+st.Table+" of rows that refer to each other",
			"delete them from the table "+b.Table.Name)
	case s.Strategy == plan.ImagesByKeys:
		return runByKeys(ctx, s, b, st.Before, st.OrderBy)
	case nested && !st.Returns:
		return runByKeys(ctx, s, b, sqlparse.Expr{SQL: "DELETE FROM " + b.Table.Quoted(s.dialect.ID())}, sqlparse.Expr{})
	case nested:
		if err := s.refusePhantoms(ctx, "a DELETE … RETURNING of rows that refer to each other with ON DELETE CASCADE,",
			"leave RETURNING out, or use REPEATABLE READ"); err != nil {
			return outcome{}, err
		}
	case s.caps.ReturnsImages && st.Kind == sqlparse.Update && len(b.rows.Rows) > 0:
		return runVersioned(ctx, s, b)
	}
	return s.run(ctx)
}

// noRows is a condition with which the server still checks the rest of a statement.
const noRows = "1 = 0"

// runByKeys runs the statement for exactly the imaged rows, in parts if they are many.
func runByKeys(ctx context.Context, s *Step, b before, head, orderBy sqlparse.Expr) (total outcome, err error) {
	part := func(where string, args []any) (outcome, error) {
		return s.runRebuilt(ctx, s.Build().Clause("", head).Text(" WHERE "+where, args...).
			Clause(" ORDER BY ", orderBy).Clause(" ", s.Statement.After))
	}
	keys, err := rowread.Keys(b.Table, b.rows)
	if err != nil {
		return total, err
	}
	if len(keys) == 0 {
		return part(noRows, nil)
	}
	for chunk := range slices.Chunk(keys, s.caps.MaxKeys) {
		out, err := part(s.dialect.WhereKeys("", b.Named(), chunk))
		if err != nil || len(chunk) == len(keys) { // the driver's own summary may carry a LAST_INSERT_ID(…)
			return out, err
		}
		total.count += out.count
		if total.Rows == nil {
			total.Rows = out.Rows
		} else {
			total.Rows.Append(out.Rows)
		}
	}
	total.Summary = session.Affected(total.count)
	return total, nil
}

// runVersioned runs an UPDATE whose subqueries may match other rows by now, and counts the imaged rows that it wrote.
func runVersioned(ctx context.Context, s *Step, b before) (out outcome, err error) {
	keys, err := rowread.Keys(b.Table, b.rows)
	if err != nil {
		return out, err
	}
	versions := map[string]bool{}
	note := func() error {
		rows, err := s.returner().RowVersions(ctx, s.Session, b.Table, keys)
		for _, row := range rows {
			versions[dialect.Text(row[0])] = true
		}
		return err
	}
	if err := note(); err != nil {
		return out, err
	}
	out, err = s.run(ctx)
	if err == nil {
		err = note()
	}
	if written := len(versions) - len(keys); err == nil && out.count > written {
		err = journal.RowsMoved(b.Table, "%d rows changed, %d of the imaged ones did", out.count, written)
	}
	return out, err
}

func recordDelete(ctx context.Context, s *Step, b before, count int) error {
	gone := b.rows
	imaged := len(b.rows.Rows)
	if s.Statement.Ignores || b.View != nil {
		left, err := readAfter(ctx, s, b.Table, b.rows)
		if err == nil {
			gone, err = without(b.Table, b.rows, left)
		}
		if err != nil {
			return err
		}
	}
	if !s.Statement.Ignores && (len(gone.Rows) < imaged || count > imaged || count < imaged && !b.cascade.nested) {
		return journal.RowsMoved(b.Table, "%d rows changed, %d are in the images", count, len(gone.Rows))
	}
	if err := b.cascade.record(ctx); err != nil {
		return err
	}
	return s.recorder.Record(b.Table, gone, image.Image{})
}

func recordUpdate(ctx context.Context, s *Step, b before, count int) error {
	imaged := len(b.rows.Rows)
	if s.Statement.Ignores { // skipped rows count too, but it ran for the imaged ones only
		count = 0
	}
	if count > imaged {
		return journal.RowsMoved(b.Table, "%d rows changed, %d are in the images", count, imaged)
	}
	if err := b.cascade.record(ctx); err != nil {
		return err
	}
	after, err := readUpdated(ctx, s, b)
	if err != nil {
		return err
	}
	if len(after.Rows) != imaged {
		return journal.RowsMoved(b.Table, "%d rows before, %d after", imaged, len(after.Rows))
	}
	if err := checkUpdateCount(ctx, s, b, after, count); err != nil {
		return err
	}
	return s.recorder.Record(b.Table, b.rows, after)
}

// readUpdated reads the after image. An autocommit UPDATE registers its branch meanwhile, if its locks are known.
func readUpdated(ctx context.Context, s *Step, b before) (after image.Image, err error) {
	read := func() { after, err = readAfter(ctx, s, b.Table, b.rows) }
	// Only the after image shows which unique values need locks, and whether triggers allow the change.
	predictable := len(s.Journal.Changes()) == 0 && !s.FiresTriggers() && !slices.ContainsFunc(b.Updated(), b.Table.IsUnique)
	locks := s.Session.Source.EmptyLocks
	if s.Locks.MayRegisterEarly() && s.caps.RowLocks && predictable && len(b.rows.Rows) == 1 && locks.Add(b.Table, b.rows) == nil {
		s.Locks.RegisterDuring(ctx, s.KeysOf(&locks), read)
	} else {
		read()
	}
	return after, err
}
