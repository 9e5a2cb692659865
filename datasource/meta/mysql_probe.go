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

// This file detects that a migration has made the cached definition of a MySQL or
// MariaDB table stale. It uses these terms:
//   - A probe is the set of statements that each local transaction sends to check a table. It
//     locks the table against migrations, and runs the table's indicators.
//   - An indicator is a cheap query whose result changes when a part of the definition changes,
//     such as SHOW CREATE TABLE. A digest reduces that result to a string for comparison.
//   - A verifier is a slower, exact check. An indicator has one if its result can also change
//     for other reasons, such as DDL on another table. It runs only after the result has changed.
//   - A watch holds the indicators of one cached table.
//
// Every statement needs the indicators marked NeedTable. Those marked NeedReferences
// cover the foreign keys that refer to the table, and are checked only for
// statements that may delete rows or change a referenced column.

// mysqlCounters reads server-wide status counters that change when DDL runs. A probe uses them in place of catalogue
// queries that are too slow for every transaction, or that would start the transaction's snapshot.
//
// DDL evicts a table's definition from the server's cache, and the probe's lock loads it again. So as long as the
// numbers of cached and of loaded definitions stay the same, no DDL has taken effect. The Com_ statement counters
// change far less often, but they increase when a statement starts, not when it ends.
const mysqlCounters = `SHOW GLOBAL STATUS WHERE Variable_name IN ('Com_alter_table', 'Com_create_table', 'Com_drop_table',
	'Com_rename_table', 'Open_table_definitions', 'Opened_table_definitions')`

// The result of mysqlCounters has numCounters rows. The first numDDLCounters rows are the Com_ statement counters.
const (
	numCounters    = 6
	numDDLCounters = 4
)

// mysqlCacheCounters reads only the last two counters of mysqlCounters, at two
// thirds of the cost. It returns them from MySQL 8.0 on. Other servers skip the
// parts in /*!80000 … */, and return just 0. The table global_status needs no
// privilege, and works even if the Performance Schema is off.
const mysqlCacheCounters = `SELECT /*!80000 variable_name, variable_value, */ 0 /*!80000 FROM performance_schema.global_status
	WHERE variable_name IN ('Open_table_definitions', 'Opened_table_definitions') */ LIMIT 2`

// ManyTables is the number of tables above which a database counts as large. Scanning a large database may evict
// definitions from the server's cache, which holds at least 400. The scan itself would then change the status counters
// by which AT detects migrations.
const ManyTables = 300

