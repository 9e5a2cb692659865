package meta

import (
	"context"
	"slices"
	"strings"

	"github.com/qiao-tx/qiao/datasource/schema"
)

// This file detects that a migration has made the cached definition of a PostgreSQL
// table stale. Each local transaction sends a probe, which locks the table against
// migrations and runs indicators. An indicator is a cheap query whose result changes
// when the definition does. A watch holds the indicators of one cached table: one
// for the table itself, and one for the tables whose foreign keys refer to it.
//
// An indicator returns the row versions (xmin and xmax) of the catalogue rows that
// describe the table. VACUUM and ANALYZE update these rows in place, so they do not
// change the versions. xmax lets even an old snapshot see that a row has been
// replaced. In the SQL fragments below, c is the table's row in pg_class.
const (
	// postgresVersions begins an expression that lists the row versions of a
	// catalogue table. Each use appends the table's name with the alias x, a WHERE
	// clause and the closing parenthesis.
	postgresVersions = `ARRAY(SELECT ARRAY[x.xmin, x.xmax] FROM pg_catalog.`
	// postgresIndexed evaluates to c.oid, but makes the planner use an index. The planner would otherwise scan a
	// catalogue of a few hundred rows, which doubles the cost of a probe. It includes the expensive second argument in
	// its estimate for each scanned row, although that argument is never evaluated.
	postgresIndexed = `COALESCE(c.oid, pg_catalog.length(pg_catalog.to_tsvector(c.oid::text))::oid)`
	// postgresTree matches the table and its partitions. Unlike pg_partition_tree, it does not lock them.
	postgresTree = `ANY (ARRAY(WITH RECURSIVE p (oid) AS (SELECT c.oid UNION ALL
		SELECT i.inhrelid FROM p JOIN pg_catalog.pg_inherits AS i ON i.inhparent = p.oid) SELECT oid FROM p))`
	// postgresReferring matches the tables that reference c. It finds them through the triggers that each foreign key
	// has on the referenced table, because pg_trigger is indexed by table.
	postgresReferring = `ANY (ARRAY(SELECT tgconstrrelid FROM pg_catalog.pg_trigger WHERE tgrelid = ` + postgresIndexed + `))`
	// postgresCalled matches the functions that the defaults, constraints and policies of c call, except built-in ones.
	postgresCalled = `ANY (ARRAY(SELECT d.refobjid FROM (SELECT tableoid, oid FROM pg_catalog.pg_attrdef WHERE adrelid = c.oid
		UNION ALL SELECT tableoid, oid FROM pg_catalog.pg_constraint WHERE conrelid = ` + postgresIndexed + ` AND contype = 'c'
		UNION ALL SELECT tableoid, oid FROM pg_catalog.pg_policy WHERE polrelid = c.oid) AS o (class, id),
		LATERAL (SELECT refobjid FROM pg_catalog.pg_depend WHERE classid = o.class AND objid = o.id
			AND refclassid = 'pg_catalog.pg_proc'::regclass OFFSET 0) AS d))`
)

// postgresParts are the parts of the indicator. The indicator of a table c includes only the parts whose condition
// holds, to keep it cheap. This is safe because a condition cannot become true without a change in another part.
var postgresParts = slices.Concat(postgresOwnParts, postgresOtherParts)

// postgresPart is a SQL expression for one part of the indicator, with the condition under which a table needs it.
type postgresPart struct{ condition, expression string }

// postgresOwnParts are the parts that, like postgresClass, change only through DDL that invalidates the prepared
// statements on the table.
var postgresOwnParts = []postgresPart{
	{"true", postgresVersions + `pg_attribute AS x WHERE attrelid = c.oid AND attnum > 0)`},
	{"true", postgresVersions + `pg_index AS x WHERE indrelid = ` + postgresIndexed + ` AND indisunique)`},
	{"c.relhastriggers", postgresVersions + `pg_trigger AS x WHERE tgrelid = ` + postgresIndexed + `)`},
}

