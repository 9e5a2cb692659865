package answer

import (
	"cmp"
	"context"
	"errors"
	"slices"

	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/internal/plan"
	"github.com/qiao-tx/qiao/datasource/internal/rowread"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
)

// A statement's answer (its row count, rows or error) may depend on rows that it
// identifies by key but does not change. A dependency lists those rows, and says
// whether the answer depends only on their existence or also on their content. If
// another global transaction may have rolled these rows back since the statement
// ran, a recheck reads them again, to see whether the answer still holds.

// recheckResult is the result of a recheck: whether the statement would give the same answer on the current rows.
type recheckResult uint8

const (
	// answerUnknown means that the only way to find out is to run the statement again.
	answerUnknown recheckResult = iota
	sameAnswer
	otherAnswer
)

// recheckResultOf converts the result of a comparison to a recheckResult. Rows that cannot be read yield answerUnknown
// instead of an error.
func recheckResultOf(same bool, err error) (recheckResult, error) {
	switch {
	case errors.Is(err, errRowsUnreadable):
		return answerUnknown, nil
	case err != nil:
		return answerUnknown, err
	case same:
		return sameAnswer, nil
	}
	return otherAnswer, nil
}

// recheck reads the rows again, to find out whether the statement would still give the same answer about them.
func (d *dependency) recheck(ctx context.Context, read reader) (recheckResult, error) {
	if d.aspect == existence {
		return recheckResultOf(d.stillExist(ctx, read))
	}
	s := d.step
	st := d.step.Statement
	if d.selection != nil && d.selection.Repeatable() {
		// The statement is a query that missed some rows. Its answer holds if it
		// finds no more rows now.
		again := *d.selection
		err := again.Find(ctx, func(query dialect.Statement) ([][]any, error) { return read.query(ctx, query) })
		return recheckResultOf(len(again.Rows[d.targetIndex].Rows) <= d.foundRows, err)
	}

	// In these cases, a read of the matching rows cannot show which answer the statement would give.
	if d.failure != nil || s.ListsRows() {
		return answerUnknown, nil
	}
	if st.Kind == sqlparse.Insert || st.Limit.SQL != "" || st.Ignores {
		return answerUnknown, nil
	}

	// Read the rows that the statement would match now.
	columns := rowread.KeyColumns(d.target.Table)
	query := s.PeekQuery(d.target, columns)
	query.SQL = s.Session.WithoutLocks(query.SQL)
	if query.SQL == "" {
		return answerUnknown, nil
	}
	values, err := read.query(ctx, query)
	if err != nil {
		return recheckResultOf(false, err)
	}
	matching, err := s.DecodePeek(ctx, d.target, columns, values)
	if !plan.Writes(st) {
		return recheckResultOf(len(matching.Rows) <= d.foundRows, err)
	}

	// A write gives the same answer if it would match only rows that its local transaction has already changed.
	locks := s.Session.Source.EmptyLocks
	addErr := locks.Add(d.target.Table, matching)
	locks = s.Journal.WithoutOwn(locks)
	return recheckResultOf(locks.Empty(), cmp.Or(err, addErr))
}

// stillExist reports whether the rows that caused the answer still exist. After a duplicate key error, one of the named
// rows is enough. After an INSERT that skipped rows, all named rows must exist.
func (d *dependency) stillExist(ctx context.Context, read reader) (bool, error) {
	stored, err := d.storedNames(ctx, read)
	if err != nil {
		return false, err
	}
	_, existsByRow, err := d.search(ctx, read, d.searchableNames(stored))
	if err != nil {
		return false, err
	}
	if d.failure != nil {
		return len(existsByRow) > 0, nil
	}
	for i, name := range d.names {
		// Count the local transaction's own rows as existing, because a search on another connection does not see them.
		locks := d.step.Session.Source.EmptyLocks
		if stored[i] != nil && addNameLock(&locks, d.target.Table, name, stored[i]) == nil {
			others := d.step.Journal.WithoutOwn(locks)
			existsByRow[name.Row] = existsByRow[name.Row] || others.Empty()
		}
	}
	return !slices.ContainsFunc(d.names, func(name plan.Conflict) bool { return !existsByRow[name.Row] }), nil
}
