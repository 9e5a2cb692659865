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
	if d.absent && !d.writtenAt.IsZero() {
		phasetwo.MarkMissing(ctx)
	}
	return protocol.BranchPhaseTwoCommitted, nil
}

// deleteCommitted deletes the records of a batch for the deleter, and marks the records that did not exist.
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

// deleteRecords deletes the records with the given keys, and reports whether any of them existed. This takes one
// statement, unless a record is missing or is split over several rows. The parts of a split record are deleted by their
// keys, because a search on the context column would lock every row of the global transaction.
func (l *Log) deleteRecords(ctx context.Context, s dialect.Session, keys []Key) (found bool, err error) {
	where, args := l.table.Where(keys)
	maySplitRecords := l.table.MaxContent() != 0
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
