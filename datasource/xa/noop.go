package xa

import (
	"context"
	"slices"
	"strings"

	"github.com/qiao-tx/qiao/datasource/meta"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
)

// This file finds out whether a handler's branch has changed nothing, so that it is no orphan if the handler fails.
// A branch that has changed a row costs no query.

// noOp is a write that has changed nothing, unless triggers or functions have.
type noOp struct {
	query string
	// rewrites means that it has given rows the values that they had. Otherwise it has affected none.
	rewrites bool
}

// maxNoOps bounds the different ones that a branch remembers.
const maxNoOps = 16

// noteWrite follows each statement of the branch.
func (t *localTx) noteWrite(st *statement) {
	d := t.conn.res.cfg.Dialect
	if t.changed || t.op == nil || !t.caller.OwesReceipt() || !st.writes && !mayWrite(d, st.query) {
		return
	}
	write := noOp{query: st.query, rewrites: !affectsNoRow(st)}
	switch {
	case write.rewrites && (sqlparse.Verb(d, st.query) != "UPDATE" || !sqlparse.AssignsNothing(d, st.query)):
		t.changed = true
	case slices.Contains(t.noOps, write):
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

// hasChangedNothing precedes the prepare. It is false unless that is certain.
func (t *localTx) hasChangedNothing(ctx context.Context) bool {
	r, s := t.conn.res, t.conn.session
	if t.changed || len(t.noOps) == 0 || r.switchesDatabases.Load() {
		return false
	}
	if r.cfg.Dialect == schema.PostgreSQL {
		// Without an id the transaction ends as read-only. The savepoint keeps an error of the catalogue from aborting it.
		assigned, err := queryInt(ctx, s, "SELECT (txid_current_if_assigned() IS NOT NULL)::int")
		if err != nil || assigned == 0 || s.exec(ctx, "SAVEPOINT qiao_noop") != nil {
			return false
		}
		defer func() { _ = s.exec(ctx, "ROLLBACK TO SAVEPOINT qiao_noop") }() // after a failure, the prepare fails too
	}
	return !slices.ContainsFunc(t.noOps, func(write noOp) bool { return t.mayHaveSideEffects(ctx, write) })
}

func (t *localTx) mayHaveSideEffects(ctx context.Context, write noOp) bool {
	r := t.conn.res
	st := parseWrite(r.cfg.Dialect, write.query)
	if st == nil {
		return true
	}
	table, err := r.tables.Current(ctx, t.conn.session, st.Schema, st.Table, meta.NeedTable)
	if err != nil || slices.ContainsFunc(table.Hazards, func(h schema.Hazard) bool { return h.Rule }) {
		return true
	}
	if write.rewrites && table.UpdatesMore() {
		return true
	}
	return slices.ContainsFunc(table.Triggers, func(trigger schema.Trigger) bool {
		if write.rewrites { // the trigger may assign other columns
			return trigger.Update || trigger.Hidden
		}
		fires := trigger.Update || st.Kind != sqlparse.Update && (trigger.Insert || trigger.Delete)
		return fires && !trigger.Local && !trigger.ReadOnly
	})
}

// parseWrite returns nil unless a text is one INSERT, UPDATE or DELETE of one table, and calls no function that may be stored.
func parseWrite(d schema.Dialect, query string) *sqlparse.Statement {
	if !slices.Contains([]string{"INSERT", "UPDATE", "DELETE"}, sqlparse.Verb(d, query)) {
		return nil
	}
	var st *sqlparse.Statement
	var err error
	switch {
	case d != schema.MySQL:
		st, err = sqlparse.Parse(d, query)
	case sqlparse.MySQL == nil, strings.Contains(query, `\`): // whose meaning depends on the session's mode
		return nil
	default:
		st, err = sqlparse.MySQL.Parse(query, 0)
	}
	if err != nil || st.Joined != nil || len(st.Calls) > 0 {
		return nil
	}
	return st
}
