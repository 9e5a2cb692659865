package answer

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/qiao-tx/qiao/datasource/image"
	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/internal/exec/strategy"
	"github.com/qiao-tx/qiao/datasource/internal/plan"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
	"github.com/qiao-tx/qiao/internal/sqlerr"
)

// dependency describes rows of one table that a statement names by key, but has
// skipped, not matched or failed on. The statement's answer (its row count, rows or
// error) depends on these rows. They are unchanged, however, so the branch's
// registration will not check their global locks. Another global transaction may
// have changed them and may still roll back, so the Checker asks the coordinator
// about them.
//
// For example, UPDATE stock SET n = n - 1 WHERE id = 7 AND n > 0 depends on row 7 if it reports 0 affected rows.
type dependency struct {
	// step is the planned and executed statement, and target is one of the tables
	// that it uses.
	step   *strategy.Step
	target plan.Target
	// names lists the primary keys and unique values by which the statement names the rows. This package calls each of
	// them a "name".
	names  []plan.Conflict
	aspect aspect
	// selection is the SELECT that missed the rows, if the statement is a query that
	// locks the rows it reads (LockReads). Otherwise it is nil.
	selection *strategy.Selection
	// targetIndex is the position of target among the targets of selection.
	targetIndex int
	// foundRows counts the rows of the target that the statement has changed or returned.
	foundRows int
	// existingKeys holds the primary keys of the named rows that are known to exist.
	existingKeys image.Image
	// failure is the statement's error, or nil.
	failure error
}

// aspect is the property of a row on which an answer depends: its existence or its content.
type aspect uint8

const (
	// existence means that the answer depends only on whether a row with the key exists. A transaction that has merely
	// updated the row does not matter.
	existence aspect = iota
	// content means that the answer also depends on the values of the row's columns.
	content
)

// dependencies returns the dependencies of a statement that has ended with err. It is cheap in the common case that the
// statement has changed all the rows it names.
func dependencies(ctx context.Context, s *strategy.Step, err error) (deps []*dependency) {
	switch {
	case s.Statement.Lock.Wait == sqlparse.SkipLocked, s.Strategy == plan.CheckThenRun:
		// SKIP LOCKED asks not to wait for other transactions. CheckThenRun is work
		// outside of global transactions, whose COMMIT checks the global locks.
		return nil
	case err != nil && !dependsOnRows(s.Session.Dialect, err):
		return nil
	case err != nil:
		for _, t := range s.Targets {
			deps = append(deps, failureDependencies(s, t, err)...)
		}
	case s.Strategy == plan.Direct || s.Strategy == "": // The statement needed no images, so only its queries matter.
		for _, sel := range s.Selections {
			deps = append(deps, missedRowDependencies(ctx, sel)...)
		}
	default:
		for i, t := range s.Targets {
			deps = append(deps, unchangedRowDependencies(s, t, s.Found(i))...)
		}
		if validatesAnswer(ctx, s) {
			for _, sel := range s.Selections {
				deps = append(deps, missedRowDependencies(ctx, sel)...)
			}
		}
	}
	return deps
}

// missedRowDependencies returns the dependencies of a query that locks its rows on the named rows that it did not find.
func missedRowDependencies(ctx context.Context, sel *strategy.Selection) (missed []*dependency) {
	if sel.Keys.Joined != nil && sel.Request.Parsed.Reads.Lock == "" { // The guard covers the rows that a join has missed.
		return nil
	}
	for i, t := range sel.Targets {
		for _, d := range unchangedRowDependencies(sel.Step, t, len(sel.Rows[i].Rows)) {
			d.selection, d.targetIndex = sel, i
			missed = append(missed, d)
		}
	}
	if len(missed) == 0 {
		return nil
	}
	// Rows with exactly known primary keys were locked before the query ran. They need a check only if the query's
	// snapshot may be older than these locks.
	if sel.KnowsExactKeys() && (sel.State.Restartable() || !sel.Session.UsesSnapshot(ctx)) {
		return nil
	}
	return missed
}

func newDependency(s *strategy.Step, on aspect, t plan.Target, names []plan.Conflict) *dependency {
	d := &dependency{step: s, target: t, names: names, aspect: on}
	if len(s.Targets) == 1 {
		d.existingKeys = s.Met // the existing rows that the statement has come across
	}
	return d
}

// dependsOnRows reports whether different data might have avoided err. Examples are a constraint violation, a value out
// of range, and an error raised by a trigger.
func dependsOnRows(d dialect.Dialect, err error) bool {
	const (
		tooManyRows, signal, outOfRange = 1242, 1644, 1690 // MySQL's error numbers
		cardinality, raise              = "21", "P0"       // PostgreSQL's classes of SQLSTATEs
	)
	if err == nil || plan.IsRefusal(err) {
		return false
	}
	state, number := sqlerr.SQLState(err), sqlerr.MySQLNumber(err)
	return d.Classify(err).Is(dialect.Constraint) || sqlerr.BadValue(err) || number == tooManyRows || number == signal || number == outOfRange ||
		strings.HasPrefix(state, cardinality) || strings.HasPrefix(state, raise)
}

