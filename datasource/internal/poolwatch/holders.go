package poolwatch

import (
	"strings"

	"github.com/qiao-tx/qiao/datasource/internal/lockkey"
	"github.com/qiao-tx/qiao/internal/aging"
	"github.com/qiao-tx/qiao/internal/connwait"
)

// generationBytes bounds the memory of holders.
const generationBytes = 256 << 10

// holders has the lock keys of the latest transactions. Their ends may be seen by other processes only, so entries age
// out instead. A stale one is harmless, because an ended transaction asks for no connection.
type holders struct {
	keys aging.Map[string, []string]
	// bytes is the size of the young generation.
	bytes int
}

// Hold records that a transaction has locked rows. keys is empty where only the database knows them.
func (w *Watch) Hold(xid, keys string) {
	if xid == "" {
		return
	}
	if w.hasHiddenQueue() {
		connwait.Track(xid)
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	h := &w.holders
	if h.bytes > generationBytes {
		h.keys.Age()
		h.bytes = 0
	}
	held := h.keys.Get(xid)
	if len(held) == 0 || held[len(held)-1] != keys { // a registration often repeats its reservation
		held = append(held, keys)
	}
	h.keys.Put(xid, held)
	h.bytes += len(xid) + len(keys)
}

// hasHiddenQueue reports whether callers may queue inside database/sql. The limit of a pool from Wrap or Register is unknown.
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

// HoldsAny reports whether a transaction has locked one of the rows.
func (w *Watch) HoldsAny(xid, keys string) bool {
	w.mu.Lock()
	held := w.holders.keys.Get(xid)
	w.mu.Unlock()
	wanted := lockkey.Exclusive(keys).Members()
	for row := range lockkey.Exclusive(strings.Join(held, ";")).Rows() {
		if wanted[row] {
			return true
		}
	}
	return false
}
