package coordinator

import (
	"context"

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
		row := storage.NewRowKey(r.resource, table, pk)
		group, shared := b.SharedAt(offset)
		if earlier, named := r.Shared[row]; named {
			shared = shared && earlier && group == r.Groups[row]
		}
		r.Shared[row] = shared
		if group != "" {
			r.Groups[row] = group
		}
		return nil
	})
}

// checkLocks returns the conflict that a registration of the same rows would meet in the store.
func (r *reservation) checkLocks(ctx context.Context) error {
	if err := r.checkAliases(ctx); err != nil {
		return err
	}
	if r.Shared == nil && r.c.queue == nil {
		return r.c.cfg.Store.CheckLocks(ctx, r.m.XID, r.Rows)
	}
	for i, row := range r.Rows { // a store that shares locks, or writes in order, is in memory
		err := r.c.cfg.Store.CheckLocks(ctx, r.m.XID, r.Rows[i:i+1])
		if held := lockHeld(err); held != nil && (held.Holder.Shared && r.Shared[row] && held.Holder.Group == r.Groups[row] || r.c.locks.releasing(held)) {
			continue
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// checkLocks differs from a reservation's in that it never anticipates a commit.
func (q *lockQuestion) checkLocks(rows []storage.RowKey) error {
	if err := q.checkAliases(context.Background()); err != nil {
		return err
	}
	if q.Shared == nil {
		return q.c.cfg.Store.CheckLocks(context.Background(), q.XID, rows)
	}
	for i, row := range rows {
		err := q.c.cfg.Store.CheckLocks(context.Background(), q.XID, rows[i:i+1])
		if held := lockHeld(err); err != nil && (held == nil || !q.Shared[row] || !held.Holder.Shared || held.Holder.Group != "") {
			return err
		}
	}
	return nil
}
