package answer

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/qiao-tx/qiao/datasource/image"
	"github.com/qiao-tx/qiao/datasource/internal/counter"
	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/internal/exec/read"
	"github.com/qiao-tx/qiao/datasource/internal/exec/rowlock"
	"github.com/qiao-tx/qiao/datasource/internal/exec/strategy"
	"github.com/qiao-tx/qiao/datasource/internal/lockkey"
	"github.com/qiao-tx/qiao/datasource/internal/rowread"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/rm"
)

// This file proves a Query's result without a coordinator that tracks reads. It serves the queries that Step.LockReads
// cannot run, above all those in a read-only snapshot, which can neither lock rows in the database nor see newer ones.
// It also serves queries of tables with counters. Their rows are busy, so a reader must not lock them in the database.
//
// The query takes the global locks of its rows after it has run. From then on, the current rows are committed. So the
// result is committed too if it has the same values.

var errOldSnapshot = errors.New("its snapshot has committed values that may have changed since")

var errLocksDoNotFit = errors.New("the coordinator's store cannot keep the locks of its rows")

// proveByLocks is the counterpart of proveByCoordinator.
func (q *Query) proveByLocks(ctx context.Context, r *queryRun) error {
	// If an earlier attempt has made the rows free, this run has seen only committed values.
	freeBeforeRun := q.freeSince.Before(r.view.From) && q.free.Covers(r.keys)
	firstRun := q.freeSince.IsZero()
	if !freeBeforeRun {
		if err := q.lockOrAwait(ctx, r); err != nil {
			return err
		}
		q.free = r.keys
		q.freeSince = time.Now()
	}

	f := q.step.Facts
	canSeeNewerRows := !q.ranInSnapshot() || f.Transaction != read.Used
	switch {
	case firstRun && canSeeNewerRows && strategy.MayGainRows(q.selections):
		// The previous holder of the rows may have inserted others since the run, which isCurrent would not notice.
		return read.Outdated
	case freeBeforeRun || q.isCurrent(ctx, r):
	case canSeeNewerRows, f.View == read.InnoDBSnapshot && !f.ReadOnly && f.MayLock:
		return read.Outdated // Read current rows, as a locking read would, so that they can be saved.
	case r.found != nil:
		q.Exposed = errOldSnapshot
	default:
		return read.Dirty
	}
	if unlocked := q.step.Locks.NotHeld(r.keys); !unlocked.Empty() { // A writer may have arrived since the wait.
		q.Exposed = rowlock.ErrTooManyQueries
		if f.MayLock {
			q.Exposed = errLocksDoNotFit
		}
		err := q.step.Locks.CheckDecided(ctx, unlocked)
		if rowlock.CanWait(err) {
			q.free = lockkey.Set{}
			return read.Again
		}
		if err != nil {
			return err
		}
	}

	q.step.Journal.NoteRereads(r.rereads)
	exposure := q.step.Exposure(q.selections)
	if r.rewritten {
		exposure = read.Rewritten
	} else if q.Exposed != nil {
		exposure = read.Exposed
	}
	q.step.Locks.RememberRead(r.request, exposure)
	return nil
}

// lockOrAwait acquires the global locks of the run's rows. If the global transaction cannot lock them, it only waits for
// their holders.
func (q *Query) lockOrAwait(ctx context.Context, r *queryRun) (err error) {
	locks := q.step.Locks
	keys := locks.NotHeld(r.keys)
	mayAcquire := locks.MayAcquire()
	if mayAcquire {
		err = locks.AcquireUnlocked(ctx, keys, q.step.Facts.KeepsLocks)
	}
	if !mayAcquire || locksDoNotFit(err) {
		err = locks.AwaitDecided(ctx, keys, q.step.Facts.KeepsLocks)
	}
	if _, waitsAfterRestart := errors.AsType[*rowlock.Taken](err); errors.Is(err, rm.ErrLockConflict) && !waitsAfterRestart {
		err = fmt.Errorf("the query [%s] %w: %w", r.request.Query, errUndecided, err)
	}
	return err
}

