package undolog

import (
	"context"
	"fmt"
	"time"

	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/internal/sidepool"
	"github.com/qiao-tx/qiao/datasource/undo"
	"github.com/qiao-tx/qiao/datasource/wrap"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/rm"
)

// Commit deletes the record of a committed branch. It answers only when the record is gone, so that the coordinator
// retries after a crash. No caller waits for this answer.
func (l *Log) Commit(ctx context.Context, b rm.Branch) (protocol.BranchStatus, error) {
	if err := l.deleter.remove(ctx, Key{XID: b.XID, BranchID: b.ID}); err != nil {
		return protocol.BranchPhaseTwoCommitFailedRetryable, fmt.Errorf("its undo record cannot be deleted: %w", wrap.Unanswered(err))
	}
	return protocol.BranchPhaseTwoCommitted, nil
}

func (l *Log) deleteCommitted(ctx context.Context, keys []Key) error {
	return l.pool.Do(ctx, func(s *sidepool.Session) error {
		return l.pool.RetryBusy(ctx, func() error { return l.deleteRecords(ctx, s, keys) })
	})
}

// deleteRecords takes one statement unless a record is split or missing. Parts are deleted by their keys, because a
// search by context would lock every row of the global transaction.
func (l *Log) deleteRecords(ctx context.Context, s dialect.Session, keys []Key) error {
	if l.table.MaxContent() == 0 {
		return l.deleteRows(ctx, s, keys)
	}
	where, args := l.table.Where(keys)
	n, err := s.Exec(ctx, "DELETE FROM "+l.table.Name()+" WHERE "+where+" AND context NOT LIKE '%subId=%'", args...)
	if err != nil || n == int64(len(keys)) {
		return err
	}
	rows, err := l.lockRows(ctx, s, "xid, context", keys)
	if err != nil || len(rows) == 0 {
		return err
	}
	for _, row := range rows {
		format, err := undo.ParseContext(dialect.Text(row[1]))
		if err != nil {
			return err
		}
		keys = append(keys, partKeys(dialect.Text(row[0]), format)...)
	}
	return l.deleteRows(ctx, s, keys)
}

func (l *Log) deleteRows(ctx context.Context, s dialect.Session, keys []Key) error {
	where, args := l.table.Where(keys)
	_, err := s.Exec(ctx, "DELETE FROM "+l.table.Name()+" WHERE "+where, args...)
	return err
}

// Purge deletes the records that are older than age, in batches.
func (l *Log) Purge(ctx context.Context, age time.Duration) error {
	return l.pool.Do(ctx, func(s *sidepool.Session) error {
		for n := int64(maxBatch); n == maxBatch; {
			err := l.pool.RetryBusy(ctx, func() (err error) {
				n, err = s.Exec(ctx, l.table.Purge(maxBatch), int64(age/time.Second))
				return err
			})
			if err != nil {
				return fmt.Errorf("delete undo records older than %v: %w", age, err)
			}
		}
		return nil
	})
}
