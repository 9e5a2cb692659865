package poolwatch

import (
	"slices"

	"github.com/qiao-tx/qiao/datasource/internal/lockkey"
	"github.com/qiao-tx/qiao/internal/aging"
	"github.com/qiao-tx/qiao/internal/connwait"
)

// generationBytes is the size at which holders starts a new generation of entries and drops the oldest. It limits the
// memory use.
const generationBytes = 256 << 10

// generationRows is the same for the number of rows in Watch.awaited.
const generationRows = 256

// Package poolwatch detects a deadlock in which all connections of a pool wait for
// rows, while the transaction that holds those rows waits for a connection. This
// file records which transactions hold rows.

// holders records the lock keys of recent global transactions, by XID. A holder is a transaction that has locked rows
// through this data source.
//
// A transaction may end in another process, without this one noticing, so entries age out instead of being removed. A
// stale entry is harmless, because a finished transaction does not request a connection.
type holders struct {
	keys aging.Map[string, []string]
	// bytes is the size of the entries in the young generation of keys.
	bytes int
}

// Hold records that the global transaction xid has locked the rows with the given lock keys. keys is empty if only the
// database knows which rows are locked, as under XA.
func (w *Watch) Hold(xid, keys string) {
	if xid == "" {
		return
	}
	if w.hasHiddenQueue() {
		connwait.Track(xid) // Notice from now on if this transaction queues for a connection.
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	h := &w.holders
	if h.bytes > generationBytes {
		h.keys.Age()
		h.bytes = 0
	}
	held := h.keys.Get(xid)
	if len(held) == 0 || held[len(held)-1] != keys { // The same keys often come twice, when requested and when locked.
		held = append(held, keys)
	}
	h.keys.Put(xid, held)
	h.bytes += len(xid) + len(keys)
}

// hasHiddenQueue reports whether callers may wait for a connection inside database/sql, which does not expose its
// queue. If the pool comes from Wrap or Register, its limit is unknown, and a queue is assumed unless MaxConns is set.
func (w *Watch) hasHiddenQueue() bool {
	if db := w.DB.Load(); db != nil {
		return db.Stats().MaxOpenConnections > 0
	}
	return w.MaxConns == 0
}

func (h *holders) has(xid string) bool { return h.keys.Get(xid) != nil }

// IsHolder reports whether a transaction has locked rows through this data source.
func (w *Watch) IsHolder(xid string) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.holders.has(xid)
}

// HoldsAny reports whether the transaction xid has locked any of the rows with the given lock keys.
func (w *Watch) HoldsAny(xid, keys string) bool {
	w.mu.Lock()
	held := w.holders.keys.Get(xid)
	w.mu.Unlock()
	wanted := lockkey.Exclusive(keys).Members()
	return locksAny(held, func(row lockkey.Row) bool { return wanted[row] })
}

// noteAwaited records that a statement waits for the rows with the given lock keys. The caller must hold mu.
func (w *Watch) noteAwaited(keys string) {
	if w.awaited.Young() >= generationRows {
		w.awaited.Age()
	}
	for row := range lockkey.Exclusive(keys).Rows() {
		w.awaited.Put(row, true)
		if w.awaited.Young() >= 2*generationRows {
			return
		}
	}
}

// HoldsContended reports whether the transaction xid has locked a row for which a statement has recently waited.
func (w *Watch) HoldsContended(xid string) bool {
	if !w.waitedWithin(busyMemory) {
		return false
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	return locksAny(w.holders.keys.Get(xid), w.awaited.Get)
}

// locksAny reports whether any of the lock keys in held names a wanted row.
func locksAny(held []string, wanted func(lockkey.Row) bool) bool {
	return slices.ContainsFunc(held, func(keys string) bool { return lockkey.Exclusive(keys).ContainsFunc(wanted) })
}
