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
	// maxExpected is the maximum number of entries in one generation of
	// expectedRecords. The map keeps two generations, and drops the older one when
	// the younger one is full. Entries have to age out in this way, because they are
	// never removed if another process handles phase two.
	maxExpected = 1 << 15
	// minPurgeAge is the age from which a record may be missing, because a Java client may have purged it.
	minPurgeAge = 24 * time.Hour
	// minFailover is a lower bound for the duration of a database failover.
	minFailover = 500 * time.Millisecond
)

// expectedRecords records when this process committed each undo record, until the branch's first phase-two request. If phase
// two does not find an expected record, the database has lost an acknowledged commit, for example in a failover, and
// that is reported.
type expectedRecords struct {
	mu        sync.Mutex
	writtenAt aging.Map[Key, time.Time]
}

// Expect records that the database has acknowledged the COMMIT of an undo record, so phase two should find the record.
func (l *Log) Expect(key Key) {
	e := &l.expected
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.writtenAt.Young() >= maxExpected {
		e.writtenAt.Age()
	}
	e.writtenAt.Put(key, time.Now())
}

// Forget removes the entry that Expect has made for a record. It returns when the record was written, or zero if the
// record is not expected to exist.
func (l *Log) Forget(key Key) time.Time {
	e := &l.expected
	e.mu.Lock()
	defer e.mu.Unlock()
	written := e.writtenAt.Get(key)
	e.writtenAt.Delete(key)
	if time.Since(written) >= minPurgeAge {
		return time.Time{}
	}
	return written
}

// markAbsentRecords sets absent for the records of a batch that do not exist, before
// the batch is deleted with one statement. This takes an extra query, because the
// row count of that DELETE does not say which record was missing. The query is
// skipped for a batch of one record, where the count is enough. It is also skipped
// unless an expected record is old enough for a failover to have happened since it
// was written.
func (l *Log) markAbsentRecords(ctx context.Context, s dialect.Session, batch []*deletion) {
	mayPredateFailover := func(d *deletion) bool { return !d.writtenAt.IsZero() && time.Since(d.writtenAt) >= minFailover }
	if len(batch) == 1 || !slices.ContainsFunc(batch, mayPredateFailover) {
		return
	}
	// Also select log_status, which the index ix_log_created lacks. For the key columns alone, InnoDB would scan and
	// lock that index, and deadlock with rollbacks.
	rows, err := l.lockRows(ctx, s, "branch_id, log_status", keysOf(batch))
	if err != nil {
		return // this check must not fail the commit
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
