package exec

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"

	"github.com/qiao-tx/qiao/datasource/image"
	"github.com/qiao-tx/qiao/datasource/internal/counter"
	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/internal/sidepool"
	"github.com/qiao-tx/qiao/datasource/internal/undolog"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/undo"
)

// A transaction that has changed a row may rely on its locking read of that row until it ends. So a row that is both
// debited and read with a lock is not shared.

// counterUse is a set of ways in which a local transaction has used a row.
type counterUse uint8

const (
	debited counterUse = 1 << iota
	readLocked
)

func rowID(t *schema.Table, row image.Row) string {
	id := cmp.Or(t.Root, t.FullName())
	key, _ := row.Key(t) // its lock reports a missing one
	for _, f := range key {
		id += strconv.Quote(image.KeyText(f.Value))
	}
	return id
}

// useCounters records a use of rows, and locks those exclusively that have had both.
func (j *journal) useCounters(t *schema.Table, rows image.Image, use counterUse) error {
	if j.counterRows == nil {
		j.counterRows = map[string]counterUse{}
	}
	var both image.Image
	for _, row := range rows.Rows {
		id := rowID(t, row)
		if j.counterRows[id] |= use; j.counterRows[id] == debited|readLocked {
			both.Rows = append(both.Rows, row)
		}
	}
	return j.locks.Add(t, both)
}

func (j *journal) lockDebit(t *schema.Table, rows image.Image) error {
	if !j.shares {
		return j.locks.Add(t, rows)
	}
	if j.shared == nil {
		j.shared = map[string]*image.Locks{}
	}
	group := counter.Group(t)
	if j.shared[group] == nil {
		locks := j.source.EmptyLocks
		j.shared[group] = &locks
	}
	return cmp.Or(j.shared[group].Add(t, rows), j.useCounters(t, rows, debited))
}

// protectRead ends the sharing of the rows of a locking read.
func (s *step) protectRead(ctx context.Context, t *schema.Table, rows image.Image) error {
	if len(t.Counters) == 0 || t.Unshared != "" || len(rows.Rows) == 0 || s.LocksOnly || s.tx.scope.XID == "" {
		return nil
	}
	if err := s.journal.useCounters(t, rows, readLocked); err != nil || !s.coordinatorShares(ctx) {
		return err
	}
	rows, err := s.debitedEarlier(ctx, t, rows)
	if err != nil {
		return fmt.Errorf("table %s: look for earlier debits of the locked rows: %w", t.Name, err)
	}
	locks := s.journal.source.EmptyLocks
	if err := locks.Add(t, rows); err != nil || locks.Empty() {
		return err
	}
	return s.tx.locker.hold(ctx, lockKey{text: locks.String()})
}

// debitedEarlier returns those of the rows that other branches, in whichever process, may have debited.
func (s *step) debitedEarlier(ctx context.Context, t *schema.Table, rows image.Image) (image.Image, error) {
	if _, ok := s.dialect.(dialect.SessionSwitcher); ok {
		if path, err := s.dialect.SearchPath(ctx, s.session); err != nil || path != "" { // this session may not see undo_log
			return rows, err
		}
	}
	records, complete, err := s.undoRecords(ctx, s.tx.scope.XID, !s.caps.ScanLocks || s.tx.implicit) // else it would start the snapshot
	if err != nil || !complete {
		return rows, err
	}
	debits := map[string]bool{}
	for _, r := range records {
		for _, e := range r.Entries {
			if e.Extension == undo.Debit && (e.After.Table == t.FullName() || t.Partitioned || t.Root != "") {
				for _, row := range e.After.Rows {
					debits[rowID(t, row)] = true
				}
			}
		}
	}
	rows.Rows = slices.DeleteFunc(slices.Clone(rows.Rows), func(row image.Row) bool { return !debits[rowID(t, row)] })
	return rows, nil
}

// undoRecords reads those of a global transaction, on the application's own connection or a second one. Without that one
// the answer is incomplete.
func (s *step) undoRecords(ctx context.Context, xid string, own bool) (records []*undolog.Stored, complete bool, err error) {
	source := s.journal.source
	if own {
		return source.UndoLog.Remaining(ctx, s.session, xid)
	}
	err = source.Side.Try(ctx, func(side dialect.Session) (err error) {
		records, complete, err = source.UndoLog.Remaining(ctx, side, xid)
		return err
	})
	if errors.Is(err, sidepool.ErrUnavailable) {
		return nil, false, nil
	}
	return records, complete, err
}