// unchangedRowDependencies returns the dependency of a successful statement on the target table t. found is the number
// of rows that the statement has changed or returned there. There is a dependency only if the statement names more rows
// than that.
func unchangedRowDependencies(s *strategy.Step, t plan.Target, found int) []*dependency {
	st := t.Statement
	// listed.Conflict says how an INSERT treats a duplicate key: it fails (0), or it
	// replaces, skips or changes the row. In the first two cases, a successful
	// INSERT has written every row.
	listed := s.Listed(t)
	insertsAll := st.Kind == sqlparse.Insert && (listed.Conflict == 0 || listed.Conflict == sqlparse.Replace)
	if insertsAll {
		return nil
	}
	if found > 0 && !s.NamesSeveral(t) {
		return nil
	}

	d := newDependency(s, content, t, s.Names(t))
	d.foundRows = found
	// found is not exact if cascades or other parts of the statement may have added to it.
	isOtherPart := func(other plan.Target) bool { return other.Table == t.Table && other.Statement != st }
	exactCount := !plan.Writes(st) || (len(t.Cascades()) == 0 && !slices.ContainsFunc(s.Targets, isOtherPart))
	if len(d.names) == 0 {
		return nil
	}
	if exactCount && found >= max(len(listed.Rows), d.countNamedRows()) {
		return nil
	}

	switch {
	case listed.Conflict == sqlparse.Skip:
		d.aspect = existence
	case listed.Conflict == sqlparse.Change && s.Session.Caps.ScanLocks && returnsOnlyKey(t):
		// ON DUPLICATE KEY UPDATE has no condition, so only a no-op such as "id = id" leaves a row unchanged.
		d.aspect = existence
	}
	return []*dependency{d}
}

// returnsOnlyKey reports whether the statement returns no columns other than the primary key.
func returnsOnlyKey(t plan.Target) bool {
	return !slices.ContainsFunc(t.Statement.Returned, func(name string) bool { return !t.Table.IsKey(name) })
}

// failureDependencies returns the dependencies on the target table t of a statement that has failed with err.
func failureDependencies(s *strategy.Step, t plan.Target, err error) (deps []*dependency) {
	add := func(on aspect, names []plan.Conflict) {
		if len(names) > 0 {
			d := newDependency(s, on, t, names)
			d.failure = err
			deps = append(deps, d)
		}
	}
	st := t.Statement
	duplicate := sqlerr.Duplicate(err)
	// An UPDATE, a DELETE or an upsert may have failed because of the content of its
	// rows. A duplicate key error also depends on the existence of the rows that
	// have the values which the statement writes.
	switch {
	case st.Kind != sqlparse.Insert:
		add(content, s.Names(t))
		if duplicate {
			add(existence, s.AssignedNames(t))
		}
	case s.Listed(t).Conflict == sqlparse.Change:
		add(content, s.Names(t))
	case duplicate:
		add(existence, s.Names(t))
	}
	return deps
}

// countNamedRows counts the distinct rows in d.names. One row has several names if the table has several unique indexes.
func (d *dependency) countNamedRows() int {
	rows := map[int]bool{}
	for _, name := range d.names {
		rows[name.Row] = true
	}
	return len(rows)
}

// identity returns a string that is equal for two attempts at a statement only if both gave the same answer about these
// rows.
func (d *dependency) identity() string {
	id := fmt.Sprint(d.step.Request.SQL, d.target.Table.FullName(), d.aspect, d.foundRows, d.failure, d.names)
	if d.aspect == content && d.target.Statement.Kind == sqlparse.Insert {
		// The INSERT may have returned the existing rows' values.
		id += fmt.Sprint(d.existingKeys.Rows)
	}
	return id
}

// mergeDependencies combines the dependencies that have the same table and aspect, so that one request can ask about all their
// locks.
func mergeDependencies(deps []*dependency) (merged []*dependency) {
	rowCount := 0
	for _, d := range deps {
		i := slices.IndexFunc(merged, func(m *dependency) bool { return m.target.Table == d.target.Table && m.aspect == d.aspect })
		if i < 0 {
			i = len(merged)
			merged = append(merged, &dependency{step: d.step, target: d.target, aspect: d.aspect})
		}
		// Renumber the rows, so that the rows of different statements get different numbers.
		rowOffset := rowCount
		for _, name := range d.names {
			name.Row += rowOffset
			rowCount = max(rowCount, name.Row+1)
			merged[i].names = append(merged[i].names, name)
		}
		merged[i].existingKeys.Rows = append(merged[i].existingKeys.Rows, d.existingKeys.Rows...)
	}
	return merged
}
