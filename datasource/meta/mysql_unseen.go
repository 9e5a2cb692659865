package meta

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/internal/sqlerr"
)

// The catalogue hides triggers and foreign keys from users with few privileges. This file detects them indirectly.
//
// Before the server runs or explains a statement, it opens every table that the statement's triggers could use. MariaDB
// also opens the child tables of cascading foreign keys, and MySQL from 9.6 on opens the tables of all foreign keys.
// Any user can count the opened tables with the session's table cache counters.

// detectHiddenEffects looks for triggers and foreign keys that the catalogue hides
// from this user. It adds hidden triggers to t, and returns hidden cascades as
// hazards (reasons to refuse a statement). The counters reveal cascades on MariaDB and
// triggers on MySQL, so at most one of the two searches runs.
func detectHiddenEffects(ctx context.Context, conn Queryer, g grants, n tableName, t *schema.Table) (hazards []schema.Hazard, _ error) {
	counter := openCounter{conn: prefetching(conn), readOnly: n.readOnly}
	switch {
	case g.hidesCascades():
		hazards = counter.hiddenCascades(ctx, n, t)
	case g.hidesTriggers(t.Name):
		t.Triggers = append(t.Triggers, counter.hiddenTriggers(ctx, n, t)...)
	}
	if counter.err != nil {
		return nil, counter.err
	}
	if g.mariaDB && !counter.uncounted {
		return hazards, counter.suspectHiddenUpdates(ctx, g, n, t)
	}
	return hazards, suspectHiddenKeys(ctx, conn, g, n, t, true /* onDelete */, uniqueColumns(t))
}

// suspectHiddenKeys adds to t.Leftovers the statements that a foreign key of a hidden table could extend to its own rows: a change
// of the primary key, an UPDATE of one of columns and, if onDelete is set, a DELETE. It adds nothing if the user sees all tables
// of the database.
func suspectHiddenKeys(ctx context.Context, conn Queryer, g grants, n tableName, t *schema.Table, onDelete bool, columns []string) error {
	if n.readOnly || len(t.PrimaryKey) == 0 { // AT neither updates nor deletes the rows of a table without a key.
		return nil
	}
	if all, err := seesAllTables(ctx, conn, g, n); all || err != nil {
		return err
	}
	h := schema.Hazard{
		Delete: onDelete, KeyChange: true, Trigger: schema.Unseen,
		Reason: "this user cannot see all tables of the database, so their foreign keys may delete or change rows that are not in the images",
		Remedy: "grant this user SELECT on the whole database; " +
			"if no hidden table refers to this table, add " + t.Name + ".* to Config.TrustedTriggers",
	}
	t.Leftovers = append(t.Leftovers, h)
	h.Delete, h.KeyChange = false, false
	h.Update = true
	for _, h.Column = range columns {
		t.Leftovers = append(t.Leftovers, h)
	}
	return nil
}

// uniqueColumns returns the columns of a table's unique indexes, except those of its primary key, which programs often assign
// without changing them.
func uniqueColumns(t *schema.Table) (names []string) {
	for _, key := range t.Unique {
		for _, c := range key.Columns {
			if c.Name != "" && !t.IsKey(c.Name) {
				names = append(names, c.Name)
			}
		}
	}
	return names
}

// seesAllTables reports whether the catalogue shows the user the foreign keys of all tables in the database of n.
func seesAllTables(ctx context.Context, conn Queryer, g grants, n tableName) (bool, error) {
	if g.seesAllTables() {
		return true, nil
	}
	// A proxy may refuse SHOW GRANTS, and some servers leave out roles. So test it: the server tells only a user who may
	// read the whole database that a table is missing.
	_, err := conn.Query(ctx, "SELECT 1 FROM "+schema.MySQL.QuoteTable(n.schema, "qiao_no_such_table"))
	return sqlerr.NoTable(err), ignoreRefusal(err)
}

// suspectHiddenUpdates calls suspectHiddenKeys on MariaDB. It suspects the unique columns only if an UPDATE opens other tables,
// although no visible foreign key acts on updates.
func (oc *openCounter) suspectHiddenUpdates(ctx context.Context, g grants, n tableName, t *schema.Table) error {
	if g.seesAllTables() {
		return nil
	}
	var suspected []string
	if columns := uniqueColumns(t); len(columns) > 0 && len(t.Cascades(columns)) == 0 {
		table := schema.MySQL.QuoteTable(n.schema, n.table)
		opened := oc.countOpenedTables(ctx, "SELECT 1 FROM "+table, "UPDATE "+table+" SET "+schema.MySQL.Quote(columns[0])+" = NULL")
		if oc.err != nil {
			return oc.err
		}
		if opened[1] > opened[0] {
			suspected = columns
		}
	}
	return suspectHiddenKeys(ctx, oc.conn, g, n, t, false /* onDelete */, suspected)
}

