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
// distinguish the two cases, so Purge keeps both, and warns about them.

const (
	// warnAge is the age from which Purge warns about records.
	warnAge = 24 * time.Hour
	// maxXIDsPerWarning is the maximum number of XIDs in one warning.
	maxXIDsPerWarning = 100
)

// Purge deletes the tombstones that are older than age, in batches, and warns about old undo records. A tombstone is the
// empty row that a rollback leaves to keep a late phase one from committing.
func (l *Log) Purge(ctx context.Context, age time.Duration) error {
	return l.pool.Do(ctx, func(s *sidepool.Session) error {
		if err := l.deleteTombstones(ctx, s, age); err != nil {
			return err
		}
		return l.warnOfOldRecords(ctx, s)
	})
}

// deleteTombstones deletes the tombstones that are older than age, maxBatch rows at a time.
func (l *Log) deleteTombstones(ctx context.Context, s dialect.Session, age time.Duration) error {
	statement := l.table.Purge(fmt.Sprintf("log_status <> %d AND %s", statusNormal, l.table.OlderThan()), maxBatch)
	for {
		var deleted int64
		err := l.pool.RetryBusy(ctx, func() (err error) {
			deleted, err = s.Exec(ctx, statement, int64(age/time.Second))
			return err
		})
		if err != nil {
			return fmt.Errorf("delete the markers in undo_log older than %v: %w", age, err)
		}
		if deleted != maxBatch {
			return nil
		}
	}
}

// warnOfOldRecords logs the transactions that have records older than warnAge, if there are any.
func (l *Log) warnOfOldRecords(ctx context.Context, s dialect.Session) error {
	from := fmt.Sprintf(" FROM %s WHERE log_status = %d AND %s", l.table.Name(), statusNormal, l.table.OlderThan())
	var countRows, xidRows [][]any
	err := l.pool.RetryBusy(ctx, func() (err error) {
		xidRows, err = s.Query(ctx, fmt.Sprintf("SELECT DISTINCT xid%s LIMIT %d", from, maxXIDsPerWarning), int64(warnAge/time.Second))
		if err != nil {
			return err
		}
		if len(xidRows) == 0 {
			return nil
		}
		countRows, err = s.Query(ctx, "SELECT COUNT(DISTINCT xid)"+from, int64(warnAge/time.Second))
		return err
	})
	if err != nil {
		return fmt.Errorf("look for undo records older than %v: %w", warnAge, err)
	}
	if len(xidRows) == 0 {
		return nil
	}
	xids := make([]string, len(xidRows))
	for i, row := range xidRows {
		xids[i] = dialect.Text(row[0])
	}
	l.options.Warnings.WarnContext(ctx, "undo records are over a day old; run `qiao doctor --dsn` to see whether their transactions are lost",
		"transactions", dialect.Text(countRows[0][0]), "xids", strings.Join(xids, " "))
	return nil
}
