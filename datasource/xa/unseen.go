package xa

import (
	"cmp"
	"context"
	"database/sql"
	"fmt"
	"slices"
	"strings"

	"github.com/qiao-tx/qiao/datasource/meta"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
	"github.com/qiao-tx/qiao/datasource/wrap"
	"github.com/qiao-tx/qiao/internal/sqlctx"
)

// This file refuses a statement that would miss the writes of another branch of its global transaction, such as the
// branch of an earlier call. The database hides those writes until phase two. So the changed rows are rebuilt from the
// footprints of that branch (changedrows.go), and another session tests whether the statement looks for one of them.

// search describes how a statement selects rows of one table.
type search struct {
	// of holds the table, and the equalities that its rows must satisfy.
	of *sqlparse.Statement
	// head and tail make a query for the rows, with a result column to be put between them. head is "" if there is no
	// such query.
	head, tail string
	args       []any
	// reads is set if the statement only reads the rows.
	reads *sqlparse.Reads
}

// refuseUnseen returns ErrSelfDeadlock if st may need rows that another branch of this process has changed in global
// transaction xid. own is the branch of st, or nil.
func (r *Resource) refuseUnseen(ctx context.Context, xid string, own *branch, st *statement) error {
	siblings := r.siblings(xid, own)
	if len(siblings) == 0 || sqlctx.AllowsDirty(ctx) || sqlctx.IsBookkeeping(ctx) {
		return nil
	}
	writes := map[string][]footprint{}
	for _, b := range siblings {
		for _, f := range b.footprints() {
			for _, table := range f.writtenTables(r.cfg.Dialect) {
				writes[table] = append(writes[table], f)
			}
		}
	}
	wanted := footprintOf(st)
	for table, writes := range writes {
		for _, s := range wanted.searchesIn(r.cfg.Dialect, table) {
			found, err := r.findsChangedRow(ctx, s, wanted, writes)
			if err != nil { // The table may have been altered.
				r.tables.Invalidate(s.of.Schema, s.of.Table)
				found, err = r.findsChangedRow(ctx, s, wanted, writes)
			}
			switch {
			case ctx.Err() != nil:
				return ctx.Err()
			case err != nil:
				return fmt.Errorf("%w (table %s; its rows could not be compared: %v)", ErrSelfDeadlock, table, err)
			case found:
				return fmt.Errorf("%w (table %s)", ErrSelfDeadlock, table)
			}
		}
	}
	return nil
}

// writtenTables returns the unqualified names of the tables that the statement visibly changes.
func (f footprint) writtenTables(d schema.Dialect) []string {
	if f.query == "" {
		return f.tables
	}
	tables, _ := sqlparse.WrittenTables(d, f.query)
	for i, table := range tables {
		tables[i] = table[strings.LastIndex(table, ".")+1:]
	}
	return tables
}

// parseAny parses a statement in either dialect. It returns nil if that fails.
func parseAny(d schema.Dialect, query string) (st *sqlparse.Statement) {
	var err error
	switch {
	case d != schema.MySQL:
		st, err = sqlparse.Parse(d, query)
	case sqlparse.MySQL != nil:
		st, err = sqlparse.MySQL.Parse(query, 0)
	}
	if err != nil {
		return nil
	}
	return st
}

// searchesIn returns the searches of a statement in one table. A statement that cannot be analysed may need any row.
func (f footprint) searchesIn(d schema.Dialect, table string) (found []search) {
	if !sqlparse.Mentions(d, 0, f.query, table) {
		return nil
	}
	anyRow := []search{{of: &sqlparse.Statement{Table: table}}}
	st := parseAny(d, f.query)
	if st == nil {
		return anyRow
	}
	reads, err := sqlparse.ReadsOf(d, 0, f.query, st.Kind)
	switch {
	case err != nil:
		return anyRow
	case reads == nil, reads.SkipsLocked:
		return nil
	}
	if st.Kind == sqlparse.Update || st.Kind == sqlparse.Delete {
		if st.Joined != nil || st.Wrapped != nil {
			return anyRow
		}
		tail := " FROM " + d.QuoteTable(st.Schema, st.Table) + " " + d.Quote(st.Qualifier()) + " WHERE " + conditionOf(st)
		found = append(found, search{of: st, head: "SELECT ", tail: tail, args: f.argsAt(st.Where.Params)})
	}
	for _, query := range reads.Selects {
		for _, of := range query.Tables {
			s := search{of: of}
			if st.Kind == sqlparse.Read {
				s.reads = reads
			}
			if keys := cmp.Or(query.PlainKeys, query.Keys); reads.Refusal == nil && keys != nil {
				s.head, s.tail, s.args = keys.Head, keys.Tail, f.args
				if !query.Inline {
					s.args = f.argsAt(query.Params)
				}
			}
			found = append(found, s)
		}
	}
	return slices.DeleteFunc(found, func(s search) bool { return !strings.EqualFold(s.of.Table, table) })
}

