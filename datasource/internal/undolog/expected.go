package undolog

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/internal/aging"
)

const (
	// maxExpected bounds a generation of expected records. Those that other processes finish are never taken.
	maxExpected = 1 << 15
	// minPurgeAge is the age from which a record may have been purged.
	minPurgeAge = 24 * time.Hour
	// minFailover is less than the time that a database takes to fail over.
	minFailover = 500 * time.Millisecond
)

// expected has the times of the records that this process has committed, until their first phase-two request.
type expected struct {
	mu      sync.Mutex
	written aging.Map[Key, time.Time]
}

// Expect notes that the database has acknowledged the COMMIT of a record.
func (l *Log) Expect(key Key) {
	e := &l.expected
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.written.Young() >= maxExpected {
		e.written.Age()
	}
	e.written.Put(key, time.Now())
}

// Forget ends the expectation of a record. It returns when that was written, or zero if it need not exist.
func (l *Log) Forget(key Key) time.Time {
	e := &l.expected
	e.mu.Lock()
	defer e.mu.Unlock()
	written := e.written.Get(key)
	e.written.Delete(key)
	if time.Since(written) >= minPurgeAge {
		return time.Time{}
	}
	return written
}

// findAbsent marks the records of a batch that do not exist, which the count of a DELETE tells only of a single one.
// It saves the query unless a fail-over can have happened since one was written.
func (l *Log) findAbsent(ctx context.Context, s dialect.Session, batch []*deletion) {
	old := func(d *deletion) bool { return !d.written.IsZero() && time.Since(d.written) >= minFailover }
	if len(batch) == 1 || !slices.ContainsFunc(batch, old) {
		return
	}
	// For the key alone, InnoDB would scan and lock ix_log_created, and so deadlock with rollbacks. That index lacks the status.
	rows, err := l.lockRows(ctx, s, "branch_id, log_status", keysOf(batch))
	if err != nil {
		return // a report must not fail a commit
	}
	present := make(map[int64]bool, len(rows))
	for _, row := range rows {
		id, err := dialect.Int(row[0])
		if err != nil {
			return
		}
		present[id] = true
	}
	for _, d := range batch {
		d.absent = !present[d.key.BranchID]
	}
}