// postgresOtherParts are the remaining parts. They can change without invalidating
// prepared statements, so preparedCheck, a cheaper substitute for the indicator that
// relies on such invalidation, must evaluate them each time.
var postgresOtherParts = []postgresPart{
	{"EXISTS (SELECT FROM pg_catalog.pg_trigger WHERE tgrelid = c.oid AND NOT tgisinternal)", postgresVersions +
		`pg_proc AS x WHERE oid = ANY (ARRAY(SELECT tgfoid FROM pg_catalog.pg_trigger WHERE tgrelid = ` + postgresIndexed + `)))`},
	{"EXISTS (SELECT FROM pg_catalog.pg_proc WHERE probin IS NULL AND oid = " + postgresCalled + ")", // probin names a C library
		postgresVersions + `pg_proc AS x WHERE oid = ` + postgresCalled + `)`},
	{"c.relhasrules", postgresVersions + `pg_rewrite AS x WHERE ev_class = c.oid)`},
	{"c.relrowsecurity", postgresVersions + `pg_policy AS x WHERE polrelid = c.oid)`},
	{"EXISTS (SELECT FROM pg_catalog.pg_constraint WHERE conrelid = c.oid AND NOT convalidated)",
		postgresVersions + `pg_constraint AS x WHERE conrelid = c.oid)`},
	// Built-in types have OIDs below 16384, and are never renamed.
	{"EXISTS (SELECT FROM pg_catalog.pg_attribute WHERE attrelid = c.oid AND atttypid >= 16384)", postgresVersions +
		`pg_type AS x WHERE oid = ANY (ARRAY(SELECT atttypid FROM pg_catalog.pg_attribute WHERE attrelid = c.oid AND atttypid >= 16384)))`},
	{"c.relispartition", postgresVersions + `pg_class AS x WHERE oid = pg_catalog.pg_partition_root(c.oid))`},
	{"c.relhassubclass AND c.relkind <> 'p'", postgresVersions + `pg_inherits AS x WHERE inhparent = c.oid)`},
	{"c.relkind = 'p'", `ARRAY(SELECT x.oid FROM pg_catalog.pg_class AS x WHERE x.relkind = 'f' AND x.oid = ` + postgresTree + `),
		ARRAY(SELECT ARRAY[x.xmin, x.xmax, (SELECT f.xmin FROM pg_catalog.pg_proc AS f WHERE f.oid = tgfoid)]
		FROM pg_catalog.pg_trigger AS x WHERE NOT tgisinternal AND tgrelid = ` + postgresTree + `)`},
}

// postgresLock is an expression that generates a statement which takes the same table lock as an UPDATE. The weaker
// table lock of SELECT FOR UPDATE would not block CREATE TRIGGER or new foreign keys. LOCK TABLE needs a privilege on
// the whole table, so EXPLAIN UPDATE is used if the user has only column privileges.
const postgresLock = `CASE WHEN has_table_privilege(c.oid, 'UPDATE, DELETE') THEN format('LOCK TABLE ONLY %s IN ROW EXCLUSIVE MODE', $1::text)
	ELSE (SELECT format('EXPLAIN UPDATE ONLY %s SET %I = DEFAULT WHERE false', $1::text, attname) FROM pg_catalog.pg_attribute
		WHERE attrelid = c.oid AND attnum > 0 AND NOT attisdropped AND has_column_privilege(c.oid, attnum, 'UPDATE') LIMIT 1) END`

