package strategy

import (
	"context"
	"fmt"
	"strings"

	"github.com/qiao-tx/qiao/datasource/image"
	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/internal/plan"
	"github.com/qiao-tx/qiao/datasource/internal/rowread"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
)

// Before a statement runs, the executor queues for its rows at the coordinator, so
// that it does not wait for global locks while it holds database locks. If the
// statement does not give the rows' primary keys, as in UPDATE stock SET n = 0 WHERE
// sku = 'a', AT predicts them with a query that takes no locks. That query is called
// a peek. Its result is only a hint. A target is one table of the statement.

// NeedsPeek reports whether the executor must call Peek to learn which rows to queue for, because the statement's text
// and arguments do not give their keys.
//
// On InnoDB (ScanLocks), the keys must also be spelled exactly as stored, for
// example in the same letter case. InnoDB locks even a
// row that the statement ends up not matching. A statement that had queued under the wrong spelling could therefore
// block the rollback of the row's holder.
func (s *Step) NeedsPeek() bool {
	if s.caps.ScanLocks {
		return !s.KnowsExactKeys()
	}
	return len(s.KnownRows().Rows) == 0
}

// Peek looks up the rows that the statement will probably change or lock, and adds their keys to locks. It takes no
// locks in the database. It finds nothing if the statement's clauses are not safe to evaluate twice.
func (s *Step) Peek(ctx context.Context, locks *image.Locks) error {
	for _, t := range s.Targets {
		columns := rowread.KeyColumns(t.Table)
		query := s.PeekQuery(t, columns)
		if query.SQL == "" {
			continue
		}
		values, err := s.Session.ReadUnlocked(ctx, query)
		if err != nil {
			return err
		}
		if rows, err := s.DecodePeek(ctx, t, columns, values); err == nil {
			_ = locks.Add(t.Table, rows) // ignore errors, since the keys are only a hint
		}
	}
	return nil
}

// PeekableTargets returns the targets for which Peek can show whether the statement will find its rows. It returns none
// for an INSERT.
func (s *Step) PeekableTargets() (targets []plan.Target) {
	for _, t := range s.Targets {
		if s.Statement.Kind != sqlparse.Insert && s.PeekQuery(t, rowread.KeyColumns(t.Table)).SQL != "" {
			targets = append(targets, t)
		}
	}
	return targets
}

// MayLockUnforeseenRows reports whether the statement may lock any row that passes its conditions, without having queued for it.
// That is true of joins, and of writes that have no PeekQuery and no LIMIT. Debits are exempt, because they share their rows.
func (s *Step) MayLockUnforeseenRows() bool {
	st := s.Statement
	debits, _ := s.Debit()
	return st.Joined != nil || st.Wrapped != nil || plan.Writes(st) && st.Limit.SQL == "" && !debits && len(s.PeekableTargets()) == 0
}

// DecodePeek decodes the result of a PeekQuery. The requested columns are the last columns of each row.
func (s *Step) DecodePeek(ctx context.Context, t plan.Target, columns []schema.Column, values [][]any) (image.Image, error) {
	for i, row := range values {
		values[i] = row[len(row)-len(columns):]
	}
	return decodeTarget(ctx, s, t, columns, values, 0 /* offset */)
}

// PeekQuery builds a query, without a locking clause, for the rows of t that the statement would change or lock. The
// returned SQL is empty if there is no safe query for them.
func (s *Step) PeekQuery(t plan.Target, columns []schema.Column) dialect.Statement {
	st := s.Statement
	if t.View != nil || len(columns) == 0 || s.Strategy == plan.WritableCTE {
		return dialect.Statement{}
	}
	if st.Kind == sqlparse.Insert {
		return s.peekConflictsQuery(t, columns)
	}
	deletesAllRows := st.Kind == sqlparse.Delete && st.Where.SQL == ""
	if len(st.Calls) > 0 || st.Wrapped != nil || deletesAllRows {
		return dialect.Statement{}
	}

	if st.Kind == sqlparse.SelectForUpdate && s.caps.ReturnsImages { // PostgreSQL
		if st.NestedLock {
			return dialect.Statement{}
		}
		// The clauses of this SELECT are not parsed, so run the whole statement without its locking clause.
		list := s.dialect.SelectList(t.Statement.Qualifier(), columns)
		return dialect.Statement{SQL: s.Session.WithoutLocks(st.Head + list + st.Tail), Args: s.Args}
	}

	// A failure of the query must not abort a transaction in which the statement
	// would have succeeded. So the query must run outside the transaction, as it
	// does on InnoDB, or be the same as the query that AT sends before an UPDATE
	// anyway, or be simple.
	runsOutside := s.caps.ScanLocks
	sameAsImageQuery := st.Kind == sqlparse.Update
	simple := st.Joined == nil && !st.WhereHasSubquery
	if runsOutside || sameAsImageQuery || simple {
		return s.Matching(t, columns).Statement
	}
	return dialect.Statement{}
}

// peekConflictsQuery builds the PeekQuery of an INSERT, which looks for conflicting
// rows. Each entry of s.Conflicts is a search for one new row in one unique index.
// It uses only the exact searches among the first SearchesPerQuery, and the returned
// SQL is empty if there are none.
func (s *Step) peekConflictsQuery(t plan.Target, columns []schema.Column) (query dialect.Statement) {
	var conditions []string
	for _, search := range s.Conflicts[:min(len(s.Conflicts), SearchesPerQuery)] {
		if search.Inexact == nil {
			var where string
			where, query.Args = search.Where(s.dialect, t.Table, query.Args)
			conditions = append(conditions, where)
		}
	}
	if len(conditions) > 0 {
		query.SQL = fmt.Sprintf("SELECT %s FROM %s WHERE (%s)",
			s.dialect.SelectList("", columns), t.Table.Quoted(s.dialect.ID()), strings.Join(conditions, ") OR ("))
	}
	return query
}
