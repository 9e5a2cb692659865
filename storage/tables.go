package storage

import (
	"context"
	"slices"

	"github.com/qiao-tx/qiao/protocol"
)

// CheckTables returns *LockHeld if a transaction other than xid holds a lock on any row of the given tables. It scans
// all locks of the store, in no particular order. So it is only guaranteed to find a lock that is held throughout the
// scan. It skips the locks for which ignores, if not nil, returns true.
//
// Clients spell table names differently, so names are compared without schema, quotes and letter case. As a result, a
// table with the same name in another schema also conflicts.
func CheckTables(ctx context.Context, s Store, xid, resource string, tables []string, ignores func(*LockHeld) bool) error {
	if len(tables) == 0 {
		return nil
	}
	wanted := make([]string, len(tables))
	for i, table := range tables {
		wanted[i] = protocol.UnqualifiedTable(table)
	}
	var held []LockHeld
	err := s.ScanLocks(ctx, func(row RowKey, l Lock) bool {
		rowResource, table, _ := row.Split()
		if l.XID != xid && rowResource == resource && slices.Contains(wanted, protocol.UnqualifiedTable(table)) {
			held = append(held, LockHeld{Key: row, Holder: l})
		}
		return len(held) == 0 || ignores != nil
	})
	for i := range held { // ignores may use the store, so it runs after the scan.
		if ignores == nil || !ignores(&held[i]) {
			return &held[i]
		}
	}
	return err
}
