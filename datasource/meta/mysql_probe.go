package meta

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"

	"github.com/go-sql-driver/mysql"

	"github.com/qiao-tx/qiao/datasource/schema"
)

// mysqlCounters stands in for queries that are too slow for every transaction, or would start its snapshot.
//
// DDL evicts a table's definition from the server's cache, and the probe's lock loads it again. So while the numbers
// of cached and of loaded definitions stand still, no DDL has taken effect. The counters of statements move far less
// often, but when a statement starts, not when it ends.
const mysqlCounters = `SHOW GLOBAL STATUS WHERE Variable_name IN ('Com_alter_table', 'Com_create_table', 'Com_drop_table',
	'Com_rename_table', 'Open_table_definitions', 'Opened_table_definitions')`

// mysqlCacheCounters returns the last two of mysqlCounters, from MySQL 8.0 on, for two thirds of the cost. The table needs
// no privilege, and works while the Performance Schema is off.
const mysqlCacheCounters = `SELECT /*!80000 variable_name, variable_value, */ 0 /*!80000 FROM performance_schema.global_status
	WHERE variable_name IN ('Open_table_definitions', 'Opened_table_definitions') */ LIMIT 2`

// ManyTables is the size of a database from which scanning it may itself move those counters: the server's cache
// holds 400 definitions at least.
const ManyTables = 300

func (m *mysqlReader) watch(ctx context.Context, conn *prefetcher, n name, readAhead bool) (*watch, error) {
	table := schema.MySQL.QuoteTable(n.schema, n.table)
	w := &watch{name: n, lock: "SELECT 1 FROM " + table + " LIMIT 0 FOR UPDATE", imageLocks: true, bySession: true}
	listings := []string{mysqlListing(n, "triggers", "event_object_schema", "event_object_table",
		"trigger_name, event_manipulation, action_timing, action_order, UNIX_TIMESTAMP(created), action_statement")}
	// From 8.0 on, information_schema is in InnoDB. MariaDB skips the comment, and a proxy may make up VERSION().
	version := request{sql: "SELECT 0 /*!80000 + 1 */ LIMIT 1"}
	// The first query of information_schema may start a snapshot, so it follows the indicators that ignore snapshots.
	conn.expect(version, request{sql: "SHOW CREATE TABLE " + table}, request{sql: mysqlCounters}, request{sql: mysqlCacheCounters},
		request{sql: listings[0]})
	if m.manyAt.Load() == nil {
		conn.expect(request{sql: showTables})
	}
	conn.expect(grantQueries(n.schema)...)
	if readAhead {
		conn.expect(m.reads(n)...)
	}
	rows, err := version.run(ctx, conn)
	if err != nil {
		return nil, err
	}
	inInnoDB := firstRow(rows).text(0) != "0"

	switch rows, err := conn.Query(ctx, "SHOW CREATE TABLE "+table); {
	case err == nil:
		s := &indicator{need: NeedTable, query: "SHOW CREATE TABLE " + table, digest: mysqlDefinition}
		s.accept(mysqlDefinition(rows))
		w.temporary = func(rows [][]any) bool { return strings.HasPrefix(firstRow(rows).text(1), "CREATE TEMPORARY ") }
		w.indicators = append(w.indicators, s)
	case mysqlRefused(err): // privileges on columns do not allow it
		listings = append(listings,
			mysqlListing(n, "columns", "table_schema", "table_name",
				"ordinal_position, column_name, column_type, is_nullable, extra, collation_name, QUOTE(column_default)"),
			mysqlListing(n, "statistics", "table_schema", "table_name", "index_name, seq_in_index, column_name, non_unique, sub_part"))
	default:
		return nil, err
	}

	counters := mysqlCounters
	counts, err := conn.Query(ctx, counters)
	if mysqlRefused(err) || err == nil && mysqlActivity(counts) == "" {
		counters = "SELECT 1" // proves nothing, so every transaction verifies
	} else if err != nil {
		return nil, err
	}
	for _, query := range listings {
		s := &indicator{need: NeedTable, query: query, digest: digest, locked: true}
		if inInnoDB {
			s.query, s.digest = counters, mysqlActivity
			if s.verify, err = sameAnswer(ctx, conn, query); err != nil {
				return nil, err
			}
		}
		w.indicators = append(w.indicators, s)
	}
	many, err := m.hasManyTables(ctx, conn, mysqlStatements(counts))
	if err != nil {
		return nil, err
	}
	indirect, err := m.indirectIndicators(ctx, conn, w, counters, many)
	if err != nil {
		return nil, err
	}
	w.indicators = append(w.indicators, indirect...)
	if counters == mysqlCounters {
		err = w.startCounters(ctx, conn, counts)
	}
	return w, err
}