func (g grants) seesAllTables() bool {
	return slices.ContainsFunc([]string{"SELECT", "INSERT", "UPDATE", "REFERENCES"}, func(privilege string) bool { return g.has(privilege, "*") })
}

func (g grants) hidesCascades() bool {
	return g.mariaDB && !slices.Contains(g.tables[""], "ALL PRIVILEGES")
}

func (g grants) hidesTriggers(table string) bool { return !g.mariaDB && !g.has("TRIGGER", table) }

// openCounter counts the tables that statements open. err holds the first error.
type openCounter struct {
	conn *prefetcher
	err  error
	// readOnly is set if the session cannot explain writes. All counts are then unknown.
	readOnly bool
	// uncounted is set if a count is unknown, because a proxy has spread the statements over several sessions.
	uncounted bool
	// countsTriggers is set if the server has separate counters for tables with triggers, as MySQL does from 9.1 on.
	// sawTriggers is set if these counters have increased.
	countsTriggers, sawTriggers bool
}

// hiddenTriggers returns a placeholder trigger named schema.Unseen, which represents
// the hidden triggers of t. The placeholder's Insert, Update and Delete are set for
// the statements that open more tables than a plain SELECT does. Even if none is
// set, there may be triggers that use no other table. hiddenTriggers returns nil
// only if the server's counters show that there are no triggers.
func (oc *openCounter) hiddenTriggers(ctx context.Context, n tableName, t *schema.Table) []schema.Trigger {
	table := schema.MySQL.QuoteTable(n.schema, n.table)
	writable := max(slices.IndexFunc(t.Columns, func(c schema.Column) bool { return !c.Generated }), 0)
	column := schema.MySQL.Quote(t.Columns[writable].Name)
	opened := oc.countOpenedTables(ctx, "SELECT 1 FROM "+table, // the baseline, above one if the server logs to a table
		"INSERT IGNORE INTO "+table+" ("+column+") SELECT NULL FROM DUAL", "UPDATE "+table+" SET "+column+" = NULL", "DELETE FROM "+table)
	baseline, byInsert, byUpdate, byDelete := opened[0], opened[1], opened[2], opened[3]
	aboveBaseline := func(count int64) bool { return baseline > 0 && count > baseline }
	trig := schema.Trigger{
		Name: schema.Unseen, Hidden: true,
		Insert: aboveBaseline(byInsert), Update: aboveBaseline(byUpdate), Delete: aboveBaseline(byDelete),
	}
	if oc.countsTriggers && !oc.sawTriggers {
		// The table has no triggers. A DELETE may still open other tables through a
		// hidden foreign key. Keep the placeholder for that case, unless visible
		// foreign keys can account for the opened tables.
		trig.Insert = false
		trig.Update = false
		if !trig.Delete || len(t.References) > 0 {
			return nil
		}
	}
	firesOnAllEvents := trig.Insert && trig.Update && trig.Delete
	if firesOnAllEvents && oc.err == nil {
		// Rule out pt-online-schema-change, which creates three triggers and a table named _<table>_new.
		var rows [][]any
		rows, oc.err = noLimitQueryer{oc.conn}.Query(ctx, "SELECT 1 FROM information_schema.tables"+inTable, n.schema, "_"+t.Name+"_new")
		if len(rows) > 0 {
			trig.Insert = false
			trig.Update = false
			trig.Delete = false
		}
	}
	return []schema.Trigger{trig}
}

// hiddenCascades returns a hazard if a DELETE on MariaDB opens more tables than the visible foreign keys explain.
func (oc *openCounter) hiddenCascades(ctx context.Context, n tableName, t *schema.Table) []schema.Hazard {
	table := schema.MySQL.QuoteTable(n.schema, n.table)
	// Together, these statements open the tables that the visible foreign keys account for.
	explaining := []string{"SELECT 1 FROM " + table}
	for _, key := range t.References {
		child := schema.MySQL.QuoteTable(key.Schema, key.Table)
		if key.OnDelete != schema.NoAction {
			explaining = append(explaining, "DELETE FROM "+child)
		}
		if key.OnDelete == schema.SetNull {
			explaining = append(explaining, "UPDATE "+child+" SET "+schema.MySQL.Quote(key.Columns[0])+" = NULL")
		}
	}
	counts := oc.countOpenedTables(ctx, append([]string{"DELETE FROM " + table}, explaining...)...)
	// Subtract the tables that are accounted for. Report nothing if none is left, or
	// if a count is unknown (zero).
	unexplained := counts[0]
	for _, explained := range counts[1:] {
		unexplained -= explained
		if explained == 0 || unexplained <= 0 {
			return nil
		}
	}
	return []schema.Hazard{{
		Delete: true, Trigger: schema.Unseen,
		Reason: "a foreign key of a table that this user cannot see may delete or change rows that are not in the images",
		Remedy: fmt.Sprintf("GRANT SELECT to this user on every table that refers to %s; "+
			"if a rollback need not restore their rows, add %[1]s.* to Config.TrustedTriggers", t.Name),
	}}
}