// watch builds the indicators for a MySQL or MariaDB table. conn.expect announces
// queries that will be run later, so that they can be sent as one batch. If
// readAhead is set, the batch includes the queries that read the table itself.
func (m *mysqlReader) watch(ctx context.Context, conn *prefetcher, n tableName, readAhead bool) (*watch, error) {
	table := schema.MySQL.QuoteTable(n.schema, n.table)
	w := &watch{name: n, lock: "SELECT 1 FROM " + table + " LIMIT 0 FOR UPDATE", imageLocks: true, resultsVaryBySession: true}
	// A listing is a query of information_schema for a part of the table's definition.
	listings := []string{mysqlListingQuery(n, "triggers", "event_object_schema", "event_object_table",
		"trigger_name, event_manipulation, action_timing, action_order, UNIX_TIMESTAMP(created), action_statement")}
	// From MySQL 8.0 on, information_schema is stored in InnoDB. A version comment detects that reliably: MariaDB skips
	// the comment, whereas a proxy may fake VERSION().
	version := request{sql: "SELECT 0 /*!80000 + 1 */ LIMIT 1"}
	// The first query of information_schema may start a snapshot, so it comes after the indicators that ignore
	// snapshots.
	conn.expect(version, request{sql: "SHOW CREATE TABLE " + table}, request{sql: mysqlCounters}, request{sql: mysqlCacheCounters},
		request{sql: listings[0]})
	if m.largeAtDDLDigest.Load() == nil {
		conn.expect(request{sql: showTables})
	}
	conn.expect(grantQueries(n.schema)...)
	if readAhead {
		conn.expect(m.prefetchQueries(n)...)
	}
	rows, err := version.run(ctx, conn)
	if err != nil {
		return nil, err
	}
	inInnoDB := firstRow(rows).text(0) != "0"

	switch rows, err := conn.Query(ctx, "SHOW CREATE TABLE "+table); {
	case err == nil:
		ind := &indicator{need: NeedTable, query: "SHOW CREATE TABLE " + table, digest: createTableDigest}
		ind.accept(createTableDigest(rows))
		w.showsTemporaryTable = func(rows [][]any) bool { return strings.HasPrefix(firstRow(rows).text(1), "CREATE TEMPORARY ") }
		w.indicators = append(w.indicators, ind)
	case isMySQLRefusal(err): // column-level privileges do not allow SHOW CREATE TABLE
		listings = append(listings,
			mysqlListingQuery(n, "columns", "table_schema", "table_name",
				"ordinal_position, column_name, column_type, is_nullable, extra, collation_name, QUOTE(column_default)"),
			mysqlListingQuery(n, "statistics", "table_schema", "table_name", "index_name, seq_in_index, column_name, non_unique, sub_part"))
	default:
		return nil, err
	}

	countersQuery := mysqlCounters
	counts, err := conn.Query(ctx, countersQuery)
	if err != nil && !isMySQLRefusal(err) {
		return nil, err
	}
	if err != nil || countersDigest(counts) == "" {
		// The server does not provide the counters. This query yields an empty digest, so every transaction runs the
		// verifiers.
		countersQuery = "SELECT 1"
	}

	// In InnoDB, a listing would start the transaction's snapshot. The probe then sends the counters instead, and the
	// listing runs only after they have changed.
	for _, query := range listings {
		ind := &indicator{need: NeedTable, query: query, digest: digest, fixedUnderLock: true}
		if inInnoDB {
			ind.query = countersQuery
			ind.digest = countersDigest
			ind.verify, err = sameResultVerifier(ctx, conn, query)
			if err != nil {
				return nil, err
			}
		}
		w.indicators = append(w.indicators, ind)
	}

	manyTables, err := m.hasManyTables(ctx, conn, ddlCountersDigest(counts))
	if err != nil {
		return nil, err
	}
	indirect, err := m.indirectIndicators(ctx, conn, w, countersQuery, manyTables)
	if err != nil {
		return nil, err
	}
	w.indicators = append(w.indicators, indirect...)
	if countersQuery == mysqlCounters {
		err = w.startCounters(ctx, conn, counts)
	}
	return w, err
}

// startCounters records counts as the initial result of the indicators that use mysqlCounters. Where possible, it
// switches them to the cheaper mysqlCacheCounters.
func (w *watch) startCounters(ctx context.Context, conn Queryer, counts [][]any) error {
	cacheCounts, err := conn.Query(ctx, mysqlCacheCounters)
	if ignoreRefusal(err) != nil {
		return err
	}
	for _, ind := range w.indicators {
		if ind.query != mysqlCounters {
			continue
		}
		if ind.need == NeedTable && cacheCountersDigest(cacheCounts) != "" {
			ind.query = mysqlCacheCounters
			ind.widerQuery = mysqlCounters
			ind.digest = cacheCountersDigest
		}
		ind.accept(ind.digest(counts))
	}
	return nil
}

const showTables = "SHOW TABLES"

// hasManyTables reports whether the database has more than ManyTables tables. A positive result is cached until
// ddlDigest, the digest of the DDL counters, changes.
func (m *mysqlReader) hasManyTables(ctx context.Context, conn Queryer, ddlDigest string) (bool, error) {
	if largeAt := m.largeAtDDLDigest.Load(); largeAt != nil && *largeAt == ddlDigest {
		return true, nil
	}
	tables, err := conn.Query(ctx, showTables)
	many := len(tables) > ManyTables
	if many && ddlDigest != "" {
		m.largeAtDDLDigest.Store(&ddlDigest)
	} else {
		m.largeAtDDLDigest.Store(nil)
	}
	return many, ignoreRefusal(err)
}

