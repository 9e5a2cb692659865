package rowlock

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/qiao-tx/qiao/datasource/image"
	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/internal/lockkey"
	"github.com/qiao-tx/qiao/datasource/internal/sidepool"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/undo"
	"github.com/qiao-tx/qiao/rm"
)

// A saga must continue while the coordinator is down, but its writes must not block a rollback. A rollback restores only
// rows that have an undo record, so the undo log can answer in the coordinator's place.

const (
	// offlineWait outlasts a restart of the coordinator, or a change of its leader.
	offlineWait = 15 * time.Second
	offlinePoll = 50 * time.Millisecond
)

var errReconnected = errors.New("the coordinator is back")

// Offline reports whether the transaction belongs to a callback, such as a saga step, and the client has no coordinator.
func (l *Locker) Offline() bool { return l.tx.Scope().Callback() && l.source.Optional.Disconnected() }

// awaitFreeOffline waits until checkUndoLog succeeds. It returns errReconnected once the coordinator can be asked instead.
func (l *Locker) awaitFreeOffline(ctx context.Context) error {
	poller := sidepool.Poller{
		For:      "the coordinator",
		Wait:     l.limitWait(offlineWait),
		Interval: offlinePoll,
		Retry:    func(err error) bool { return errors.Is(err, rm.ErrUnavailable) },
	}
	return poller.Do(ctx, func(time.Duration) error {
		if !l.Offline() {
			return errReconnected
		}
		if err := l.checkUndoLog(ctx); err != nil {
			return fmt.Errorf("%w, and the undo log does not show that the rows are free: %w", rm.ErrUnavailable, err)
		}
		return nil
	})
}

// checkUndoLog returns nil if no other transaction has an undo record for the rows in the journal. These rows are locked
// in the database, so no such record can appear afterwards.
func (l *Locker) checkUndoLog(ctx context.Context) error {
	entries, err := l.entriesOfOthers(ctx)
	if err != nil {
		return err
	}
	recorded := recordedLocks{debited: l.source.EmptyLocks, changed: l.source.EmptyLocks}
	for _, table := range l.journal.Tables() {
		for _, entry := range entries {
			if err := recorded.add(table, entry); err != nil {
				return err
			}
		}
	}
	debited := lockkey.Exclusive(recorded.debited.String()).Members()
	changed := lockkey.Exclusive(recorded.changed.String()).Members()
	for row, shared := range l.journal.Keys().Modes() {
		mayBeHidden := recorded.lacksUniqueValues && image.MayLockUniqueValue(row.Key)
		if changed[row] || (debited[row] && !shared) || mayBeHidden {
			return fmt.Errorf("a rollback may need %s:%s", row.Table, row.Key)
		}
	}
	return nil
}

// entriesOfOthers returns the current undo entries of all transactions except the owner.
func (l *Locker) entriesOfOthers(ctx context.Context) (entries []undo.Entry, err error) {
	read := func(s dialect.Session) error {
		records, complete, err := l.source.UndoLog.Others(ctx, s, l.Owner(ctx))
		if err == nil && !complete {
			return errors.New("it has too many records, or an unreadable one")
		}
		for _, record := range records {
			entries = append(entries, record.Entries...)
		}
		return err
	}
	mayHaveOldSnapshot := l.session.Caps.ScanLocks || (l.session.Caps.RowLocks && l.session.UsesSnapshot(ctx))
	if !mayHaveOldSnapshot && l.session.Path() == "" { // another role may not see undo_log
		err = read(l.session)
		return entries, err
	}
	ctx, cancel := context.WithTimeout(ctx, offlineWait)
	defer cancel()
	err = l.source.Side.InTransaction(ctx, read)
	return entries, err
}

// recordedLocks reconstructs global locks from undo entries.
type recordedLocks struct {
	debited, changed image.Locks
	// lacksUniqueValues is true if an entry may have released a unique value that it does not contain.
	lacksUniqueValues bool
}

func (r *recordedLocks) add(table *schema.Table, entry undo.Entry) error {
	if !mayBelongTo(table, entry) {
		return nil
	}
	if entry.Extension == undo.Debit {
		return r.debited.Add(table, entry.After)
	}
	if len(entry.Before.Rows) > 0 && hidesUniqueValue(table, entry.Before.Rows[0]) {
		r.lacksUniqueValues = true
	}
	return errors.Join(r.changed.Add(table, entry.Before), r.changed.Add(table, entry.After), r.changed.AddUnique(table, entry.Before, entry.After))
}

// mayBelongTo reports whether an entry may describe rows of the table. With partitions, it may name another table of the
// hierarchy, so every entry with the table's key columns counts.
func mayBelongTo(table *schema.Table, entry undo.Entry) bool {
	if strings.EqualFold(cmp.Or(entry.Before.Table, entry.After.Table), table.FullName()) {
		return true
	}
	if !table.Partitioned && table.Root == "" {
		return false
	}
	rows := slices.Concat(entry.Before.Rows, entry.After.Rows)
	return len(rows) > 0 && !slices.ContainsFunc(table.PrimaryKey, func(name string) bool { return !hasColumn(rows[0], name) })
}

// hidesUniqueValue reports whether an update's image, which has only the changed columns, affects a unique index without
// having all of its columns.
func hidesUniqueValue(table *schema.Table, row image.Row) bool {
	for _, key := range table.Unique {
		affects := func(f image.Field) bool {
			indexed := slices.ContainsFunc(key.Columns, func(c schema.UniqueColumn) bool { return strings.EqualFold(cmp.Or(c.Name, c.Folds), f.Name) })
			inPredicate := strings.Contains(strings.ToLower(key.Where), strings.ToLower(f.Name))
			return (indexed || inPredicate) && !table.IsKey(f.Name)
		}
		missing := func(c schema.UniqueColumn) bool { return !hasColumn(row, cmp.Or(c.Name, c.Folds)) }
		if slices.ContainsFunc(row, affects) && slices.ContainsFunc(key.Columns, missing) {
			return true
		}
	}
	return false
}

func hasColumn(row image.Row, name string) bool {
	return slices.ContainsFunc(row, func(f image.Field) bool { return strings.EqualFold(f.Name, name) })
}
