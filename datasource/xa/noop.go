package xa

import (
	"context"
	"slices"
	"strings"

	"github.com/qiao-tx/qiao/datasource/meta"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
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
	if t.changed || t.op == nil || !t.caller.OwesReceipt() { // op is nil before the first write. Only a handler owes a receipt.
		return
	}
	if !st.knownToWrite && !mayWrite(d, st.query) {
		return
	}
	write := noOp{query: st.query, rewrites: !affectsNoRow(st)}
	assignsNothing := func() bool { return sqlparse.Verb(d, st.query) == "UPDATE" && sqlparse.AssignsNothing(d, st.query) }
	switch {
	case write.rewrites && !assignsNothing():
		t.changed = true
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
	var st *sqlparse.Statement
	var err error
	switch {
	case d != schema.MySQL:
		st, err = sqlparse.Parse(d, query)
	case sqlparse.MySQL == nil, strings.Contains(query, `\`): // a backslash's meaning depends on the session's mode
		return nil
	default:
		st, err = sqlparse.MySQL.Parse(query, 0)
	}
	if err != nil {
		return nil
	}
	if st.Joined != nil || len(st.Calls) > 0 {
		return nil
	}
	return st
}
