package undolog

import (
	"context"
	"fmt"

	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/internal/sidepool"
	"github.com/qiao-tx/qiao/datasource/undo"
	"github.com/qiao-tx/qiao/datasource/wrap"
	"github.com/qiao-tx/qiao/internal/phasetwo"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/rm"
)

// Commit handles the phase-two commit of a branch by deleting its undo record. It returns only after the record has
// been deleted, so that the coordinator retries the request if this process crashes. The delay costs nothing, because
// the application does not wait for this reply.
func (l *Log) Commit(ctx context.Context, b rm.Branch) (protocol.BranchStatus, error) {
	key := Key{XID: b.XID, BranchID: b.ID}
	d := &deletion{key: key, writtenAt: l.Forget(key)}
	if err := l.deleter.remove(ctx, d); err != nil {
		return protocol.BranchPhaseTwoCommitFailedRetryable, fmt.Errorf("its undo record cannot be deleted: %w", wrap.Unanswered(err))
	}
	// writtenAt is set only if this process has committed the record itself and
	// expects it to exist. If such a record is absent, the database has lost a
	// commit, so report that.
	if d.absent && !d.writtenAt.IsZero() {
		phasetwo.MarkMissing(ctx)
	}
	return protocol.BranchPhaseTwoCommitted, nil
}

// deleteCommitted deletes a batch of records. Log.deleter, which collects the
// requests of Commit into batches, calls it. It also sets absent for the records
// that are found not to exist.
func (l *Log) deleteCommitted(ctx context.Context, batch []*deletion) error {
	return l.pool.Do(ctx, func(s *sidepool.Session) error {
		l.markAbsentRecords(ctx, s, batch)
		return l.pool.RetryBusy(ctx, func() error {
			found, err := l.deleteRecords(ctx, s, keysOf(batch))
			if err != nil {
				return err
			}
			if !found {
				for _, d := range batch {
					d.absent = true
				}
			}
			return nil
		})
	})
}

// deleteRecords deletes the records with the given keys, and reports whether any of
// them existed. This takes one statement, unless a record is missing or split.
//
// A record that is too large for one row is split into a main row and further rows,
// its parts. The column context of the main row lists the parts' ids, as in
// "subId=7,8". The parts are deleted by these ids, because a search on the column
// context would lock every row of the global transaction.
func (l *Log) deleteRecords(ctx context.Context, s dialect.Session, keys []Key) (found bool, err error) {
	where, args := l.table.Where(keys)
	maySplitRecords := l.table.MaxContent() != 0
	// Leave the main rows of split records for now, because their lists of parts
	// must be read first.
	if maySplitRecords {
		where += " AND context NOT LIKE '%subId=%'"
	}
	n, err := s.Exec(ctx, "DELETE FROM "+l.table.Name()+" WHERE "+where, args...)
	found = n > 0
	if err != nil {
		return found, err
	}
	if !maySplitRecords || n == int64(len(keys)) {
		return found, nil
	}

	// The other records are either missing or split.
	rows, err := l.lockRows(ctx, s, "xid, context", keys)
	if err != nil {
		return found, err
	}
	if len(rows) == 0 {
		return found, nil
	}
	for _, row := range rows {
		format, err := undo.ParseContext(dialect.Text(row[1]))
		if err != nil {
			return true, err
		}
		keys = append(keys, partKeys(dialect.Text(row[0]), format)...)
	}
	return true, l.deleteRows(ctx, s, keys)
}

func (l *Log) deleteRows(ctx context.Context, s dialect.Session, keys []Key) error {
	where, args := l.table.Where(keys)
	_, err := s.Exec(ctx, "DELETE FROM "+l.table.Name()+" WHERE "+where, args...)
	return err
}
