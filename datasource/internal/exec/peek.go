package exec

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/qiao-tx/qiao/datasource/image"
	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/internal/plan"
	"github.com/qiao-tx/qiao/datasource/internal/rowread"
	"github.com/qiao-tx/qiao/datasource/internal/sidepool"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
)

// peekWait bounds a read on another connection, which may wait for a migration that waits for the transaction.
const peekWait = time.Second

// peek adds the keys of a statement's rows without locking them. It finds none for clauses that are not safe to repeat.
func peek(ctx context.Context, s *step, locks *image.Locks) error {
	for _, t := range s.Targets {
		columns := rowread.KeyColumns(t.Table)
		query := peekQuery(s, t, columns)
		if query.SQL == "" {
			continue
		}
		values, err := readUnlocked(ctx, s, query)
		if err != nil {
			return err
		}
		if rows, err := decodePeek(ctx, s, t, columns, values); err == nil {
			_ = locks.Add(t.Table, rows) // the keys are only a hint
		}
	}
	return nil
}

// decodePeek converts the last columns of the answer to a peekQuery.
func decodePeek(ctx context.Context, s *step, t plan.Target, columns []schema.Column, values [][]any) (image.Image, error) {
	for i, row := range values {
		values[i] = row[len(row)-len(columns):]
	}
	return decodeTarget(ctx, s, t, columns, values, 0)
}

func peekQuery(s *step, t plan.Target, columns []schema.Column) (query dialect.Statement) {
	st := s.Statement
	switch {
	case t.View != nil || len(columns) == 0 || s.Strategy == plan.WritableCTE:
	case st.Kind == sqlparse.Insert:
		var searches []string
		for _, search := range s.Conflicts[:min(len(s.Conflicts), searchesPerQuery)] {
			if search.Inexact == nil {
				var where string
				where, query.Args = search.Where(s.dialect, t.Table, query.Args)
				searches = append(searches, where)
			}
		}
		if len(searches) > 0 {
			query.SQL = fmt.Sprintf("SELECT %s FROM %s WHERE (%s)",
				s.dialect.SelectList("", columns), t.Table.Quoted(s.dialect.ID()), strings.Join(searches, ") OR ("))
		}
	case len(st.Calls) > 0 || st.Wrapped != nil || st.Kind == sqlparse.Delete && st.Where.SQL == "":
	case st.Kind == sqlparse.SelectForUpdate && s.caps.ReturnsImages: // its clauses are not parsed, so it runs as it is, without the lock
		if !st.NestedLock {
			list := s.dialect.SelectList(t.Statement.Qualifier(), columns)
			return dialect.Statement{SQL: s.withoutLocks(st.Head + list + st.Tail), Args: s.Args}
		}
	case s.caps.ScanLocks || st.Kind == sqlparse.Update || st.Joined == nil && !st.WhereHasSubquery:
		// A failure must not abort the transaction: the query runs outside of it, is its before image, or is simple.
		return s.Matching(t, columns).Statement
	}
	return query
}

// withoutLocks returns a query without any locking clause, or "" if it cannot be read.
func (s *step) withoutLocks(query string) string {
	unlocked, _ := sqlparse.WithoutLocks(s.dialect.ID(), s.tx.conn.state.quoteMode, query)
	return unlocked
}

func readUnlocked(ctx context.Context, s *step, query dialect.Statement) (rows [][]any, err error) {
	unlocked := s.withoutLocks(query.SQL)
	if unlocked == "" {
		return nil, nil
	}
	if !s.caps.ScanLocks {
		if unlocked != query.SQL { // without its SKIP LOCKED, a subquery would choose the rows of other workers
			return nil, nil
		}
		return s.session.Query(ctx, query.SQL, query.Args...)
	}
	// In the transaction, the read would start the snapshot before the wait, and updates would get lost.
	pool := s.tx.conn.source.Side
	if pool.Suspended() {
		return nil, nil
	}
	brief, cancel := context.WithTimeout(ctx, peekWait)
	defer cancel()
	err = pool.Do(brief, func(side *sidepool.Session) (err error) { // a transaction would add two round trips
		rows, err = side.Query(brief, unlocked, query.Args...)
		return err
	})
	if err != nil { // suspends the pool if it lacks sessions
		_ = pool.Try(ctx, func(dialect.Session) error { return nil })
	}
	return rows, nil
}
