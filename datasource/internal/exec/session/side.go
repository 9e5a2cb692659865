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

// SideWait bounds a read on a side connection, which may wait for a migration that waits for the transaction.
const SideWait = time.Second

// Outside asks on a side connection, in a transaction so that no proxy asks a replica.
type Outside struct {
	source *config.Source
	// path is the session whose view of the catalogue is wanted.
	path   string
	failed bool
}

// Outside returns one that has the session's role and search path.
func (s *Session) Outside() *Outside { return &Outside{source: s.Source, path: s.Path()} }

func (q *Outside) Query(ctx context.Context, query string, args ...any) (rows [][]any, err error) {
	err = q.source.Side.Try(ctx, func(s dialect.Session) (err error) {
		if d, ok := q.source.Dialect.(dialect.SessionSwitcher); ok && q.path != "" {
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

// Failed reports whether one of its queries has got no answer.
func (q *Outside) Failed() bool { return q.failed }

// WithoutLocks returns a query without any locking clause, or "" if it cannot be read.
func (s *Session) WithoutLocks(query string) string {
	unlocked, _ := sqlparse.WithoutLocks(s.Dialect.ID(), s.QuoteMode(), query)
	return unlocked
}

// ReadUnlocked runs a query for a hint. It finds no rows where it would lock some, or has no connection.
func (s *Session) ReadUnlocked(ctx context.Context, query dialect.Statement) (rows [][]any, err error) {
	unlocked := s.WithoutLocks(query.SQL)
	if unlocked == "" {
		return nil, nil
	}
	if !s.Caps.ScanLocks {
		if unlocked != query.SQL { // without its SKIP LOCKED, a subquery would choose the rows of other workers
			return nil, nil
		}
		return s.Query(ctx, query.SQL, query.Args...)
	}
	// In the transaction, the read would start the snapshot before the wait, and updates would get lost.
	pool := s.Source.Side
	if pool.Suspended() {
		return nil, nil
	}
	brief, cancel := context.WithTimeout(ctx, SideWait)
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

// UndoRecords reads those of a global transaction, on the session's own connection or a side connection. Without that
// one the answer is incomplete.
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
