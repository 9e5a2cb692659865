package undolog

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/internal/sidepool"
)

// Phase two deletes a record when its transaction ends, so old records should not exist. An old record may belong to a
// transaction that the coordinator's store has lost, and is then the only trace of that transaction and the only way to
// undo it. It may also belong to a committed transaction whose record Java has not deleted. This package cannot
// distinguish the two cases, so Purge warns about both.

const (
	// warnAge is the age from which Purge warns about records that it does not delete yet.
	warnAge = 24 * time.Hour
	// extraRetention is how much longer records are kept if Options.KeepRecords is set.
	extraRetention = 90 * 24 * time.Hour
	// maxXIDsPerWarning is the maximum number of XIDs in one warning.
	maxXIDsPerWarning = 100
)

// Purge deletes the tombstones and undo records that are older than age, in batches.
// A tombstone is the empty row that a rollback leaves to keep a late phase one from
// committing. With Options.KeepRecords, undo records are kept for extraRetention
// longer. Purge always logs a warning before it deletes undo records.
func (l *Log) Purge(ctx context.Context, age time.Duration) error {
	recordAge := age
	if l.options.KeepRecords {
		recordAge += extraRetention
	}
	return l.pool.Do(ctx, func(s *sidepool.Session) error {
		if err := l.deleteOlder(ctx, s, fmt.Sprint("log_status <> ", statusNormal), age); err != nil { // the tombstones
			return err
		}
		err := l.warnOfOlder(ctx, s, recordAge, "deleting old undo records; if the coordinator's store has ever lost writes, their transactions may be half applied")
		if err != nil {
			return err
		}
		if err := l.deleteOlder(ctx, s, fmt.Sprint("log_status = ", statusNormal), recordAge); err != nil {
			return err
		}
		return l.warnOfOlder(ctx, s, warnAge, "undo records are over a day old; run `qiao doctor --dsn` to see whether their transactions are lost",
			"deleted_after_days", int(recordAge/(24*time.Hour)))
	})
}

// deleteOlder deletes the rows that match an SQL condition and are older than age, maxBatch rows at a time.
func (l *Log) deleteOlder(ctx context.Context, s dialect.Session, condition string, age time.Duration) error {
	statement := l.table.Purge(condition+" AND "+l.table.OlderThan(), maxBatch)
	for {
		var deleted int64
		err := l.pool.RetryBusy(ctx, func() (err error) {
			deleted, err = s.Exec(ctx, statement, int64(age/time.Second))
			return err
		})
		if err != nil {
			return fmt.Errorf("delete undo records older than %v: %w", age, err)
		}
		if deleted != maxBatch {
			return nil
		}
	}
}

// warnOfOlder logs the transactions that have records older than age, if there are any.
func (l *Log) warnOfOlder(ctx context.Context, s dialect.Session, age time.Duration, message string, attributes ...any) error {
	from := fmt.Sprintf(" FROM %s WHERE log_status = %d AND %s", l.table.Name(), statusNormal, l.table.OlderThan())
	var countRows, xidRows [][]any
	err := l.pool.RetryBusy(ctx, func() (err error) {
		xidRows, err = s.Query(ctx, fmt.Sprintf("SELECT DISTINCT xid%s LIMIT %d", from, maxXIDsPerWarning), int64(age/time.Second))
		if err != nil {
			return err
		}
		if len(xidRows) == 0 {
			return nil
		}
		countRows, err = s.Query(ctx, "SELECT COUNT(DISTINCT xid)"+from, int64(age/time.Second))
		return err
	})
	if err != nil {
		return fmt.Errorf("look for undo records older than %v: %w", age, err)
	}
	if len(xidRows) == 0 {
		return nil
	}
	xids := make([]string, len(xidRows))
	for i, row := range xidRows {
		xids[i] = dialect.Text(row[0])
	}
	attributes = append(attributes, "transactions", dialect.Text(countRows[0][0]), "xids", strings.Join(xids, " "))
	l.options.Warnings.WarnContext(ctx, message, attributes...)
	return nil
}
