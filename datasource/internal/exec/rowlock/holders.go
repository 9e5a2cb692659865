package rowlock

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/internal/sidepool"
	"github.com/qiao-tx/qiao/datasource/internal/undolog"
	"github.com/qiao-tx/qiao/datasource/meta"
	"github.com/qiao-tx/qiao/rm"
)

// AwaitHolders precedes a write whose rows AT cannot find, such as a CALL in a saga step. It waits for the other global
// transactions that have changed any of the write's tables so far, because the write could block their rollbacks. It does not
// wait for transactions that come later, or it would starve on a busy table.
//
// If the owner has changed rows too, the others may be waiting for it in the same way. So it waits only for those that
// began to change rows before it did.
func (l *Locker) AwaitHolders(ctx context.Context, text string) error {
	records, err := l.readRecords(ctx, l.source.UndoLog.Others)
	if err != nil || len(records) == 0 {
		return err
	}
	tables, known, err := meta.WrittenTables(ctx, l.session.Catalog(), l.session.Dialect.ID(), text)
	if err != nil {
		return fmt.Errorf("find the tables that the statement writes: %w", err)
	}
	heldTables := map[string][]string{} // by the holder's XID
	for _, record := range records {
		for _, entry := range record.Entries {
			table := cmp.Or(entry.Before.Table, entry.After.Table)
			isTable := func(name string) bool { return strings.EqualFold(name, table[strings.LastIndex(table, ".")+1:]) }
			if !known || slices.ContainsFunc(tables, isTable) {
				heldTables[record.XID] = append(heldTables[record.XID], table)
			}
		}
	}
	if len(heldTables) == 0 {
		return nil
	}
	own, err := l.readRecords(ctx, l.source.UndoLog.All)
	if err != nil {
		return err
	}
	maps.DeleteFunc(heldTables, func(holder string, _ []string) bool {
		return firstBranch(records, holder) > firstBranch(own, l.Owner(ctx))
	})

	poller := sidepool.Poller{
		For:      "global locks",
		Wait:     l.limitWait(max(l.source.LockWait, l.tx.Scope().LongWait)),
		Interval: l.source.LockPoll,
		Retry:    func(err error) bool { return errors.Is(err, rm.ErrLockConflict) },
	}
	return poller.Do(ctx, func(time.Duration) error { return l.checkHolders(ctx, heldTables) })
}

// firstBranch returns the lowest branch id among the records of a transaction, or the highest possible id if it has none.
func firstBranch(records []*undolog.Stored, xid string) int64 {
	first := int64(math.MaxInt64)
	for _, record := range records {
		if record.XID == xid {
			first = min(first, record.BranchID)
		}
	}
	return first
}

// checkHolders returns a lock conflict if one of the transactions in heldTables may still roll back.
func (l *Locker) checkHolders(ctx context.Context, heldTables map[string][]string) error {
	var tables []string
	for _, held := range heldTables {
		tables = append(tables, held...)
	}
	slices.Sort(tables)
	tables = slices.Compact(tables)
	if len(tables) == 0 {
		return nil
	}
	// The coordinator knows of a commit before its undo records are deleted.
	checker := l.source.Optional.TableChecker
	if checker != nil && !l.Offline() && checker.CheckTables(ctx, l.Owner(ctx), l.source.ResourceID, tables) == nil {
		return nil
	}
	records, err := l.readRecords(ctx, l.source.UndoLog.Others)
	i := slices.IndexFunc(records, func(r *undolog.Stored) bool { return heldTables[r.XID] != nil })
	if i < 0 {
		return err
	}
	holder := records[i].XID
	return &rm.LockConflict{Holder: holder, Message: "it has changed rows of " + heldTables[holder][0] + ", and AT cannot tell whether " +
		"this statement changes them too; if it does not, pass a context of datasource.WithoutGlobalLocks"}
}

// recordQuery is a method of undolog.Log that reads the records of a transaction, or those of all others.
type recordQuery func(ctx context.Context, s dialect.Session, xid string) (records []*undolog.Stored, complete bool, err error)

// readRecords runs query for the owner, and returns the undo records as far as it can read them. It prefers a side
// connection, because the application's may be in a transaction whose snapshot the read would start.
func (l *Locker) readRecords(ctx context.Context, query recordQuery) (records []*undolog.Stored, err error) {
	read := func(s dialect.Session) (err error) {
		records, _, err = query(ctx, s, l.Owner(ctx))
		return err
	}
	if l.session.Caps.RowLocks {
		err = l.source.Side.Try(ctx, read)
	} else { // On SQLite, a transaction on the side connection would wait for the application's write lock.
		err = l.source.Side.Do(ctx, func(s *sidepool.Session) error { return read(s) })
	}
	if errors.Is(err, sidepool.ErrUnavailable) {
		err = read(l.session)
	}
	return records, err
}
