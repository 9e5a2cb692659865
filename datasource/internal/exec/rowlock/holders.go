package rowlock

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/internal/sidepool"
	"github.com/qiao-tx/qiao/datasource/internal/undolog"
	"github.com/qiao-tx/qiao/datasource/meta"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/rm"
)

// AwaitHolders precedes a write whose rows AT cannot find, such as a CALL in a saga step. It waits for the other global
// transactions that have changed any of the write's tables so far, because the write could block their rollbacks. It does not
// wait for transactions that come later, or it would starve on a busy table.
//
// Such waits can form a circle, also across databases. A try then fails, but a cancel is retried for ever. So a cancel
// whose wait has run out passes the holders that are rolling back too and have a higher XID. That frees one member of
// every circle.
func (l *Locker) AwaitHolders(ctx context.Context, text string) error {
	holders, err := l.findHolders(ctx, text)
	if err != nil || len(holders) == 0 {
		return err
	}
	poller := sidepool.Poller{
		For:      "global locks",
		Wait:     l.limitWait(max(l.source.LockWait, l.tx.Scope().LongWait)),
		Interval: l.source.LockPoll,
		Retry:    func(err error) bool { return errors.Is(err, rm.ErrLockConflict) },
	}
	waitErr := poller.Do(ctx, func(time.Duration) error {
		for ; len(holders) > 0; holders = holders[1:] {
			if err := l.checkHolder(ctx, holders[0]); err != nil {
				return err
			}
		}
		return nil
	})

	owner := l.Owner(ctx)
	if !errors.Is(waitErr, rm.ErrLockConflict) || !isRollingBack(l.statusOf(ctx, owner)) {
		return waitErr
	}
	for _, h := range holders {
		mayPass := owner < h.XID && isRollingBack(l.statusOf(ctx, h.XID))
		if !mayPass && l.checkHolder(ctx, h) != nil {
			return waitErr
		}
	}
	return nil
}

// findHolders returns the other transactions with undo records for a table that text may write. If the owner has undo
// records too, it leaves out the transactions that began to write later, which may be waiting for the owner.
func (l *Locker) findHolders(ctx context.Context, text string) (holders []undolog.Holder, _ error) {
	err := l.readUndoLog(ctx, func(s dialect.Session) (err error) {
		holders, err = l.source.UndoLog.Holders(ctx, s)
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("find the transactions that have undo records: %w", err)
	}
	ownFirstBranch := int64(math.MaxInt64)
	if i := slices.IndexFunc(holders, func(h undolog.Holder) bool { return h.XID == l.Owner(ctx) }); i >= 0 {
		ownFirstBranch = holders[i].FirstBranch
		holders = slices.Delete(holders, i, i+1)
	}
	if len(holders) == 0 {
		return nil, nil
	}

	written, known, err := meta.WrittenTables(ctx, l.session.Catalog(), l.session.Dialect.ID(), text)
	if err != nil {
		return nil, fmt.Errorf("find the tables that the statement writes: %w", err)
	}
	mayWrite := func(table string) bool {
		unqualified := table[strings.LastIndex(table, ".")+1:]
		return !known || slices.ContainsFunc(written, func(name string) bool { return strings.EqualFold(name, unqualified) })
	}
	return slices.DeleteFunc(holders, func(h undolog.Holder) bool {
		return !h.Unreadable && (h.FirstBranch > ownFirstBranch || !slices.ContainsFunc(h.Tables, mayWrite))
	}), nil
}

// checkHolder returns a lock conflict if h may still roll back its changes in this database.
func (l *Locker) checkHolder(ctx context.Context, h undolog.Holder) error {
	// The coordinator knows of a commit before its undo records are deleted.
	if !mayRollBack(l.statusOf(ctx, h.XID)) {
		return nil
	}
	var hasRecords bool
	err := l.readUndoLog(ctx, func(s dialect.Session) (err error) {
		hasRecords, err = l.source.UndoLog.Has(ctx, s, h.XID)
		return err
	})
	if err != nil || !hasRecords {
		return err
	}
	return &rm.LockConflict{Holder: h.XID, Message: "it has changed rows, and AT cannot tell whether this statement changes " +
		"them too; if it does not, pass a context of datasource.WithoutGlobalLocks"}
}

// statusOf returns the status of a global transaction, or StatusUnKnown if the coordinator cannot be asked.
func (l *Locker) statusOf(ctx context.Context, xid string) protocol.GlobalStatus {
	reader := l.source.Optional.StatusReader
	if reader == nil || xid == "" || l.Offline() {
		return protocol.StatusUnKnown
	}
	status, err := reader.Status(ctx, xid)
	if err != nil {
		return protocol.StatusUnKnown
	}
	return status
}

// mayRollBack returns false for a transaction that commits, or that the coordinator has forgotten.
func mayRollBack(status protocol.GlobalStatus) bool {
	return !IsCommitting(status) && status != protocol.StatusFinished
}

// IsCommitting reports whether a transaction has been decided to commit.
func IsCommitting(status protocol.GlobalStatus) bool {
	switch status {
	case protocol.StatusCommitting, protocol.StatusCommitRetrying, protocol.StatusAsyncCommitting, protocol.StatusCommitted,
		protocol.StatusCommitFailed, protocol.StatusCommitRetryTimeout, protocol.StatusStopCommitOrCommitRetry:
		return true
	}
	return false
}

func isRollingBack(status protocol.GlobalStatus) bool {
	switch status {
	case protocol.StatusRollbacking, protocol.StatusRollbackRetrying, protocol.StatusTimeoutRollbacking, protocol.StatusTimeoutRollbackRetrying:
		return true
	}
	return false
}

// readUndoLog calls read with a side connection if it can get one. The application's connection may be in a transaction,
// whose snapshot the read would start.
func (l *Locker) readUndoLog(ctx context.Context, read func(dialect.Session) error) (err error) {
	if l.session.Caps.RowLocks {
		err = l.source.Side.Try(ctx, read)
	} else { // On SQLite, a transaction on the side connection would wait for the application's write lock.
		err = l.source.Side.Do(ctx, func(s *sidepool.Session) error { return read(s) })
	}
	if errors.Is(err, sidepool.ErrUnavailable) {
		return read(l.session)
	}
	return err
}