// startCounters gives the indicators that use mysqlCounters their first answer, and the cheaper query where that will do.
func (w *watch) startCounters(ctx context.Context, conn Queryer, counts [][]any) error {
	cacheCounts, err := conn.Query(ctx, mysqlCacheCounters)
	if unlessRefused(err) != nil {
		return err
	}
	for _, s := range w.indicators {
		if s.query != mysqlCounters {
			continue
		}
		if s.need == NeedTable && mysqlCacheActivity(cacheCounts) != "" {
			s.query, s.wider, s.digest = mysqlCacheCounters, mysqlCounters, mysqlCacheActivity
		}
		s.accept(s.digest(counts))
	}
	return nil
}

const showTables = "SHOW TABLES"

// hasManyTables reports whether the database has more than ManyTables. A large one is listed again only after DDL.
func (m *mysqlReader) hasManyTables(ctx context.Context, conn Queryer, statements string) (bool, error) {
	if at := m.manyAt.Load(); at != nil && *at == statements {
		return true, nil
	}
	tables, err := conn.Query(ctx, showTables)
	many := len(tables) > ManyTables
	if many && statements != "" {
		m.manyAt.Store(&statements)
	} else {
		m.manyAt.Store(nil)
	}
	return many, unlessRefused(err)
}

// indirectIndicators are the indicators of what no query about the table itself shows.
func (m *mysqlReader) indirectIndicators(ctx context.Context, conn Queryer, w *watch, counters string, manyTables bool) ([]*indicator, error) {
	n := w.name
	nearby := &indicator{need: NeedReferences, query: counters, digest: mysqlActivity, verify: m.sameNearby(n)}
	if manyTables {
		nearby.digest = mysqlStatements
		m.everywhere.large.Store(true)
	}
	m.nearby.large.Store(manyTables)
	indicators := []*indicator{nearby, {need: NeedReferences, query: counters, digest: mysqlActivity, verify: m.sameEverywhere(n), costly: true}}
	g, err := readGrants(ctx, conn, n.schema)
	w.admitsDDL = g.oceanBase
	m.everywhere.mariaDB.Store(g.mariaDB)
	m.nearby.mariaDB.Store(g.mariaDB)
	unseen := &indicator{need: NeedReferences, query: counters, digest: mysqlActivity, verify: w.nothingUnseen(g), costly: true}
	switch {
	case g.hidesCascades():
		indicators = append(indicators, unseen)
	case g.hidesTriggers(n.table):
		unseen.need, unseen.locked = NeedTable, true
		indicators = append(indicators, unseen)
	}
	return indicators, err
}

// nothingUnseen returns a check that a table has all the effects that the catalogue hides from this user.
func (w *watch) nothingUnseen(g grants) verifier {
	return func(ctx context.Context, conn Queryer, t *schema.Table) (same bool, err error) {
		if slices.ContainsFunc(t.Triggers, func(r schema.Trigger) bool { return r.Delete && r.Name != schema.Unseen }) {
			return true, nil // the tables that it opens cannot be told from those of cascades
		}
		now := *t
		now.Triggers = nil
		now.Hazards, err = mysqlUnseen(ctx, conn, g, w.name, &now)
		w.acceptTriggers(&now)
		return subset(now.Triggers, t.Triggers) && subset(now.Hazards, t.Hazards), err
	}
}

func subset[T any](some, all []T) bool {
	return !slices.ContainsFunc(some, func(a T) bool {
		return !slices.ContainsFunc(all, func(b T) bool { return reflect.DeepEqual(a, b) })
	})
}

// mysqlRefused reports whether a server or proxy will not answer a query, rather than having failed this once.
func mysqlRefused(err error) bool {
	const unknownError = 1105 // what proxies say of statements that they do not implement
	const unpreparable = 1295 // behind a wrapper that prepares every query
	e, ok := errors.AsType[*mysql.MySQLError](err)
	return ok && (isDenial(err) || unlessHidden(err) == nil || e.Number == unknownError || e.Number == unpreparable)
}