// indirectIndicators returns the indicators for changes that no query about the
// table itself shows: referencing foreign keys, and triggers or cascades that are
// hidden from the user. All of them use the status counters, and differ in their
// verifiers:
//   - nearby looks for foreign keys in the current database.
//   - everywhere looks for foreign keys in all databases.
//   - unseen looks for hidden triggers and cascades, and is used only if the user's privileges
//     may hide some.
//
// A costly verifier is skipped if such verifiers have recently taken too much time.
func (m *mysqlReader) indirectIndicators(ctx context.Context, conn Queryer, w *watch, countersQuery string, manyTables bool) ([]*indicator, error) {
	n := w.name
	nearby := &indicator{need: NeedReferences, query: countersQuery, digest: countersDigest, verify: m.nearbyKeysVerifier(n)}
	if manyTables { // A scan would itself change the cache counters (see ManyTables), so use only the DDL counters.
		nearby.digest = ddlCountersDigest
		m.everywhere.large.Store(true)
	}
	m.nearby.large.Store(manyTables)
	everywhere := &indicator{need: NeedReferences, query: countersQuery, digest: countersDigest, verify: m.allKeysVerifier(n), costly: true}
	indicators := []*indicator{nearby, everywhere}

	g, err := readGrants(ctx, conn, n.schema)
	w.admitsDDL = g.oceanBase
	m.everywhere.mariaDB.Store(g.mariaDB)
	m.nearby.mariaDB.Store(g.mariaDB)
	unseen := &indicator{need: NeedReferences, query: countersQuery, digest: countersDigest, verify: w.hiddenEffectsVerifier(g), costly: true}
	switch {
	case g.hidesCascades():
		indicators = append(indicators, unseen)
	case g.hidesTriggers(n.table):
		unseen.need = NeedTable
		unseen.fixedUnderLock = true
		indicators = append(indicators, unseen)
	}
	return indicators, err
}

// hiddenEffectsVerifier returns a verifier that looks for hidden triggers and cascades again, and checks that the cached table
// already lists all of them.
func (w *watch) hiddenEffectsVerifier(g grants) verifier {
	return func(ctx context.Context, conn Queryer, t *schema.Table) (same bool, err error) {
		if slices.ContainsFunc(t.Triggers, func(trig schema.Trigger) bool { return trig.Delete && trig.Name != schema.Unseen }) {
			return true, nil // Tables opened by the DELETE trigger cannot be distinguished from tables opened by cascades.
		}
		current := *t
		current.Triggers = nil
		current.Hazards, err = detectHiddenEffects(ctx, conn, g, w.name, &current)
		w.acceptTriggers(&current)
		return isSubset(current.Triggers, t.Triggers) && isSubset(current.Hazards, t.Hazards), err
	}
}

func isSubset[T any](part, whole []T) bool {
	return !slices.ContainsFunc(part, func(a T) bool {
		return !slices.ContainsFunc(whole, func(b T) bool { return reflect.DeepEqual(a, b) })
	})
}

// isMySQLRefusal reports whether err means that a server or proxy will never run the query, as opposed to a transient
// failure.
func isMySQLRefusal(err error) bool {
	const unknownError = 1105 // returned by proxies for statements that they do not implement
	const unpreparable = 1295 // behind a wrapper that prepares every query
	e, ok := errors.AsType[*mysql.MySQLError](err)
	return ok && (isDenial(err) || ignoreHiddenTable(err) == nil || e.Number == unknownError || e.Number == unpreparable)
}

