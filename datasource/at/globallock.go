package at

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/qiao-tx/qiao/datasource/image"
	"github.com/qiao-tx/qiao/datasource/meta"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
	"github.com/qiao-tx/qiao/datasource/wrap"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/rm"
)

// locksOnly stands in the place of an XID for work outside of a global transaction that
// respects the global locks. It is protected in the same way, but makes no branch: before
// it commits, the coordinator is asked whether other transactions hold the locks of its
// rows. It keeps the local locks of these rows meanwhile, so no branch can lock them in
// between: an AT branch changes its rows before it asks for their global locks.
const locksOnly = "no global transaction"

type globalLocksKey struct{}

// WithGlobalLocks returns a context whose work outside of a global transaction respects
// the global locks, as Java's @GlobalLock does.
func WithGlobalLocks(ctx context.Context) context.Context {
	return context.WithValue(ctx, globalLocksKey{}, true)
}

// WithoutGlobalLocks returns a context whose work outside of a global transaction ignores
// the global locks, whatever Config.GlobalLocks says.
func WithoutGlobalLocks(ctx context.Context) context.Context {
	return context.WithValue(ctx, globalLocksKey{}, false)
}

// scope is the XID that protects the work of ctx, locksOnly, or "" for work that goes to
// the driver as it is.
func (r *Resource) scope(ctx context.Context) string {
	if x := wrap.XID(ctx); x != "" {
		return x
	}
	wanted, set := ctx.Value(globalLocksKey{}).(bool)
	if wanted || !set && r.cfg.GlobalLocks {
		return locksOnly
	}
	return ""
}

// global tells what protects work with ctx: the local transaction that is open decides, if
// ctx does not contradict it.
func (c *conn) global(ctx context.Context) (string, error) {
	if c.tx == nil {
		return c.res.scope(ctx), nil
	}
	wanted, set := ctx.Value(globalLocksKey{}).(bool)
	switch c.tx.xid {
	case locksOnly:
		if _, err := wrap.Global(ctx, true, ""); err != nil || set && !wanted {
			return "", err
		}
		return locksOnly, nil
	case "":
		if wanted && wrap.XID(ctx) == "" {
			return "", fmt.Errorf("%w: it was begun without WithGlobalLocks; pass the context to BeginTx too", ErrMismatch)
		}
	}
	return wrap.Global(ctx, true, c.tx.xid)
}

// protection is global for a text. A migration outside of a global transaction needs none.
func (c *conn) protection(ctx context.Context, query string) (string, error) {
	if err := c.join(ctx); err != nil {
		return "", err
	}
	global, err := c.global(ctx)
	if global == locksOnly && !leavesSession(query) && c.changesSchema(query) {
		return "", nil
	}
	return global, err
}

// schemaVerbs begin statements that change the schema and no single rows.
var schemaVerbs = []string{"CREATE", "ALTER", "DROP", "RENAME", "COMMENT", "GRANT", "REVOKE", "ANALYZE", "VACUUM", "REINDEX", "OPTIMIZE"}

// changesSchema tells a text that has nothing else, and leaves the open local transaction
// as it is: MySQL would commit it.
func (c *conn) changesSchema(query string) bool {
	if c.tx != nil && c.res.cfg.Dialect == schema.MySQL {
		return false
	}
	verbs, err := sqlparse.Verbs(c.res.cfg.Dialect, query)
	return err == nil && len(verbs) > 0 && !slices.ContainsFunc(verbs, func(verb string) bool {
		word, _, _ := strings.Cut(verb, " ")
		return !slices.Contains(schemaVerbs, word)
	})
}

// unlocked tells a change, outside of a global transaction, of tables whose rows none can lock.
func (t *localTx) unlocked(ctx context.Context, st *sqlparse.Statement) bool {
	if t.xid != locksOnly || !changes(st.Kind) {
		return false
	}
	joined := st.Joined != nil && len(st.Joined.Tables) > 0
	if joined {
		for _, column := range st.Set {
			if _, err := t.owner(ctx, st.Joined.Tables, column); !errors.Is(err, meta.ErrNoPrimaryKey) {
				return false
			}
		}
	}
	return !slices.ContainsFunc(tablesOf(st), func(table *sqlparse.Statement) bool {
		if joined && st.Kind == sqlparse.Update && len(table.Set) == 0 {
			return false // it is only read
		}
		_, err := t.table(ctx, table)
		return !errors.Is(err, meta.ErrNoPrimaryKey)
	})
}

// free returns a *rm.LockConflict if another global transaction holds one of the rows.
// What a TCC try writes belongs to a global transaction, although AT does not undo it.
func (t *localTx) free(ctx context.Context, lockKey string) error {
	x := t.xid
	if x == locksOnly {
		x = cmp.Or(xid.Owner(ctx), t.belongsTo)
	}
	r := t.conn.res
	if c, ok := r.cfg.Coordinator.(rm.HoldingAwaiter); ok {
		return t.wanting(c.AwaitLocksHolding(ctx, x, protocol.TypeAT, r.id, lockKey, t.wait), x, lockKey)
	}
	return r.cfg.Coordinator.CheckLocks(ctx, x, protocol.TypeAT, r.id, lockKey)
}

// commitLocksOnly commits a transaction when check says that its rows are free.
func (t *localTx) commitLocksOnly(ctx context.Context, check func(context.Context) (int64, error)) error {
	if _, err := check(ctx); err != nil {
		t.abandon()
		return fmt.Errorf("check the global locks before the local COMMIT: %w", err)
	}
	if err := t.inner.Commit(); err != nil {
		t.abandon()
		return fmt.Errorf("commit: %w", wrap.NotRepeatable(err))
	}
	t.conn.tx = nil
	return nil
}

// explain adds a way out to the refusal of a statement.
func (c *conn) explain(ctx context.Context, err *error) {
	if !slices.ContainsFunc([]error{
		sqlparse.ErrUnsupported, sqlparse.ErrSyntax, ErrPrimaryKeyChanged, meta.ErrNoPrimaryKey, meta.ErrNotATable, image.ErrUnlockable,
	}, func(refusal error) bool { return errors.Is(*err, refusal) }) {
		return
	}
	global, _ := c.global(ctx)
	switch {
	case global == locksOnly:
		*err = fmt.Errorf("the global locks of the statement's rows cannot be checked: %w; "+
			"or pass a context of datasource.WithoutGlobalLocks: the statement then runs without regard to global locks", *err)
	case global != "" && c.res.cfg.Dialect != schema.SQLite:
		*err = fmt.Errorf("%w; or run the local transaction under XA, with Config.AlsoXA and a context of datasource.WithXA", *err)
	}
}
