package poolwatch

import (
	"iter"
	"strings"

	"github.com/qiao-tx/qiao/internal/connwait"
)

// generationBytes bounds the memory of holders.
const generationBytes = 256 << 10

// holders has the lock keys of the latest transactions. Their ends may be seen by other processes only, so entries age
// out instead. A stale one is harmless, because an ended transaction asks for no connection.
type holders struct {
	young, old map[string][]string
	bytes      int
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
	if h.young == nil || h.bytes > generationBytes {
		*h = holders{young: map[string][]string{}, old: h.young}
	}
	h.young[xid] = append(h.young[xid], keys)
	h.bytes += len(xid) + len(keys)
}

// hasHiddenQueue reports whether callers may queue inside database/sql. The limit of a pool from Wrap or Register is unknown.
func (w *Watch) hasHiddenQueue() bool {
	if db := w.DB.Load(); db != nil {
		return db.Stats().MaxOpenConnections > 0
	}
	return w.MaxConns == 0
}

func (h *holders) has(xid string) bool { return h.young[xid] != nil || h.old[xid] != nil }

// IsHolder reports whether a transaction has locked rows through this data source.
func (w *Watch) IsHolder(xid string) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.holders.has(xid)
}

// HoldsAny reports whether a transaction has locked one of the rows.
func (w *Watch) HoldsAny(xid, keys string) bool {
	w.mu.Lock()
	young, old := w.holders.young[xid], w.holders.old[xid]
	w.mu.Unlock()
	wanted := map[[2]string]bool{}
	for row := range rows(keys) {
		wanted[row] = true
	}
	for row := range rows(strings.Join(young, ";") + ";" + strings.Join(old, ";")) {
		if wanted[row] {
			return true
		}
	}
	return false
}

// rows yields the table and key of each row in a text such as "a:1,2;b:1".
func rows(keys string) iter.Seq[[2]string] {
	return func(yield func([2]string) bool) {
		for part := range strings.SplitSeq(keys, ";") {
			table, list, ok := strings.Cut(part, ":")
			for key := range strings.SplitSeq(list, ",") {
				if ok && !yield([2]string{table, key}) {
					return
				}
			}
		}
	}
}
