package at

import (
	"context"

	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/wrap"
	"github.com/qiao-tx/qiao/protocol/xid"
)

// join binds a local transaction that has run nothing yet to the global transaction of ctx, or to its WithGlobalLocks.
// Frameworks such as go-zero call Begin themselves, and pass the context to statements only. The commit keeps the
// context of BeginTx, because that of a statement may end with the statement.
func (c *conn) join(ctx context.Context) error {
	t := c.tx
	if t == nil || !t.joinable || wrap.XID(ctx) == "" && ctx.Value(globalLocksKey{}) != true {
		return nil
	}
	deferred := t.dialect() == schema.SQLite && t.xid == "" && !t.readOnly
	t.xid, t.belongsTo, t.joinable = c.res.scope(ctx), xid.Owner(ctx), false
	if !deferred {
		return nil
	}
	if t.lost = t.inner.Rollback(); t.lost == nil {
		t.lost = t.beginImmediate(ctx)
	}
	return t.lost
}

// use notes that a statement runs. No image would cover it if the local transaction joined afterwards.
func (c *conn) use() {
	if c.tx != nil {
		c.tx.joinable = false
	}
}