// locksDoNotFit reports whether a SQL store has refused a key as too long, or a Redis store the number of locks. Only the
// message tells these refusals from temporary ones, after which a query must not go without its locks.
func locksDoNotFit(err error) bool {
	if !errors.Is(err, rm.ErrRefused) {
		return false
	}
	return strings.Contains(err.Error(), "longer than the column of the store") || strings.Contains(err.Error(), "row locks in one transaction")
}

func (q *Query) ranInSnapshot() bool {
	return q.step.Facts.View != read.Current && q.step.Reading.Place == read.InPlace
}

// isCurrent reports whether the rows still have the values that the run has seen, and its missing rows are still missing.
// It returns false if it cannot tell.
func (q *Query) isCurrent(ctx context.Context, r *queryRun) bool {
	own := q.readerAfterQuery(q.step)
	current := own
	if q.step.Facts.View != read.Current {
		current.stage = outsideSnapshot
	}
	// sameWholeRows compares all columns, for rows whose relevant values the run has not selected. Only a snapshot still
	// has these values.
	sameWholeRows := func(table *schema.Table, keys []image.Row) bool {
		if len(keys) == 0 {
			return true
		}
		if !q.ranInSnapshot() {
			return false
		}
		columns := image.SharedColumns(table)
		seen, err := own.byKeys(ctx, table, columns, keys)
		return err == nil && q.hasValues(ctx, current, table, columns, seen)
	}

	for _, t := range r.Tables {
		// Outside of a snapshot, the separate query for an aggregate's rows may have seen other values than the aggregate.
		exact := t.Selection.Inline || q.ranInSnapshot()
		if !exact || !q.hasValues(ctx, current, t.Table, t.Columns, t.Rows) {
			return false
		}
		if t.View != nil && !sameWholeRows(t.Table, t.Rows) {
			return false
		}
	}
	for _, s := range r.searches {
		_, exists, err := s.search(ctx, current, s.searched)
		if err != nil || !maps.Equal(exists, s.exists) || !sameWholeRows(s.target.Table, s.existing.Rows) {
			return false
		}
	}
	return true
}

// hasValues reports whether from finds the rows with the same values. It ignores counters that the query shares.
func (q *Query) hasValues(ctx context.Context, from reader, table *schema.Table, columns []schema.Column, rows []image.Row) bool {
	found, err := from.byKeys(ctx, table, columns, rows)
	if err != nil {
		return false
	}
	byKey := map[uint64]image.Row{}
	for _, row := range found {
		byKey[image.RowFingerprint(table, row)] = row
	}
	same := func(a, b image.Field) bool {
		ignored := q.step.ReadsShared(table) && counter.IsCounter(table, a.Name)
		seen := image.Fingerprint(a.Value)
		return ignored || seen == image.Fingerprint(b.Value) || seen == image.FingerprintAlias(table, b)
	}
	for _, row := range rows {
		key := image.RowFingerprint(table, row)
		// A row that the local transaction has changed is current, although other connections cannot see that. InnoDB
		// (ScanLocks) is excepted, because it keeps the snapshot's row after an update that changes no value.
		if changed, _ := q.step.Journal.HasChanged(key); changed && !q.conn.Caps.ScanLocks {
			continue
		}
		if !slices.EqualFunc(row, byKey[key], same) {
			return false
		}
	}
	return true
}

// byKeys reads, without locks, the columns of the rows that have the same primary keys as rows.
func (r reader) byKeys(ctx context.Context, table *schema.Table, columns []schema.Column, rows []image.Row) ([]image.Row, error) {
	keys, err := rowread.Keys(table, image.Image{Rows: rows})
	if err != nil {
		return nil, err
	}
	d := r.step.Session.Dialect
	var values [][]any
	for chunk := range slices.Chunk(keys, d.Capabilities().MaxKeys) {
		where, args := d.WhereKeys("", table, chunk)
		text := "SELECT " + d.SelectList("", columns) + " FROM " + table.Quoted(d.ID()) + " WHERE " + where + d.NoLimit()
		more, err := r.queryWithoutAbort(ctx, dialect.Statement{SQL: text, Args: args})
		if err != nil {
			return nil, err
		}
		values = append(values, more...)
	}
	found, err := r.step.Reader.Decode(table, columns, values, 0 /* offset */)
	return found.Rows, err
}
