package coordinator

import (
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/storage"
)

// maxSharedKey limits the length in bytes of a lock key with shared rows. A lock key
// is a request's list of rows, such as "stock:1,2;orders:7". The store keeps a
// longer key as a whole, and cannot share its rows.
const maxSharedKey = 32 << 10

// maxLockGroups limits the length of a request's list of lock groups, because the list is scanned for each row.
const maxLockGroups = 1 << 10

// allowedSharing validates a request for shared locks, and returns the part that is granted.
//
// Several transactions can hold a shared lock on a row at once, for example if all
// of them only subtract from its stock level. prefix is the length of the part of
// lockKey whose rows are to be shared. groups gives the end offsets and names of
// further parts, whose rows are shared only with transactions that use the same
// name, called a lock group. If a part is invalid, or the store does not support it,
// its rows get exclusive locks, which is always safe.
func (c *Coordinator) allowedSharing(lockKey string, prefix int, groups protocol.LockGroups) (int, protocol.LockGroups) {
	if prefix == 0 && groups == "" {
		return 0, "" // The client has not asked for shared locks.
	}
	if prefix > len(lockKey) || len(lockKey) >= maxSharedKey || !storage.SharesLocks(c.cfg.Store) {
		return 0, ""
	}
	previousEnd := prefix
	for end := range groups.All() {
		if end <= previousEnd || end > len(lockKey) {
			return prefix, ""
		}
		previousEnd = end
	}
	// previousEnd still equals prefix if there is no valid group.
	if previousEnd == prefix || len(groups) > maxLockGroups || !storage.GroupsLocks(c.cfg.Store) {
		return prefix, ""
	}
	return prefix, groups
}

// sharingQuery handles an ext.AskSharing. It confirms the request if the store supports shared locks.
func (c *Coordinator) sharingQuery(reply Replier) {
	var head map[string]string
	if storage.SharesLocks(c.cfg.Store) {
		head = ext.OpAskSharing.Confirm(nil)
	}
	reply(&protocol.GlobalLockQueryResult{TxResult: protocol.OK(), Lockable: true}, head)
}

// share fills r.Shared and r.Groups from the result of allowedSharing. A row counts as shared only if all its
// occurrences in the lock key are shared, and are in the same group.
func (r *lockRequest) share(prefix int, groups protocol.LockGroups) {
	b := storage.Branch{Shared: prefix, Groups: groups} // only for its methods, which interpret these fields
	if !b.Shares() {
		return
	}
	r.Shared = make(map[storage.RowKey]bool)
	r.Groups = make(map[storage.RowKey]string)
	_ = storage.EachRowAt(r.lockKey, func(table, pk string, offset int) error { // the store reports a bad key
		group, shared := b.SharedAt(offset)
		r.markRow(storage.NewRowKey(r.resource, table, pk), group, shared)
		for _, alias := range r.Aliases {
			r.markRow(storage.NewRowKey(alias, table, pk), group, shared)
		}
		return nil
	})
}

func (r *lockRequest) markRow(row storage.RowKey, group string, shared bool) {
	if earlier, seen := r.Shared[row]; seen {
		shared = shared && earlier && group == r.Groups[row]
	}
	r.Shared[row] = shared
	if group != "" {
		r.Groups[row] = group
	}
}

// sharesWith reports whether the request can share the row with the holder of held.
func (r *lockRequest) sharesWith(held *storage.LockHeld) bool {
	return held.Holder.Shared && r.Shared[held.Key] && held.Holder.Group == r.Groups[held.Key]
}
