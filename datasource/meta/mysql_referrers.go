package meta

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/qiao-tx/qiao/datasource/schema"
)

// This file finds the foreign keys that reference a table, such as the key from the
// child table order_items to orders. AT must know them, because an action such as ON
// DELETE CASCADE changes child rows.
//
// To answer that question for one table, MariaDB scans (opens) all tables. On a
// large server, the reads of all tables therefore share one scan. The scan records
// only which tables reference which; the keys themselves are read again for each
// use. The scan remains valid until a DDL statement starts or the user's privileges
// change, and at most for timeToLive. DDL is detected through the server's status
// counters of DDL statements.
//
// The server counts a statement when it starts, so DDL that was already running
// during the scan can still add a key unnoticed. If that key has an action, a DELETE
// or UPDATE opens one more table than the known keys explain, which
// keysExplainOpenedTables detects. The table then gets a separate scan. A key
// without an action changes no rows, so it is left for the regular checks for
// migrations to detect.

const (
	// countTablesEvery is the number of scans after which the server's tables are counted again.
	countTablesEvery = 16
	// maxChildTables is the maximum number of child tables whose keys are read individually. Reading more could cost more
	// than a scan.
	maxChildTables = 256
)

// referenceFinder finds the foreign keys that reference a table, in a given set of databases.
type referenceFinder struct {
	// databases is the SQL condition that selects the databases to search.
	databases string
	// mariaDB and large record what earlier reads have found out about the server. Scans are shared only if both are
	// set.
	mariaDB, large atomic.Bool
	// scans counts the unshared scans on MariaDB while large is not set. See recountTables.
	scans atomic.Int64

	// scanSem is a semaphore that is held while a shared scan runs.
	scanSem chan struct{}
	shared  atomic.Pointer[sharedScan]
}

func newReferenceFinder(databases string) *referenceFinder {
	return &referenceFinder{databases: databases, scanSem: make(chan struct{}, 1)}
}

// sharedScan is the result of a shared scan. It lists the child tables that reference each table.
type sharedScan struct {
	scanState
	began time.Time
	// children is indexed by the mysqlFoldedName name of the referenced table. It is nil if the scan is incomplete, because
	// it skipped a table that DDL had locked.
	children map[string][]tableID
}

// scanState holds digests of the DDL counters and of the user's grants. A scan is valid while both stay the same.
type scanState struct{ ddlDigest, grantsDigest string }

// tableID is a schema name and a table name, both in hexadecimal.
type tableID [2]string

func (k mysqlForeignKey) tableID() tableID { return tableID{k.hexID[0], k.hexID[1]} }

// mysqlFoldedName returns a SQL expression that has the same value for all spellings of a table name that the catalogue
// treats as equal.
func mysqlFoldedName(schemaName, table string) string {
	const weight = "HEX(WEIGHT_STRING(CONVERT(%s USING utf8mb4) COLLATE utf8mb4_general_ci))"
	return fmt.Sprintf("CONCAT("+weight+", '.', "+weight+")", schemaName, table)
}

func (r *referenceFinder) sharesScans() bool { return r.mariaDB.Load() && r.large.Load() }

// prefetchQueries returns the first queries that references will run, for prefetching.
func (r *referenceFinder) prefetchQueries(n tableName) []request {
	if r.sharesScans() {
		return scanStateReads(n)
	}
	return mysqlReferenceReads(n, r.databases)
}

// scanStateReads returns the queries that decide whether a shared scan can be used for a table. In order, they read the
// table's folded name, the status counters and the user's grants.
func scanStateReads(n tableName) []request {
	folded := request{"SELECT " + mysqlFoldedName("COALESCE(NULLIF(?, ''), DATABASE())", "?") + noLimit, tableArgs(n)}
	return append([]request{folded, {sql: mysqlCounters}}, grantQueries(n.schema)...)
}