// mysqlListing is a query for a table's rows in a view of information_schema, in a form that no session setting changes.
func mysqlListing(n name, view, schemaColumn, tableColumn, columns string) string {
	database := "DATABASE()"
	if n.schema != "" {
		database = mysqlLiteral(n.schema)
	}
	return fmt.Sprintf("SELECT HEX(CONCAT_WS(BINARY ',', %s)) FROM information_schema.%s WHERE %s = %s AND %s = %s LIMIT 65536",
		"BINARY "+strings.ReplaceAll(columns, ", ", ", BINARY "), view, schemaColumn, database, tableColumn, mysqlLiteral(n.table))
}

func mysqlLiteral(s string) string {
	if strings.ContainsAny(s, `\'`) { // sql_mode decides how these are escaped
		return fmt.Sprintf("_utf8mb4 X'%x'", s)
	}
	return "'" + s + "'"
}

// mysqlDefinition is the answer to SHOW CREATE TABLE without the next AUTO_INCREMENT value.
func mysqlDefinition(rows [][]any) string {
	text := firstRow(rows).text(1)
	_, options, _ := strings.Cut(text, "\n)")
	before, after, _ := strings.Cut(options, " AUTO_INCREMENT=")
	return text[:len(text)-len(options)+len(before)] + strings.TrimLeft(after, "0123456789")
}

// mysqlActivity is all of mysqlCounters, or "" if the server lacks some.
func mysqlActivity(rows [][]any) string {
	if len(rows) != 6 {
		return ""
	}
	return digest(rows)
}

// mysqlCacheActivity is mysqlActivity for the counters of the cache alone, from either query.
func mysqlCacheActivity(rows [][]any) string {
	var counters [][]any
	for _, row := range rows {
		if r := (record{values: row}); strings.HasSuffix(r.text(0), "_table_definitions") {
			counters = append(counters, []any{r.text(0), r.text(1)})
		}
	}
	if len(counters) != 2 {
		return ""
	}
	return digest(counters)
}

// mysqlStatements is mysqlActivity for the counters of DDL statements alone.
func mysqlStatements(rows [][]any) string {
	if len(rows) != 6 {
		return ""
	}
	return digest(rows[:4])
}

// sameAnswer runs a query, and returns a check that its answer is still the same.
func sameAnswer(ctx context.Context, conn Queryer, query string) (verifier, error) {
	rows, err := conn.Query(ctx, query)
	first := digest(rows)
	return func(ctx context.Context, conn Queryer, _ *schema.Table) (bool, error) {
		rows, err := prefetching(conn).batched(ctx, query)
		return digest(rows) == first, err
	}, err
}

// sameNearby returns a check of the foreign keys that refer to a table from the connection's database.
func (m *mysqlReader) sameNearby(n name) verifier {
	return func(ctx context.Context, conn Queryer, t *schema.Table) (bool, error) {
		ahead := prefetching(conn)
		ahead.expect(m.nearby.reads(n)...)
		found, hazards, err := m.nearby.references(ctx, ahead, n, t)
		if err != nil {
			return false, err
		}
		known := slices.DeleteFunc(slices.Clone(t.References), func(key schema.Reference) bool { return key.Schema != "" })
		return m.sameReferences(ctx, conn, found, known, subset(hazards, t.Hazards))
	}
}

// sameEverywhere returns a check of all foreign keys that refer to a table. It shares no scan, so it finds what one has missed.
func (m *mysqlReader) sameEverywhere(n name) verifier {
	return func(ctx context.Context, conn Queryer, t *schema.Table) (bool, error) {
		ahead := prefetching(conn)
		ahead.expect(mysqlReferenceReads(n, anyDatabase)...)
		found, hazards, err := mysqlReferencesFrom(ctx, ahead, n, t, anyDatabase)
		if err != nil {
			return false, err
		}
		return m.sameReferences(ctx, conn, found, t.References, subset(hazards, t.Hazards))
	}
}

// sameReferences compares the keys of a check with the known ones. If they differ, it prepares for the table to be read again.
func (m *mysqlReader) sameReferences(ctx context.Context, conn Queryer, found, known []schema.Reference, sameHazards bool) (bool, error) {
	if subset(found, known) && subset(known, found) && sameHazards {
		return true, nil
	}
	for _, key := range known { // waits for DDL that hides a key, which must not be read as dropped
		if _, err := conn.Query(ctx, "SHOW CREATE TABLE "+schema.MySQL.QuoteTable(key.Schema, key.Table)); err != nil && !mysqlRefused(err) {
			return false, err
		}
	}
	m.everywhere.shared.Store(nil)
	m.nearby.shared.Store(nil)
	return false, nil
}
