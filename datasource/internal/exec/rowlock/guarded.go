package rowlock

import (
	"cmp"

	"github.com/qiao-tx/qiao/datasource/image"
	"github.com/qiao-tx/qiao/datasource/internal/lockkey"
	"github.com/qiao-tx/qiao/datasource/schema"
)

// Guards reports whether the global transaction is known to protect a row from lost updates: it has made a tracked read
// from the row's table, or an earlier branch holds the row.
func (l *Locker) Guards(table *schema.Table, row image.Row) bool {
	lock := l.source.EmptyLocks
	_ = lock.Add(table, image.Image{Rows: []image.Row{row}}) // cannot fail: the journal has added the same row
	if l.NotHeld(lockkey.Exclusive(lock.String())).Empty() {
		return true
	}
	h := &l.shared.held
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.readTables.Get(readTable{l.xid(), cmp.Or(table.Root, table.FullName())})
}