// references reads the foreign keys that reference a table. It uses the shared scan if that is known to be complete,
// and otherwise scans for this table alone.
func (r *referenceFinder) references(ctx context.Context, session Queryer, n tableName, t *schema.Table) ([]schema.Reference, []schema.Hazard, error) {
	conn := prefetching(session)
	ownScanQueries := mysqlReferenceReads(n, r.databases)
	// If the queries of a separate scan have already been queued for prefetching
	// (announced), use their results instead.
	if r.sharesScans() && !conn.announced(ownScanQueries[0]) {
		keys, complete, err := r.sharedKeys(ctx, conn, n, t)
		if ignoreRefusal(err) != nil {
			return nil, nil, err
		}
		if complete && err == nil {
			references, hazards := toReferences(t, keys)
			return references, hazards, nil
		}
		conn.expect(ownScanQueries...)
	}
	references, hazards, err := readMySQLReferences(ctx, conn, n, t, r.databases)
	if err != nil {
		return references, hazards, err
	}
	return references, hazards, r.recountTables(ctx, conn)
}

// recountTables checks, after every countTablesEvery scans, whether a small MariaDB server has become large.
func (r *referenceFinder) recountTables(ctx context.Context, conn Queryer) error {
	if !r.mariaDB.Load() || r.large.Load() {
		return nil
	}
	if r.scans.Add(1)%countTablesEvery != 0 {
		return nil
	}
	// Listing only the names does not open any table.
	rows, err := noLimitQueryer{conn}.Query(ctx, "SELECT COUNT(*) FROM information_schema.tables WHERE "+r.databases)
	r.large.Store(len(rows) > 0 && firstRow(rows).number(0) > ManyTables)
	return ignoreRefusal(err)
}

// sharedKeys reads the foreign keys of the child tables that the shared scan lists for t. complete is true if no other
// key with an action can exist.
func (r *referenceFinder) sharedKeys(ctx context.Context, conn *prefetcher, n tableName, t *schema.Table) (keys []mysqlForeignKey, complete bool, _ error) {
	var answers [][][]any
	for _, read := range scanStateReads(n) {
		rows, err := read.run(ctx, conn)
		if err != nil {
			return nil, false, err
		}
		answers = append(answers, rows)
	}
	foldedName, counters, grantResults := answers[0], answers[1], answers[2:]
	state := scanState{ddlDigest: ddlCountersDigest(counters), grantsDigest: digest(slices.Concat(grantResults...))}
	if state.ddlDigest == "" || state.grantsDigest == "" {
		return nil, false, nil
	}

	scan, err := r.scan(ctx, conn, state)
	if scan == nil || scan.children == nil {
		return nil, false, err
	}
	children := scan.children[firstRow(foldedName).text(0)]
	if len(children) > maxChildTables {
		return nil, false, nil
	}

	keys, complete, err = readChildKeys(ctx, conn, n, children)
	if !complete {
		return nil, false, err
	}
	if err := readMySQLRules(ctx, conn, n, keys); err != nil {
		return nil, false, err
	}
	complete, err = keysExplainOpenedTables(ctx, conn, n, t, keys)
	return keys, complete, err
}