// mysqlListingQuery returns a query that lists a table's rows in a view of information_schema. It encodes the rows in
// hexadecimal, so that session settings cannot affect the result.
func mysqlListingQuery(n tableName, view, schemaColumn, tableColumn, columns string) string {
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

// createTableDigest returns the result of SHOW CREATE TABLE without the next AUTO_INCREMENT value, which changes with
// every insert.
func createTableDigest(rows [][]any) string {
	// The table options follow the line that closes the column list. Cut "
	// AUTO_INCREMENT=123" out of them.
	text := firstRow(rows).text(1)
	_, options, _ := strings.Cut(text, "\n)")
	before, after, _ := strings.Cut(options, " AUTO_INCREMENT=")
	return text[:len(text)-len(options)+len(before)] + strings.TrimLeft(after, "0123456789")
}

// countersDigest returns a digest of all counters of mysqlCounters, or "" if the server lacks any of them.
func countersDigest(rows [][]any) string {
	if len(rows) != numCounters {
		return ""
	}
	return digest(rows)
}

// cacheCountersDigest is like countersDigest, but covers only the two counters of the definition cache. It accepts the
// result of mysqlCounters or of mysqlCacheCounters.
func cacheCountersDigest(rows [][]any) string {
	var counters [][]any
	for _, row := range rows {
		if r := (catalogueRow{values: row}); strings.HasSuffix(r.text(0), "_table_definitions") {
			counters = append(counters, []any{r.text(0), r.text(1)})
		}
	}
	if len(counters) != 2 {
		return ""
	}
	return digest(counters)
}

// ddlCountersDigest is like countersDigest, but covers only the counters of DDL statements.
func ddlCountersDigest(rows [][]any) string {
	if len(rows) != numCounters {
		return ""
	}
	return digest(rows[:numDDLCounters])
}

// sameResultVerifier runs a query, and returns a verifier that checks whether the query still has the same result.
func sameResultVerifier(ctx context.Context, conn Queryer, query string) (verifier, error) {
	rows, err := conn.Query(ctx, query)
	first := digest(rows)
	return func(ctx context.Context, conn Queryer, _ *schema.Table) (bool, error) {
		rows, err := prefetching(conn).queryInBatch(ctx, query)
		return digest(rows) == first, err
	}, err
}

// nearbyKeysVerifier returns a verifier for the foreign keys that reference a table from the connection's current database.
func (m *mysqlReader) nearbyKeysVerifier(n tableName) verifier {
	return func(ctx context.Context, conn Queryer, t *schema.Table) (bool, error) {
		prefetch := prefetching(conn)
		prefetch.expect(m.nearby.prefetchQueries(n)...)
		found, hazards, err := m.nearby.references(ctx, prefetch, n, t)
		if err != nil {
			return false, err
		}
		known := slices.DeleteFunc(slices.Clone(t.References), func(key schema.Reference) bool { return key.Schema != "" }) // keys in the current database
		return m.sameReferences(ctx, conn, found, known, isSubset(hazards, t.Hazards))
	}
}

// allKeysVerifier returns a verifier for the foreign keys that reference a table
// from any database. On a large MariaDB server, the reads of all tables share one
// cached scan for foreign keys. This verifier does not use the shared scan, so it
// also finds keys that the shared scan has missed.
func (m *mysqlReader) allKeysVerifier(n tableName) verifier {
	return func(ctx context.Context, conn Queryer, t *schema.Table) (bool, error) {
		prefetch := prefetching(conn)
		prefetch.expect(mysqlReferenceReads(n, anyDatabase)...)
		found, hazards, err := readMySQLReferences(ctx, prefetch, n, t, anyDatabase)
		if err != nil {
			return false, err
		}
		return m.sameReferences(ctx, conn, found, t.References, isSubset(hazards, t.Hazards))
	}
}

// sameReferences reports whether the foreign keys that a verifier has found match the known keys. If they do not, the
// table will be read again, so it discards the shared scans.
func (m *mysqlReader) sameReferences(ctx context.Context, conn Queryer, found, known []schema.Reference, sameHazards bool) (bool, error) {
	if isSubset(found, known) && isSubset(known, found) && sameHazards {
		return true, nil
	}
	for _, key := range known {
		// Running DDL on a child table can hide its key. Wait for that DDL, so that the key is not mistaken for a
		// dropped key.
		_, err := conn.Query(ctx, "SHOW CREATE TABLE "+schema.MySQL.QuoteTable(key.Schema, key.Table))
		if err != nil && !isMySQLRefusal(err) {
			return false, err
		}
	}
	m.everywhere.shared.Store(nil)
	m.nearby.shared.Store(nil)
	return false, nil
}