// countOpenedTables returns the number of tables that each statement opens, or 0 if
// that is unknown. The statements are only explained, not run. A count above one is
// measured two more times and the minimum is used, because the server also opens
// system tables while its caches are cold.
func (oc *openCounter) countOpenedTables(ctx context.Context, statements ...string) []int64 {
	lowest := oc.measure(ctx, statements)
	var repeated []string
	for i, statement := range statements {
		if lowest[i] > 1 {
			repeated = append(repeated, statement, statement)
		}
	}
	counts := oc.measure(ctx, repeated)
	for i := range lowest {
		if lowest[i] > 1 {
			lowest[i] = min(lowest[i], counts[0], counts[1])
			counts = counts[2:]
		}
	}
	return lowest
}

const openCountersQuery = "SHOW SESSION STATUS WHERE Variable_name LIKE 'Table_open_cache%' OR Variable_name = 'Com_show_status'"

// measure runs EXPLAIN once for each statement, and returns the number of tables that each has opened.
func (oc *openCounter) measure(ctx context.Context, statements []string) []int64 {
	if len(statements) == 0 || oc.readOnly {
		return make([]int64, len(statements))
	}
	explain := func(statement string) request { return request{sql: "EXPLAIN " + statement + " WHERE FALSE LIMIT 1"} }
	oc.conn.expect(request{sql: openCountersQuery})
	for _, statement := range statements {
		oc.conn.expect(explain(statement), request{sql: openCountersQuery})
	}

	counts := make([]int64, len(statements))
	before := oc.readCounters(ctx)
	for i := range statements {
		if oc.err != nil {
			break
		}
		_, err := explain(statements[i]).run(ctx, oc.conn)
		oc.err = ignoreRefusal(err)
		after := oc.readCounters(ctx)
		increase := func(name string) int64 { return after[name] - before[name] }
		// Com_show_status counts this session's SHOW STATUS statements, so it must
		// have grown by exactly one.
		oc.uncounted = oc.uncounted || increase("Com_show_status") != 1
		if increase("Com_show_status") == 1 { // otherwise a pool or a proxy has used several sessions
			counts[i] = increase("Table_open_cache_hits") + increase("Table_open_cache_misses")
			_, oc.countsTriggers = after["Table_open_cache_triggers_hits"]
			oc.sawTriggers = oc.sawTriggers || increase("Table_open_cache_triggers_hits")+increase("Table_open_cache_triggers_misses") > 0
		}
		before = after
	}
	return counts
}

// readCounters returns the result of openCountersQuery, by the name of the counter. It returns nil after an earlier
// error.
func (oc *openCounter) readCounters(ctx context.Context) map[string]int64 {
	if oc.err != nil {
		return nil
	}
	rows, err := oc.conn.Query(ctx, openCountersQuery)
	oc.err = ignoreRefusal(err)
	counters := map[string]int64{}
	for _, row := range rows {
		r := catalogueRow{values: row}
		counters[r.text(0)] = r.number(1)
	}
	return counters
}

// ignoreRefusal returns nil if err is an error response from a MySQL server or proxy, which is taken to mean that it
// does not support or allow the query. It returns all other errors unchanged, as well as transient errors and those of
// a read-only session, because the cache must not remember these as "nothing found".
func ignoreRefusal(err error) error {
	if sqlerr.MySQLNumber(err) == 0 || sqlerr.Transient(err) || isReadOnlyError(err) {
		return err
	}
	return nil
}

// isReadOnlyError is like sqlerr.ReadOnly, but excludes the other options that share the error number of --read-only,
// such as --skip-grant-tables.
func isReadOnlyError(err error) bool {
	const optionPrevents = 1290
	if sqlerr.MySQLNumber(err) == optionPrevents {
		return strings.Contains(err.Error(), "read-only")
	}
	return sqlerr.ReadOnly(err)
}
