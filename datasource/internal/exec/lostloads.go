package exec

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/qiao-tx/qiao/datasource/internal/rollback"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
	"github.com/qiao-tx/qiao/internal/callfault"
	"github.com/qiao-tx/qiao/internal/sqlctx"
	"github.com/qiao-tx/qiao/internal/txstack"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/xid"
)

// AT prevents a lost update only if the query that loads the value has the transaction's context. This file warns
// about a "lost load": a query without that context, whose value the same goroutine then overwrites with the context.
// A query without the context is not reported by itself, because it may fill a cache of settings.

// noteLoad remembers a query that runs outside of any global transaction, unless its context allows that explicitly.
func (c *Conn) noteLoad(ctx context.Context, scope Scope, query string) {
	if scope.XID != "" || !c.source.CommittedReads {
		return
	}
	if verb := sqlparse.Verb(c.dialect.ID(), query); verb != "SELECT" && verb != "WITH" {
		return
	}
	allowsDirty := sqlctx.AllowsDirty(ctx) || (c.tx != nil && c.tx.allowsDirty)
	if allowsDirty || ctx.Value(xid.ContextKey) != nil || sqlctx.IsBookkeeping(ctx) {
		return
	}
	txstack.NoteLoad(c.source.ResourceID, query)
}

const lostLoadRemedy = "pass the transaction's context to the query (in GORM, with WithContext); " +
	"if no write depends on it, pass a context of datasource.AllowDirty"

// loadsWithoutContext yields the queries that noteLoad has remembered for this goroutine and database, with their times.
func (c *Conn) loadsWithoutContext(yield func(*sqlparse.Reads, time.Time) bool) {
	for _, load := range txstack.Loads() {
		if load.ResourceID != c.source.ResourceID {
			continue
		}
		if st, err := c.parseCached(load.SQL); err == nil && st.Reads != nil && !yield(st.Reads, load.At) {
			return
		}
	}
}

// refuseLostLoads fails a branch with repeatable reads if it changes a table that was queried without the context. At
// that level, relative changes and inserts may depend on a query too.
func (t *Tx) refuseLostLoads() error {
	if !t.state.Scope().Repeatable() {
		return nil
	}
	isChanged := func(from *sqlparse.Statement) bool {
		return slices.ContainsFunc(t.journal.Changes(), func(c rollback.Change) bool { return namesTable(from, c.Table) })
	}
	for reads := range t.conn.loadsWithoutContext {
		if slices.ContainsFunc(reads.Selects, func(sel sqlparse.Select) bool { return slices.ContainsFunc(sel.Tables, isChanged) }) {
			return fmt.Errorf("%w: the query [%s] ran without the context; %s",
				protocol.ErrCannotValidate, protocol.Truncate(reads.Summary, maxLoggedQuery), lostLoadRemedy)
		}
	}
	return nil
}

func namesTable(from *sqlparse.Statement, table *schema.Table) bool {
	otherSchema := from.Schema != "" && table.Schema != "" && from.Schema != table.Schema
	return !otherSchema && strings.EqualFold(from.Table, table.Name)
}

// reportLostLoads reports the lost loads of a branch to the log and to txtest. Call it before the branch's rows are
// noted as held.
func (t *Tx) reportLostLoads(ctx context.Context) {
	s := t.conn.source
	for reads, at := range t.conn.loadsWithoutContext {
		column := t.overwrittenColumn(reads, at)
		if column == "" {
			continue
		}
		statement := protocol.Truncate(reads.Summary, maxLoggedQuery)
		callfault.LostLoad(t.state.Scope().XID, statement)
		if alreadyWarned := s.warnedLoads.swap(statement, true); alreadyWarned {
			continue
		}
		s.Warnings.WarnContext(ctx, "a global transaction overwrites a column that it has loaded without its context, so it can lose an update",
			"column", column, "statement", statement, "resource", protocol.HideCredentials(s.ResourceID),
			"remedy", lostLoadRemedy)
	}
}

// overwrittenColumn returns a column, as "table.column", that a query has returned at loadedAt and that the transaction
// has since overwritten without protection. It returns "" if there is none.
func (t *Tx) overwrittenColumn(reads *sqlparse.Reads, loadedAt time.Time) string {
	var tables []*sqlparse.Statement
	for _, sel := range reads.Selects {
		if !sel.Counts {
			tables = append(tables, sel.Tables...)
		}
	}
	for o := range t.journal.OverwritesAfter(loadedAt) {
		returns := func(from *sqlparse.Statement) bool {
			return namesTable(from, o.Table) && reads.Returns(from.Qualifier(), o.Column)
		}
		if slices.ContainsFunc(tables, returns) && !t.locks.Guards(o.Table, o.Row) {
			return o.Table.Name + "." + o.Column
		}
	}
	return ""
}