// conditionOf returns the WHERE of an UPDATE or DELETE.
func conditionOf(st *sqlparse.Statement) string {
	if st.Where.SQL == "" {
		return "TRUE"
	}
	return st.Where.SQL
}

// argsAt returns the arguments at the given positions. A missing argument is unknown.
func (f footprint) argsAt(positions []int) (args []any) {
	for _, i := range positions {
		args = append(args, f.valueOf(sqlparse.Value{Kind: sqlparse.ValueParam, Param: i}))
	}
	return args
}

// findsChangedRow reports whether search s of statement wanted may find a row before or after one of the writes.
func (r *Resource) findsChangedRow(ctx context.Context, s search, wanted footprint, writes []footprint) (bool, error) {
	ctx, cancel := context.WithTimeout(ctx, cleanupTimeout)
	defer cancel()
	// On MySQL, reading a schema takes locks that a read-only transaction refuses.
	table, err := r.tables.Lookup(ctx, sqlQueryer{r.pool}, "" /* path */, s.of.Schema, s.of.Table)
	if err != nil {
		return false, err
	}
	tx, err := r.pool.BeginTx(ctx, &sql.TxOptions{ReadOnly: true})
	if err != nil {
		return false, err
	}
	defer func() { _ = tx.Rollback() }() // it has only read
	c := comparison{dialect: r.cfg.Dialect, conn: sqlQueryer{tx}, table: table, search: s, wanted: wanted}
	for _, write := range writes {
		st := parseAny(c.dialect, write.query)
		if st != nil && st.Schema != "" && s.of.Schema != "" && st.Schema != s.of.Schema {
			continue
		}
		if s.reads != nil && st != nil && st.Kind == sqlparse.Update && st.Joined == nil && st.Wrapped == nil &&
			!slices.ContainsFunc(st.Set, func(column string) bool { return s.reads.MayRead(s.of.Qualifier(), column) }) {
			continue
		}
		rows, ok := changedRowsOf(c.table, write, st)
		if !ok {
			return true, nil
		}
		if found, err := c.mayFind(ctx, rows); found || err != nil {
			return found, err
		}
	}
	return false, nil
}

// comparison tests one search against changed rows.
type comparison struct {
	dialect schema.Dialect
	conn    meta.Queryer
	table   *schema.Table
	search  search
	wanted  footprint
}

// mayFind reports whether the search may find one of the rows. It first tests only the search's equalities, which is
// enough for most statements. Then it runs the whole search, with the rows in place of the table.
func (c comparison) mayFind(ctx context.Context, rows changedRows) (bool, error) {
	d := c.dialect
	q := &queryBuilder{dialect: d}
	query := "SELECT 1 FROM (" + rows.query(q) + ") changed WHERE TRUE"
	for _, equality := range c.search.of.Equalities {
		column, isColumn := c.table.Column(equality.Column)
		values := c.wanted.valuesOf(equality.Values)
		switch {
		case !isColumn || slices.ContainsFunc(values, isUnknown):
		case !rows.unknown[column.Name]:
			query += " AND " + d.Quote(column.Name) + " IN (" + q.bindAll(values) + ")"
		case rows.inserted && c.table.IsUnique(column.Name): // A new row cannot have the key of an existing row.
			existing := &queryBuilder{dialect: d}
			found, err := c.conn.Query(ctx, "SELECT 1 FROM "+c.table.Quoted(d)+" WHERE "+d.Quote(column.Name)+" IN ("+existing.bindAll(values)+")", existing.args...)
			if err != nil || len(found) == len(values) {
				return false, err
			}
		}
	}
	found, err := c.conn.Query(ctx, query+" LIMIT 1", q.args...)
	if err != nil || len(found) == 0 {
		return false, err
	}

	s := c.search
	if s.head == "" {
		return true, nil
	}
	for column := range rows.unknown {
		if sqlparse.Mentions(d, 0, s.tail, column) {
			return true, nil
		}
	}
	q = &queryBuilder{dialect: d}
	query = "WITH " + d.Quote(s.of.Table) + " AS (" + rows.query(q) + ") " +
		q.embed(s.head+d.Quote(s.of.Qualifier())+"."+changedMark+s.tail, s.args)
	found, err = c.conn.Query(ctx, query, q.args...)
	return slices.ContainsFunc(found, func(row []any) bool { return row[len(row)-1] != nil }), err
}

// sqlQueryer implements meta.Queryer for a pool or a transaction of database/sql.
type sqlQueryer struct {
	db interface {
		QueryContext(context.Context, string, ...any) (*sql.Rows, error)
	}
}

func (q sqlQueryer) Query(ctx context.Context, query string, args ...any) ([][]any, error) {
	rows, err := q.db.QueryContext(ctx, query, args...)
	if err != nil {
		return nil, err
	}
	return wrap.ScanAll(rows)
}