// scan returns a shared scan that is valid for the given state, and runs a new scan if there is none. It returns nil if
// another caller's scan takes too long.
func (r *referenceFinder) scan(ctx context.Context, conn Queryer, state scanState) (*sharedScan, error) {
	requestedAt := time.Now()
	usable := func(s *sharedScan) bool {
		if s == nil || s.grantsDigest != state.grantsDigest {
			return false
		}
		if s.began.After(requestedAt) { // another caller has scanned while this caller waited
			return true
		}
		complete := s.children != nil
		return complete && s.ddlDigest == state.ddlDigest && time.Since(s.began) < timeToLive
	}
	if s := r.shared.Load(); usable(s) {
		return s, nil
	}
	select {
	case r.scanSem <- struct{}{}:
		defer func() { <-r.scanSem }()
	case <-time.After(readTimeout):
		// The other caller may be waiting for a migration, which in turn waits for this transaction.
		return nil, nil
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	if s := r.shared.Load(); usable(s) {
		return s, nil
	}

	s := &sharedScan{scanState: state, began: time.Now()}
	rows, complete, err := mysqlScan(ctx, conn, "SELECT DISTINCT "+mysqlFoldedName("referenced_table_schema", "referenced_table_name")+
		", HEX(table_schema), HEX(table_name) FROM information_schema.key_column_usage WHERE referenced_table_name IS NOT NULL AND "+r.databases)
	if err != nil {
		return nil, err
	}
	children := map[string][]tableID{}
	for _, row := range rows {
		found := catalogueRow{values: row}
		parent := found.text(0)
		children[parent] = append(children[parent], tableID{found.text(1), found.text(2)})
		if found.err != nil {
			return nil, found.err
		}
	}
	if complete {
		s.children = children
	}
	r.shared.Store(s)
	return s, nil
}

// readChildKeys reads the foreign keys from the given child tables to n. allFound is true if every child table still
// has at least one foreign key to n.
func readChildKeys(ctx context.Context, conn *prefetcher, n tableName, children []tableID) (keys []mysqlForeignKey, allFound bool, _ error) {
	reads := make([]request, len(children))
	for i, child := range children {
		condition := fmt.Sprintf("table_schema = _utf8mb4 X'%s' AND table_name = _utf8mb4 X'%s'", child[0], child[1])
		reads[i] = request{mysqlForeignKeyQuery(condition) + noLimit, tableArgs(n)}
	}
	conn.expect(reads...)
	allFound = true
	for _, read := range reads {
		rows, err := read.run(ctx, conn)
		if err != nil {
			return nil, false, err
		}
		found, err := parseMySQLForeignKeys(rows)
		if err != nil {
			return nil, false, err
		}
		keys = append(keys, found...)
		allFound = allFound && len(found) > 0
	}
	slices.SortFunc(keys, func(a, b mysqlForeignKey) int { // the order of mysqlForeignKeyQuery
		return cmp.Or(cmp.Compare(a.hexID[0], b.hexID[0]), cmp.Compare(a.hexID[2], b.hexID[2]), cmp.Compare(a.hexID[1], b.hexID[1]))
	})
	return keys, allFound, nil
}

// keysExplainOpenedTables reports whether a DELETE and an UPDATE of t open only t and the child tables that the actions of
// the given keys change. Triggers and multi-level cascades open additional tables, so the result is false for them too.
func keysExplainOpenedTables(ctx context.Context, conn *prefetcher, n tableName, t *schema.Table, keys []mysqlForeignKey) (bool, error) {
	onDelete := map[tableID]bool{}
	onUpdate := map[tableID]bool{}
	for _, key := range keys {
		if !key.rulesKnown {
			return false, nil
		}
		if key.OnDelete != schema.NoAction {
			onDelete[key.tableID()] = true
		}
		if key.OnUpdate != schema.NoAction {
			onUpdate[key.tableID()] = true
		}
	}
	// The statements are only explained, not run. EXPLAIN opens the same tables,
	// which countOpenedTables counts.
	var assignments []string
	for _, c := range t.Columns {
		if !c.Generated {
			assignments = append(assignments, schema.MySQL.Quote(c.Name)+" = NULL")
		}
	}
	table := schema.MySQL.QuoteTable(n.schema, n.table)
	counter := openCounter{conn: conn, readOnly: n.readOnly}
	opened := counter.countOpenedTables(ctx, "DELETE FROM "+table, "UPDATE "+table+" SET "+strings.Join(assignments, ", "))
	deleteExplained := opened[0] == int64(1+len(onDelete))
	updateExplained := opened[1] == int64(1+len(onUpdate))
	return deleteExplained && updateExplained, counter.err
}
