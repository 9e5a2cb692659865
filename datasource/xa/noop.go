package xa

import (
	"context"
	"database/sql"
	"slices"
	"strings"

	"github.com/qiao-tx/qiao/datasource/meta"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
	"github.com/qiao-tx/qiao/datasource/wrap"
)

// This file detects XA branches that have changed nothing. That matters for the
// branches of a request handler, whose reply tells the caller which work was done
// (the receipt). If the handler fails, its prepared branches count as orphans: work
// that would commit although the caller does not know of it. Orphans can make the
// global transaction roll back. A branch without changes is harmless, and should not
// count. Branches that have clearly changed a row need no extra query.

// noOp is a write statement that has changed nothing, unless it did so through triggers or functions.
type noOp struct {
	query string
	// rewrites is true if the statement set rows to the values that they already had, as SET n = n does. It is false if
	// the statement affected no rows.
	rewrites bool
}

// maxNoOps limits the number of distinct no-op writes that a branch remembers. With more, the branch counts as changed.
const maxNoOps = 16

// noteWrite is called after each statement. For a write in a handler's branch, it either adds the statement to t.noOps
// or sets t.changed.
func (t *localTx) noteWrite(st *statement) {
	d := t.conn.res.cfg.Dialect
	if !t.caller.OwesReceipt() { // Only a handler owes a receipt.
		return
	}
	if !st.knownToWrite && !mayWrite(d, st.query) {
		if !slices.Contains(t.queries, st.query) {
			t.queries = append(t.queries, st.query)
		}
		return
	}
	write := noOp{query: st.query, rewrites: !affectsNoRow(st)}
	assignsNothing := func() bool { return sqlparse.Verb(d, st.query) == "UPDATE" && sqlparse.AssignsNothing(d, st.query) }
	switch {
	case write.rewrites && !assignsNothing():
		t.changed, t.hasNewChange = true, true
	case slices.Contains(t.noOps, write): // already recorded
	case len(t.noOps) == maxNoOps:
		t.changed = true
	default:
		t.noOps = append(t.noOps, write)
	}
}

func affectsNoRow(st *statement) bool {
	if st.result == nil {
		return false
	}
	n, err := st.result.RowsAffected()
	return err == nil && n == 0
}

// hasChangedNothing reports whether the branch has certainly changed nothing. It is called before the prepare, and
// returns false when in doubt.
func (t *localTx) hasChangedNothing(ctx context.Context) bool {
	r := t.conn.res
	s := t.conn.session
	if t.changed || len(t.noOps) == 0 || r.switchesDatabases.Load() {
		return false
	}
	if r.cfg.Dialect == schema.PostgreSQL {
		// A transaction without an id has written nothing. It needs no check,
		// because it will be committed as read-only instead of being prepared. The
		// savepoint keeps a failed catalog query from aborting the transaction.
		assigned, err := queryInt(ctx, s, "SELECT (txid_current_if_assigned() IS NOT NULL)::int")
		if err != nil || assigned == 0 {
			return false
		}
		if err := s.exec(ctx, "SAVEPOINT qiao_noop"); err != nil {
			return false
		}
		defer func() { _ = s.exec(ctx, "ROLLBACK TO SAVEPOINT qiao_noop") }() // if this fails, the prepare fails too
	}
	return !slices.ContainsFunc(t.noOps, func(write noOp) bool { return t.mayHaveSideEffects(ctx, write) })
}

// mayHaveHiddenWrites reports whether a statement that looks like a read may have changed rows.
func (t *localTx) mayHaveHiddenWrites(ctx context.Context) bool {
	return len(t.queries) > 0 && t.conn.res.db.viewsMayWrite(ctx, t)
}

