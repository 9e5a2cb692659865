package strategy

import (
	"context"
	"slices"

	"github.com/qiao-tx/qiao/datasource/image"
	"github.com/qiao-tx/qiao/datasource/internal/exec/journal"
	"github.com/qiao-tx/qiao/datasource/internal/exec/session"
	"github.com/qiao-tx/qiao/datasource/internal/plan"
	"github.com/qiao-tx/qiao/datasource/internal/rowread"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
)

// runWithImages implements plan.Images and plan.ImagesByKeys. It reads the before
// image, runs an UPDATE or DELETE of one table, and then reads the after image. The
// images are the statement's rows as they were before and after it, from which a
// rollback restores them. The Step s holds the statement and its plan.
//
// Concurrent transactions can make rows start or stop matching between the before image and the statement. The count of
// affected rows reveals this, and runWithImages then returns journal.ErrRowsMoved.
func runWithImages(ctx context.Context, s *Step) (session.Result, error) {
	b, err := readBefore(ctx, s, s.Targets[0])
	if err != nil {
		return session.Result{}, err
	}
	out, err := runImaged(ctx, s, b)
	if err != nil {
		return out.Result, err
	}
	if s.Statement.Kind == sqlparse.Delete {
		return out.Result, recordDelete(ctx, s, b, out.count)
	}
	return out.Result, recordUpdate(ctx, s, b, out.count)
}

// runImaged runs the statement after its before image b has been read.
//
// Normally the count of affected rows proves that only rows of b changed. If it cannot, runImaged restricts the
// statement to the keys of b. For example, the count of a
// DELETE omits any of its rows that a foreign key has deleted first
// (cascade.deletesOwnRows).
func runImaged(ctx context.Context, s *Step, b beforeImage) (outcome, error) {
	st := s.Statement
	switch {
	case b.cascade.deletesOwnRows && b.View != nil:
		return outcome{}, sqlparse.Refuse("a DELETE through the view "+st.Table+" of rows that refer to each other",
			"delete them from the table "+b.Table.Name)
	case b.restricts && s.caps.ReturnsImages:
		cmd, err := s.restricted(s.Request.Command(session.Buffer), b)
		if err != nil {
			return outcome{}, err
		}
		return s.send(ctx, cmd)
	case b.restricts, s.Strategy == plan.ImagesByKeys, b.cascade.deletesOwnRows && s.caps.RowLocks:
		return runByKeys(ctx, s, b)
	}
	return s.run(ctx)
}

// noRows is a WHERE condition that matches nothing. The statement is still sent, so that the server reports any errors
// in the rest of it.
const noRows = "1 = 0"

// runByKeys runs the statement with the primary keys of the before image in place of its WHERE clause. If there are too many
// keys for one condition, it runs several statements and combines their results.
func runByKeys(ctx context.Context, s *Step, b beforeImage) (total outcome, err error) {
	st := s.Statement
	runWhere := func(where string, args []any) (outcome, error) {
		return s.runRebuilt(ctx, s.Build().Clause("", st.Before).Text(" WHERE "+where, args...).Clause(" ORDER BY ", st.OrderBy).Clause(" ", st.After))
	}
	keys, err := rowread.Keys(b.Table, b.rows)
	if err != nil {
		return total, err
	}
	if len(keys) == 0 {
		return runWhere(noRows, nil)
	}
	for chunk := range slices.Chunk(keys, s.caps.MaxKeys) {
		out, err := runWhere(s.dialect.WhereKeys("", b.Named(), chunk))
		if err != nil {
			return out, err
		}
		if len(chunk) == len(keys) {
			// After a single statement, keep the driver's own result, which may carry a value set by
			// LAST_INSERT_ID(expr).
			return out, nil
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

// recordDelete verifies that a DELETE with count affected rows agrees with its before image, and records the deleted
// rows and their cascade.
func recordDelete(ctx context.Context, s *Step, b beforeImage, count int) error {
	deleted := b.rows
	imaged := len(b.rows.Rows)
	// DELETE IGNORE may skip rows, and so may a DELETE through a view. Read which
	// rows remain.
	if s.Statement.Ignores || b.View != nil {
		remaining, err := readAfter(ctx, s, b.Table, b.rows)
		if err != nil {
			return err
		}
		deleted, err = withoutRows(b.Table, b.rows, remaining)
		if err != nil {
			return err
		}
	}

	if !s.Statement.Ignores {
		// The count may omit rows that a cascade has deleted first.
		countAgrees := count == imaged || (count < imaged && b.cascade.deletesOwnRows)
		if len(deleted.Rows) < imaged || !countAgrees {
			return journal.RowsMoved(b.Table, "%d rows changed, %d are in the images", count, len(deleted.Rows))
		}
	}

	if err := b.cascade.record(ctx); err != nil {
		return err
	}
	return s.recorder.Record(b.Table, deleted, image.Image{})
}

// recordUpdate reads the after image of an UPDATE with count affected rows, verifies that the images cover all changes,
// and records them.
func recordUpdate(ctx context.Context, s *Step, b beforeImage, count int) error {
	imaged := len(b.rows.Rows)
	if s.Statement.Ignores {
		// The count of UPDATE IGNORE includes skipped rows. It need not be checked, because the statement ran only for
		// the imaged keys.
		count = 0
	}
	if count > imaged {
		return journal.RowsMoved(b.Table, "%d rows changed, %d are in the images", count, imaged)
	}
	if b.keyChange != nil {
		rows, err := readMoved(ctx, s, b)
		if err != nil {
			return err
		}
		kept := beforeImage{Target: b.Target, rows: rows.kept.before}
		if err := checkUpdateCount(ctx, s, kept, rows.kept.after, count-len(rows.moved.after.Rows)); err != nil {
			return err
		}
		return recordKeyChange(ctx, s, b, rows)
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

// readUpdated reads the after image of an UPDATE. To save time, an autocommit UPDATE registers its branch concurrently
// with that read, provided that all its lock keys are already known.
func readUpdated(ctx context.Context, s *Step, b beforeImage) (after image.Image, err error) {
	read := func() { after, err = readAfter(ctx, s, b.Table, b.rows) }
	// If the statement assigns a unique column or fires triggers, the registration must wait. Only the after image
	// shows which unique values need locks, and whether the triggers allow the change.
	predictable := len(s.Journal.Changes()) == 0 && !s.FiresTriggers() && !slices.ContainsFunc(b.Updated(), b.Table.IsUnique)
	locks := s.Session.Source.EmptyLocks
	registerEarly := s.Locks.MayRegisterEarly() && s.caps.RowLocks && predictable && len(b.rows.Rows) == 1
	if registerEarly && locks.Add(b.Table, b.rows) == nil {
		s.Locks.RegisterDuring(ctx, s.KeysOf(&locks), journal.ColumnsAssigned(b.Table, b.Updated()), read)
	} else {
		read()
	}
	return after, err
}