// postgresWatch builds the indicators for a PostgreSQL table.
func postgresWatch(ctx context.Context, conn *prefetcher, n tableName, readAhead bool) (*watch, error) {
	quoted := schema.PostgreSQL.QuoteTable(n.schema, n.table)
	// Evaluate the conditions and the initial result in one query, so that no migration can come between them.
	columns := []string{"c.oid::text", postgresLock, "concat(" + postgresClass + ")"}
	for _, part := range postgresParts {
		columns = append(columns, "CASE WHEN "+part.condition+" THEN concat("+part.expression+") END")
	}
	rows, err := conn.queryInBatch(ctx, "SELECT "+strings.Join(columns, ", ")+", "+PostgresSession+
		" FROM pg_catalog.pg_class AS c WHERE c.oid = to_regclass($1::text)::oid", quoted)
	if err != nil {
		return nil, err
	}
	if len(rows) == 0 {
		return nil, noTableError()
	}

	// Keep the parts whose condition holds. The result has the OID, the lock statement and the pg_class part, then one
	// column for each element of postgresParts, and finally the session's settings.
	r := catalogueRow{values: rows[0]}
	oid := r.text(0)
	parts := postgresClass
	initialResult := r.text(2)
	var otherParts []string
	for i, part := range postgresParts {
		versions := r.text(3 + i)
		if versions == "" {
			continue
		}
		parts += ", " + part.expression
		initialResult += versions
		if i >= len(postgresOwnParts) {
			otherParts = append(otherParts, part.expression)
		}
	}

	from := " FROM pg_catalog.pg_class AS c WHERE c.oid = '" + oid + "'::oid"
	// The first indicator returns four columns: the row versions, the OID to which
	// the name now refers, the isolation level and the session's settings.
	sessionColumns := postgresResolve(quoted) + "::oid::text, current_setting('transaction_isolation'), " + PostgresSession
	table := &indicator{
		need: NeedTable, digest: postgresDigest, acceptedDigests: []string{postgresDigest([][]any{{initialResult, oid}})},
		query: "SELECT (SELECT concat(" + parts + ")" + from + "), " + sessionColumns,
	}
	referring := &indicator{
		need: NeedReferences, digest: postgresDigest,
		query: "SELECT concat(" + postgresVersions + "pg_class AS x WHERE oid = " + postgresReferring + "), " +
			postgresVersions + "pg_attribute AS x WHERE attnum > 0 AND attrelid = " + postgresReferring + "))" + from,
	}
	if readAhead {
		conn.expect(request{sql: referring.query})
		conn.expect(postgresPrefetchQueries(quoted, oid)...)
	}
	return &watch{
		name: n, lock: r.text(1), indicators: []*indicator{table, referring}, session: r.text(len(columns)),
		prepared: newPreparedCheck(quoted, oid, otherParts, from, sessionColumns),
		showsSnapshot: func(rows [][]any) bool {
			r := firstRow(rows)
			resolvedOID, isolation := r.text(1), r.text(2)
			return resolvedOID == oid && !strings.HasPrefix(isolation, "read ") // neither READ COMMITTED nor READ UNCOMMITTED
		},
		pin: func(conn Queryer, t *schema.Table) Queryer {
			return renamingQueryer{conn, quoted, t.Quoted(schema.PostgreSQL)}
		},
	}, r.err
}

// PostgresSession is a SQL expression that returns the session's role, search_path and client_encoding as a JSON array.
// These settings determine which policies and privileges apply, and how names are written. A cached table is therefore
// valid only for sessions with the same values as the session that read it.
const PostgresSession = "json_build_array(current_setting('role'), current_setting('search_path'), pg_client_encoding())::text"

// Session returns the value of [PostgresSession] from the results of the probe's queries, or "" on other databases.
func (p Probe) Session(answers [][][]any) string {
	if p.watch == nil || p.watch.session == "" {
		return ""
	}
	r := firstRow(answers[0])
	return r.text(3)
}

// Isolation returns PostgreSQL's name for the transaction's isolation level from the results of the probe's queries, or
// "" on other databases.
func (p Probe) Isolation(answers [][][]any) string {
	if p.watch == nil || p.watch.session == "" {
		return ""
	}
	r := firstRow(answers[0])
	return r.text(2)
}

// postgresClass is the part of the indicator that comes from the table's row in pg_class.
const postgresClass = "ARRAY[c.xmin, c.xmax], c.relnamespace::regnamespace"

// postgresDigest returns the digest of an indicator's result: the row versions from the first column, followed by the
// second column if there is one. It sorts the versions, because their order depends on the session's query plan.
func postgresDigest(rows [][]any) string {
	r := firstRow(rows)
	versions := strings.FieldsFunc(r.text(0), func(c rune) bool { return c == '{' || c == '}' })
	slices.Sort(versions)
	return strings.Join(append(versions, r.text(1), "."), " ")
}

// postgresResolve returns a SQL expression for the table to which a name currently refers, regardless of the
// transaction's snapshot.
func postgresResolve(quoted string) string {
	return "to_regclass(E'" + strings.NewReplacer(`\`, `\\`, `'`, `''`).Replace(quoted) + "')"
}

// renamingQueryer is a Queryer that replaces the table name from with the name to
// wherever a query resolves it. It implements watch.pin, which lets a connection
// with another search_path check the same table.
type renamingQueryer struct {
	conn     Queryer
	from, to string
}

func (r renamingQueryer) Query(ctx context.Context, query string, args ...any) ([][]any, error) {
	if slices.Equal(args, []any{r.from}) {
		args = []any{r.to}
	}
	return r.conn.Query(ctx, strings.Replace(query, postgresResolve(r.from), postgresResolve(r.to), 1), args...)
}
