package rollback

import (
	"cmp"
	"context"
	"fmt"

	"github.com/qiao-tx/qiao/datasource/image"
	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
	"github.com/qiao-tx/qiao/datasource/undo"
)

// checkCount verifies that the inverse statements, which undo one step of a
// rollback, have affected all the given rows. A step is one statement's change to
// one table. blocked lists the rows that could not be written yet because of a
// constraint, and these are not expected. count is the number of affected rows that
// the database reported. The check is needed because policies, rules and triggers
// can skip rows without an error.
//
// A low count is not always a failure. It omits rows that a cascade removed first, and may omit rows whose values did
// not change. So if the count is too low, checkCount reads the rows and compares them.
func (tx *transaction) checkCount(ctx context.Context, s *step, rows, blocked []image.Row, count int) error {
	expectedCount := len(rows) - len(blocked)
	if count == expectedCount {
		return nil
	}
	failure := schemaMismatchError(s, fmt.Sprintf("let the undo of %d rows change %d", expectedCount, count), "disable its rules and triggers for the time being")
	if count > expectedCount {
		return failure
	}
	if s.table.Policies {
		failure = hiddenRowsError(s.table)
		if s.Kind == sqlparse.Insert {
			// Undeleted rows may have become invisible, so reading them would prove nothing.
			return failure
		}
	}
	_, written, err := image.Split(s.table, image.Image{Rows: rows}, image.Image{Rows: blocked})
	if err != nil {
		return err
	}
	if s.Kind == sqlparse.Update && tx.Dialect.Capabilities().CountsChanged {
		// The database may count only rows whose values have changed, so the count need only cover these rows.
		altered, _, err := image.Altered(s.table, written, *s.current)
		if err == nil && len(altered.Rows) > 0 && count >= len(altered.Rows) {
			return nil
		}
	}

	// The count proves nothing, so read the rows back.
	expected := written
	if s.Kind == sqlparse.Insert {
		expected = image.Image{}
	}
	found, err := tx.Current(ctx, s.table, written)
	if err != nil {
		return err
	}
	difference, err := tx.compareUnstamped(ctx, s, expected, found)
	if err != nil {
		return err
	}
	if difference == nil {
		return nil
	}
	return failure
}

// checkMissing verifies that rows which the statement left behind (its after image),
// and that are missing from current, have really been deleted. It returns ErrHidden
// if row-level security may merely be hiding them.
func (tx *transaction) checkMissing(ctx context.Context, s *step, current image.Image) error {
	if tx.restoration.HidesRows == "" || len(current.Rows) >= len(s.After.Rows) {
		return nil
	}
	// Ask the database instead of the cached table, which may be out of date: no schema probe detects that a role has
	// lost a privilege.
	hides, err := tx.Session.Query(ctx, tx.restoration.HidesRows, s.table.Quoted(tx.Dialect.ID()))
	if err != nil {
		return err
	}
	if len(hides) == 0 {
		return nil
	}

	_, missing, err := image.Split(s.table, s.After, current)
	for _, row := range missing.Rows {
		gone, err := tx.isGone(ctx, s, row)
		if err != nil {
			return err
		}
		if !gone {
			return hiddenRowsError(s.table)
		}
	}
	return err
}

// isGone reports whether a row's key is free. It tries to insert the row, and then rolls back to a savepoint. This
// works under row-level security, because no policy hides a row from its primary key index.
func (tx *transaction) isGone(ctx context.Context, s *step, row image.Row) (gone bool, err error) {
	rows := image.Image{Rows: []image.Row{row}}
	insert, err := undo.Inverse(tx.Dialect.ID(), s.table, sqlparse.Delete, rows.Rows) // the inverse of a DELETE is an INSERT
	savepointErr := tx.exec(ctx, "SAVEPOINT qiao_gone")
	if err := cmp.Or(err, savepointErr); err != nil {
		return false, err
	}

	n, insertErr := tx.Session.Exec(ctx, insert.SQL+tx.restoration.SkipTakenKey(s.table), insert.Args...)
	// The database checks other unique indexes and foreign keys after the primary key, so violating them also shows
	// that the key is free.
	gone = tx.Dialect.Classify(insertErr).Is(dialect.Duplicate | dialect.ForeignKey)
	if n == 1 {
		rows, err = tx.Current(ctx, s.table, rows) // a trigger may have changed the new row's key
		gone = len(rows.Rows) == 1
	}

	rollbackErr := tx.exec(ctx, "ROLLBACK TO SAVEPOINT qiao_gone")
	releaseErr := tx.exec(ctx, "RELEASE SAVEPOINT qiao_gone")
	return gone, cmp.Or(err, rollbackErr, releaseErr)
}
