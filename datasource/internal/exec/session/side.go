package session

import (
	"context"
	"errors"
	"time"

	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/internal/exec/config"
	"github.com/qiao-tx/qiao/datasource/internal/sidepool"
	"github.com/qiao-tx/qiao/datasource/internal/undolog"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
)

// SideWait is the timeout of a read on a side connection. Such reads need a timeout because they may wait for a
// migration, which in turn waits for the application's transaction.
const SideWait = time.Second

// Outside runs queries on a side connection: a connection from AT's own pool, outside of the application's transaction.
// Each query runs in a transaction, so that a proxy does not route it to a replica.
type Outside struct {
	source *config.Source
	// path is the role and search path with which the queries run.
	path   string
	failed bool
}

// Outside returns an Outside that uses this session's role and search path.
func (s *Session) Outside() *Outside { return &Outside{source: s.Source, path: s.Path()} }

// Side returns an Outside that uses the role and search path of AT's own connections.
func (s *Session) Side() *Outside { return &Outside{source: s.Source} }

// Query runs a query on a side connection, and returns its rows.
func (q *Outside) Query(ctx context.Context, query string, args ...any) (rows [][]any, err error) {
	err = q.source.Side.Try(ctx, func(s dialect.Session) (err error) {
		if d, ok := q.source.Dialect.(dialect.SessionSwitcher); ok && q.path != "" {
			// Apply the session's role and search path. Recorded converts the path
			// to settings, and needs no real table for that.
			if _, err := d.Switch(ctx, s, "", nil, d.Recorded(q.path, new(schema.Table))); err != nil {
				return err
			}
		}
		rows, err = s.Query(ctx, query, args...)
		return err
	})
	q.failed = q.failed || err != nil
	return rows, err
}

// Failed reports whether any query of q has failed.
func (q *Outside) Failed() bool { return q.failed }

// WithoutLocks returns query with all locking clauses removed, or "" if the query cannot be parsed.
func (s *Session) WithoutLocks(query string) string {
	unlocked, _ := sqlparse.WithoutLocks(s.Dialect.ID(), s.QuoteMode(), query)
	return unlocked
}

// ReadUnlocked runs a query without its locking clauses, to predict which rows a statement will match. The result is
// only a hint. It returns no rows if the query cannot safely run without locks, or needs a side connection and gets
// none.
func (s *Session) ReadUnlocked(ctx context.Context, query dialect.Statement) (rows [][]any, err error) {
	unlocked := s.WithoutLocks(query.SQL)
	if unlocked == "" {
		return nil, nil
	}
	// Except on InnoDB (ScanLocks), a plain read in the transaction is harmless.
	if !s.Caps.ScanLocks {
		if unlocked != query.SQL { // Without its SKIP LOCKED, a subquery would select rows that other workers have taken.
			return nil, nil
		}
		return s.Query(ctx, query.SQL, query.Args...)
	}

	// Use a side connection. In the transaction, this read would start InnoDB's snapshot before the wait for rows,
	// which could lead to lost updates.
	pool := s.Source.Side
	if pool.Suspended() {
		return nil, nil
	}
	sideCtx, cancel := context.WithTimeout(ctx, SideWait)
	defer cancel()
	err = pool.Do(sideCtx, func(side *sidepool.Session) (err error) {
		// Run the query without a transaction, which would add two round trips.
		rows, err = side.Query(sideCtx, unlocked, query.Args...)
		return err
	})
	if err != nil {
		// Unlike Do, Try suspends the pool if it cannot get a connection. It is called only for that effect.
		_ = pool.Try(ctx, func(dialect.Session) error { return nil })
	}
	return rows, nil
}

// UndoRecords reads the undo records of the global transaction xid. It uses the session's own connection if own is
// true, and otherwise a side connection. If no side connection is available, it returns no records and complete is
// false.
func (s *Session) UndoRecords(ctx context.Context, xid string, own bool) (records []*undolog.Stored, complete bool, err error) {
	if own {
		return s.Source.UndoLog.Remaining(ctx, s, xid)
	}
	err = s.Source.Side.Try(ctx, func(side dialect.Session) (err error) {
		records, complete, err = s.Source.UndoLog.Remaining(ctx, side, xid)
		return err
	})
	if errors.Is(err, sidepool.ErrUnavailable) {
		return nil, false, nil
	}
	return records, complete, err
}
