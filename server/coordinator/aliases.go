package coordinator

import (
	"context"

	"github.com/qiao-tx/qiao/storage"
)

func (c *Coordinator) aliases(resource string) []string {
	if c.cfg.Aliases == nil {
		return nil
	}
	return c.cfg.Aliases(resource)
}

// checkAliases returns the conflict with a lock that is stored under another id of the same database. Locks keep the id
// of their branch, because Seata's coordinators and earlier releases look for them there.
//
// The check need not be atomic with a registration: a client holds the rows that it has changed in its database until it
// is answered, so two such registrations of one row do not overlap.
func (r *lockRequest) checkAliases(ctx context.Context) error {
	for _, alias := range r.c.aliases(r.resource) {
		rows, err := storage.RowKeys(alias, r.lockKey)
		if err == nil {
			err = r.c.cfg.Store.CheckLocks(ctx, r.XID, rows)
		}
		if err != nil {
			return err
		}
	}
	return nil
}
