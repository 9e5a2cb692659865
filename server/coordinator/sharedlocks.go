package coordinator

import (
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/storage"
)

// maxSharedKey caps a lock key with shared rows. The store keeps longer ones as a whole, which it cannot share.
const maxSharedKey = 32 << 10

// maxLockGroups caps the text of a request's groups, which is read for each row.
const maxLockGroups = 1 << 10

// sharing returns what is granted of a shared prefix and of groups. In any doubt that is nothing: exclusive locks.
func (c *Coordinator) sharing(lockKey string, prefix int, groups protocol.LockGroups) (int, protocol.LockGroups) {
	if prefix == 0 && groups == "" || prefix > len(lockKey) || len(lockKey) >= maxSharedKey || !storage.SharesLocks(c.cfg.Store) {
		return 0, ""
	}
	last := prefix
	for end := range groups.All() {
		if end <= last || end > len(lockKey) {
			return prefix, ""
		}
		last = end
	}
	if last == prefix || len(groups) > maxLockGroups || !storage.GroupsLocks(c.cfg.Store) {
		return prefix, ""
	}
	return prefix, groups
}

// sharingQuery answers ext.AskSharing.
func (c *Coordinator) sharingQuery(reply Replier) {
	var head map[string]string
	if storage.SharesLocks(c.cfg.Store) {
		head = ext.OpAskSharing.Confirm(nil)
	}
	reply(&protocol.GlobalLockQueryResult{TxResult: protocol.OK(), Lockable: true}, head)
}

// share marks the rows that the lock key names only as shared, and within one group.
func (r *lockRequest) share(prefix int, groups protocol.LockGroups) {
	b := storage.Branch{Shared: prefix, Groups: groups}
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
	if earlier, named := r.Shared[row]; named {
		shared = shared && earlier && group == r.Groups[row]
	}
	r.Shared[row] = shared
	if group != "" {
		r.Groups[row] = group
	}
}

// sharesWith reports whether the request may have a row together with its holder.
func (r *lockRequest) sharesWith(held *storage.LockHeld) bool {
	return held.Holder.Shared && r.Shared[held.Key] && held.Holder.Group == r.Groups[held.Key]
}
