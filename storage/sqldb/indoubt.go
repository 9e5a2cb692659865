package sqldb

import (
	"cmp"
	"context"
	"database/sql"
	"errors"
	"fmt"
	"time"

	"github.com/qiao-tx/qiao/internal/backoff"
)

// prepareMark writes the row of qiao_ids by which this writer recognises its latest
// SQL transaction, so that it can be locked. Ids of workers are 0 and more. It does so
// again when the node has another worker id.
func (w *writer) prepareMark(ctx context.Context) error {
	mark := -1 - int64(w.s.node.WorkerID())
	if mark == w.mark {
		return nil
	}
	commits := 2 * time.Now().UnixMicro()
	st := w.s.dialect.statement("INSERT INTO qiao_ids (worker,last_id) VALUES (").params(mark, commits)
	if _, err := st.add(")"+w.s.dialect.upsert("worker", []string{"last_id"})).exec(ctx, w.s.db); err != nil {
		return fmt.Errorf("mark what this node writes: %w", err)
	}
	w.mark, w.commits, w.first = mark, commits, commits
	return nil
}

// markCommit has the change carry an even number of its own: readMark makes it odd, and even again.
func (w *writer) markCommit(c *change) {
	w.commits += 2
	c.ids[w.mark] = w.commits
}

// errMarkedByAnother: the mark says nothing of what this node has written.
var errMarkedByAnother = errors.New("another node has got this one's worker id meanwhile")

// resolveCommit finds out whether the SQL transaction with the latest mark was committed,
// after its commit was not answered. The row of the mark is locked until the
// database has finished that SQL transaction, so what is read does not change. If this node was cut off for longer
// than its lease, another one may have its worker id, and have written another number there.
func (w *writer) resolveCommit() (committed bool, err error) {
	deadline := time.Now().Add(w.s.timeout)
	for attempt := 0; ; attempt++ {
		if committed, err = w.lookForMark(deadline); err == nil || errors.Is(err, errMarkedByAnother) || time.Now().After(deadline) {
			return committed, err
		}
		select {
		case <-time.After(backoff.Delay(attempt, time.Millisecond, 200*time.Millisecond)):
		case <-w.s.ending:
			return false, err
		}
	}
}

func (w *writer) lookForMark(deadline time.Time) (found bool, err error) {
	ctx, cancel := context.WithDeadline(context.Background(), deadline)
	defer cancel()
	last, there, err := w.s.readMark(ctx, w.mark)
	last &^= 1
	switch {
	case err != nil:
	case !there:
		err = fmt.Errorf("the row of worker %d in qiao_ids is gone", w.mark)
	case last < w.first || last > w.commits:
		err = errMarkedByAnother
	}
	return last == w.commits, err
}

// readMark reads a mark, and returns when the database acknowledges that. A database may have to wait for a replica before it
// acknowledges a commit. When the connection ends PostgreSQL gives the wait up, and not the commit; MariaDB shows others the commit while it
// waits. So a commit can be read that a fail-over loses. As this writes something, its own commit waits for the same replica, which has all
// before it then. It writes the very row, as the locks of another node of a Galera cluster are not seen here: should the SQL transaction
// that carries the mark be alive there, it is in conflict, and fails.
func (s *Store) readMark(ctx context.Context, mark int64) (last int64, there bool, err error) {
	tx, err := s.db.BeginTx(ctx, nil)
	if err != nil {
		return 0, false, err
	}
	defer func() { _ = tx.Rollback() }() // after a commit it does nothing
	st := s.dialect.statement("SELECT last_id FROM qiao_ids WHERE worker=").number(mark).add(" FOR UPDATE")
	err = query(ctx, tx, st, func(r *sql.Rows) error { there = true; return r.Scan(&last) })
	if err == nil {
		_, err = s.dialect.statement("UPDATE qiao_ids SET last_id=last_id+1-2*(last_id%2) WHERE worker=").number(mark).exec(ctx, tx)
	}
	if err == nil {
		err = tx.Commit()
	}
	if err == nil {
		s.doubted.Store(0)
	}
	return last, there, err
}

// confirmed makes a read whose result holds after a fail-over, too. After a commit that nobody has acknowledged it waits until that is
// safe, and reads again: the wait may have ended on another primary, which does not have what was read.
func (s *Store) confirmed(ctx context.Context, read func() error) error {
	for {
		before := s.doubted.Load()
		if err := read(); err != nil {
			return err
		}
		mark := cmp.Or(s.doubted.Load(), before)
		if mark == 0 {
			return nil
		}
		_, err := withRetry(ctx, s, func() (there bool, err error) {
			_, there, err = s.readMark(ctx, mark)
			return there, err
		})
		if err != nil {
			return s.failed("wait until the last steps are safe", err)
		}
	}
}
