package undecided

import (
	"cmp"
	"context"
	"errors"
	"slices"

	"github.com/qiao-tx/qiao/datasource/image"
	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/internal/exec/session"
	"github.com/qiao-tx/qiao/datasource/internal/rowread"
	"github.com/qiao-tx/qiao/datasource/internal/sidepool"
	"github.com/qiao-tx/qiao/datasource/meta"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/internal/committed"
	"github.com/qiao-tx/qiao/internal/sqlerr"
)

// This file chooses the connection for each query of a Search. It prefers the application's own, which alone has its role,
// settings and temporary tables.

type querier = meta.Queryer

// readLog calls read with a connection that may read undo_log.
func (s *Search) readLog(ctx context.Context, v View, read func(querier) error) error {
	conn := s.Session
	switcher, switchesRoles := conn.Dialect.(dialect.SessionSwitcher)
	switch {
	case !conn.Caps.RowLocks, conn.Path() == "" && v.Access <= SameRows:
		return read(conn)
	case v.Access == SameRows && switchesRoles:
		return s.withSavepoint(ctx, v, func() error {
			if _, err := switcher.AsOwnRole(ctx, conn, conn.Path(), dialect.Statement{}); err != nil {
				return err
			}
			return read(conn)
		})
	case v.Access == SameRows:
		return read(conn)
	}
	return read(conn.Side())
}

// isFatal reports whether a failure of readLog must fail the statement. After any other, the statement waits for the writers
// whose records it could not read.
func (s *Search) isFatal(ctx context.Context, v View, err error) bool {
	if errors.Is(err, sidepool.ErrUnavailable) {
		return false
	}
	isLocked := sqlerr.MySQLNumber(err) == 1100 // by LOCK TABLES
	aborts := s.Session.Caps.ErrorAborts && v.InTransaction && v.Access <= SameRows && s.Session.Path() == ""
	return ctx.Err() != nil || aborts || !(sqlerr.Denied(err) || sqlerr.NoTable(err) || isLocked)
}

// withSavepoint calls work so that it leaves the transaction as it was, even if it fails.
func (s *Search) withSavepoint(ctx context.Context, v View, work func() error) error {
	if !s.Session.Caps.ErrorAborts || !v.InTransaction {
		return work()
	}
	if _, err := s.Session.Exec(ctx, "SAVEPOINT qiao_test"); err != nil {
		return err
	}
	err := work()
	_, undoErr := s.Session.Exec(ctx, "ROLLBACK TO SAVEPOINT qiao_test; RELEASE SAVEPOINT qiao_test")
	return cmp.Or(undoErr, err)
}

// query runs a query that may depend on the application's session. It needs at least the given access.
func (s *Search) query(ctx context.Context, v View, needs Access, q committed.Query) (rows [][]any, err error) {
	run := func(ctx context.Context) (err error) {
		rows, err = s.Session.Query(ctx, q.SQL, q.Args...)
		return err
	}
	switch {
	case v.Access <= needs || !s.Session.Caps.RowLocks:
		err = s.withSavepoint(ctx, v, func() error { return run(ctx) })
	case s.Plan.IsPortable():
		ctx, cancel := context.WithTimeout(ctx, session.SideWait)
		defer cancel()
		err = s.Session.OnSpare(ctx, run)
	default:
		err = sidepool.ErrUnavailable
	}
	return rows, err
}

// database returns the committed.Database of a view. It drops the error of a query, which may quote a value that the application
// must not see.
func (s *Search) database(ctx context.Context, v View, mayJoin bool) committed.Database {
	return func(q committed.Query, joins bool) (numbers []int64, ok bool) {
		needs := NoRows
		if joins {
			needs = SameRows
		}
		if joins && !mayJoin {
			return nil, false
		}
		rows, err := s.query(ctx, v, needs, q)
		for _, row := range rows {
			n, _ := dialect.Int(row[0])
			numbers = append(numbers, n)
		}
		return numbers, err == nil
	}
}

// currentRows reads some columns of the rows with the same keys as rows. It omits unreadable rows.
func (s *Search) currentRows(ctx context.Context, v View, t *schema.Table, columns []schema.Column, rows []image.Row) (current []image.Row) {
	d := s.Session.Dialect
	keys, _ := rowread.Keys(t, image.Image{Rows: rows})
	for chunk := range slices.Chunk(keys, d.Capabilities().MaxKeys) {
		where, args := d.WhereKeys("", t, chunk)
		text := "SELECT " + d.SelectList("", columns) + " FROM " + t.Quoted(d.ID()) + " WHERE " + where + d.NoLimit()
		values, _ := s.query(ctx, v, SameRows, committed.Query{SQL: text, Args: args})
		found, _ := rowread.Reader{Dialect: d}.Decode(t, columns, values, 0 /* offset */)
		current = append(current, found.Rows...)
	}
	return current
}
