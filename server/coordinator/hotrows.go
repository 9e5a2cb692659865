package coordinator

import (
	"strings"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/server/operator"
	"github.com/qiao-tx/qiao/storage"
)

const (
	// hotPeriodMillis is the length of a period of hotRows, in milliseconds.
	hotPeriodMillis = 60_000
	// maxHotRows limits the number of rows that are tracked in one period.
	maxHotRows = 200
)

// hotRows counts lock conflicts per row, in the current and the previous period, so
// that operators can see which rows are contended. When it is full, it evicts rare
// entries, so its counts are lower bounds. It is guarded by lockWaits.mu.
type hotRows struct {
	period            int64
	current, previous map[storage.RowKey]*contention
}

// contention holds the statistics of one row in one period. waitedMillis is the total time that requests have waited.
type contention struct {
	conflicts, waitedMillis int64
	// weight rises with each conflict, and falls whenever another row does not fit into the table. At 0, the row is
	// evicted.
	weight int64
	// counters names the columns that clients suggest declaring as counters. A
	// counter is a column that is only added to or subtracted from, so that writers
	// can share the row instead of waiting (see ext.Reserve.Counters). The field is
	// the current candidate of the majority vote in voteForCounters, and voteLead is
	// that candidate's count.
	counters string
	voteLead int64
	// heldByRead is true if a conflict on this row was with a read lock, a lock that
	// a query has taken without changing the row.
	heldByRead bool
}

// advance starts a new period if now lies outside the current period.
func (h *hotRows) advance(now int64) {
	period := now / hotPeriodMillis
	if period == h.period && h.current != nil {
		return
	}
	h.previous = nil
	if period == h.period+1 {
		h.previous = h.current
	}
	h.period = period
	h.current = make(map[storage.RowKey]*contention)
}

// add counts a conflict on a row. since is when the request began to wait, or 0 if it was refused without waiting.
func (h *hotRows) add(row storage.RowKey, since, now int64) {
	h.advance(now)
	stats := h.current[row]
	if stats == nil && len(h.current) == maxHotRows {
		// The table is full, so lower every weight instead of adding the row. Rows
		// with frequent conflicts outlast the others.
		for row, other := range h.current {
			other.weight--
			if other.weight == 0 {
				delete(h.current, row)
			}
		}
		return
	}
	if stats == nil {
		stats = new(contention)
		// Clone the key, because it shares its memory with the request's other rows.
		h.current[storage.RowKey(strings.Clone(string(row)))] = stats
	}
	stats.conflicts++
	stats.weight++
	if since != 0 {
		stats.waitedMillis += max(now-since, 0)
	}
}

// voteForCounters records a request's suggestion of counters for a row. Call it after add. Debits and credits of the
// same row make opposite suggestions, so the prevailing suggestion is picked with the Boyer-Moore majority vote.
func (h *hotRows) voteForCounters(row storage.RowKey, counters string) {
	stats := h.current[row]
	if stats == nil || counters == "" {
		return
	}
	switch {
	case stats.counters == counters:
		stats.voteLead++
	case stats.voteLead > 0:
		stats.voteLead--
	default:
		stats.counters = strings.Clone(counters) // clone it, so that the request's frame can be freed
		stats.voteLead = 1
	}
}

// noteReadLock records that a conflict was with a read lock. Call it after add.
func (h *hotRows) noteReadLock(row storage.RowKey) {
	if stats := h.current[row]; stats != nil {
		stats.heldByRead = true
	}
}

func (l *lockWaits) hotRows(now int64) (rows []operator.HotRow) {
	l.mu.Lock()
	l.hot.advance(now)
	for _, period := range []map[storage.RowKey]*contention{l.hot.previous, l.hot.current} {
		for row, stats := range period {
			resource, table, key := row.Split()
			hot := operator.HotRow{
				Resource: protocol.HideCredentials(resource), Table: table, Key: key, Conflicts: stats.conflicts, WaitedMillis: stats.waitedMillis,
				HeldByRead: stats.heldByRead,
			}
			if stats.counters != "" {
				hot.Counters = stats.counters
				hot.CounterCondition = ext.CounterCondition
			}
			rows = append(rows, hot)
		}
	}
	l.mu.Unlock()
	return operator.Hottest(rows)
}