// viewsMayWrite looks for the lock that a write takes on its table. If the branch has a write that changed nothing,
// that lock proves nothing, and any view counts.
func (d *postgresDatabase) viewsMayWrite(ctx context.Context, t *localTx) bool {
	condition := "mode NOT IN ('AccessShareLock', 'RowShareLock')"
	if t.wrote {
		condition = "relkind = 'v'"
	}
	found, err := queryInt(ctx, t.conn.session, "SELECT COUNT(*) FROM pg_catalog.pg_locks JOIN pg_catalog.pg_class c ON c.oid = relation "+
		"WHERE pid = pg_backend_pid() AND relnamespace <> 'pg_catalog'::regnamespace AND "+condition)
	return err != nil || found > 0
}

// viewsMayWrite opens each view of the queries in a read-only transaction. The server refuses that if the view's
// functions contain a write, even if they do not run.
func (d *mysqlDatabase) viewsMayWrite(ctx context.Context, t *localTx) bool {
	r := t.conn.res
	if sqlparse.MySQL == nil || r.switchesDatabases.Load() {
		return true
	}
	for _, query := range t.queries {
		if !readVerbs[sqlparse.Verb(schema.MySQL, query)] {
			continue
		}
		names, _, err := sqlparse.MySQL.Names(query, 0)
		if err != nil || slices.ContainsFunc(names, func(name string) bool { return r.isWritingView(ctx, name) }) {
			return true
		}
	}
	return false
}

// isWritingView reports whether a name of MySQL, such as "spent" or "shop.spent", may be a view whose functions write.
func (r *Resource) isWritingView(ctx context.Context, name string) bool {
	database, table := "", name
	if before, after, qualified := strings.Cut(name, "."); qualified {
		database, table = before, after
	}
	if _, err := r.tables.Lookup(ctx, sqlQueryer{r.pool}, "" /* path */, database, table); err == nil {
		return false
	}
	tx, err := r.pool.BeginTx(ctx, &sql.TxOptions{ReadOnly: true})
	if err != nil {
		return true
	}
	defer func() { _ = tx.Rollback() }() // it has only read
	_, err = tx.ExecContext(ctx, "SELECT * FROM "+schema.MySQL.QuoteTable(database, table)+" LIMIT 0")
	return err != nil && wrap.MySQLNumber(err) != mysqlNoTable // The name may be that of a WITH query.
}

// mayHaveSideEffects reports whether a no-op write may have changed data after all, for example through a trigger or a
// rule. It reads the table's schema, and returns true when in doubt.
func (t *localTx) mayHaveSideEffects(ctx context.Context, write noOp) bool {
	r := t.conn.res
	st := parseWrite(r.cfg.Dialect, write.query)
	if st == nil {
		return true
	}
	table, err := r.tables.Current(ctx, t.conn.session, st.Schema, st.Table, meta.NeedTable)
	if err != nil {
		return true
	}
	if slices.ContainsFunc(table.Hazards, func(h schema.Hazard) bool { return h.Rule }) {
		return true
	}
	if write.rewrites && table.UpdatesMore() {
		return true
	}
	// If the statement rewrote rows, any UPDATE trigger or unreadable trigger may
	// have changed them. If it affected no rows, only triggers that can write other
	// rows matter.
	return slices.ContainsFunc(table.Triggers, func(trigger schema.Trigger) bool {
		if write.rewrites { // the trigger may assign other columns
			return trigger.Update || trigger.Hidden
		}
		fires := trigger.Update || (st.Kind != sqlparse.Update && (trigger.Insert || trigger.Delete))
		return fires && !trigger.Local && !trigger.ReadOnly
	})
}

// parseWrite parses query if it is a single INSERT, UPDATE or DELETE on one table, and calls no function that may be a
// stored function. Otherwise it returns nil.
func parseWrite(d schema.Dialect, query string) *sqlparse.Statement {
	if !slices.Contains([]string{"INSERT", "UPDATE", "DELETE"}, sqlparse.Verb(d, query)) {
		return nil
	}
	if d == schema.MySQL && strings.Contains(query, `\`) { // a backslash's meaning depends on the session's mode
		return nil
	}
	st := parseAny(d, query)
	if st == nil || st.Joined != nil || len(st.Calls) > 0 {
		return nil
	}
	return st
}
