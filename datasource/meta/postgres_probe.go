package meta

import (
	"context"
	"slices"
	"strings"

	"github.com/qiao-tx/qiao/datasource/schema"
)

// The indicator on PostgreSQL is the version of each row that describes the table. VACUUM and ANALYZE change these rows in
// place, which keeps their versions. xmax reveals to an old snapshot that a row has been replaced since.
const (
	postgresVersions = `ARRAY(SELECT ARRAY[x.xmin, x.xmax] FROM pg_catalog.`
	// postgresIndexed is c.oid for a search that must use an index. The planner would scan a catalogue of a few hundred rows,
	// which doubles the cost of a probe. It charges for the second argument at each row, although that is never evaluated.
	postgresIndexed = `COALESCE(c.oid, pg_catalog.length(pg_catalog.to_tsvector(c.oid::text))::oid)`
	// postgresTree lists the partitions without locking them, as pg_partition_tree would.
	postgresTree = `ANY (ARRAY(WITH RECURSIVE p (oid) AS (SELECT c.oid UNION ALL
		SELECT i.inhrelid FROM p JOIN pg_catalog.pg_inherits AS i ON i.inhparent = p.oid) SELECT oid FROM p))`
	// A foreign key has triggers on the table that it refers to, and these are indexed by table.
	postgresReferring = `ANY (ARRAY(SELECT tgconstrrelid FROM pg_catalog.pg_trigger WHERE tgrelid = ` + postgresIndexed + `))`
)

// postgresParts are the parts of the indicator. A table c pays only for those whose condition holds. No condition becomes
// true without a change in another part.
var postgresParts = slices.Concat(postgresOwnParts, postgresOtherParts)

type postgresPart struct{ when, indicator string }

// postgresOwnParts, like postgresClass, change only by DDL that invalidates the prepared statements on the table.
var postgresOwnParts = []postgresPart{
	{"true", postgresVersions + `pg_attribute AS x WHERE attrelid = c.oid AND attnum > 0)`},
	{"true", postgresVersions + `pg_index AS x WHERE indrelid = ` + postgresIndexed + ` AND indisunique)`},
	{"c.relhastriggers", postgresVersions + `pg_trigger AS x WHERE tgrelid = ` + postgresIndexed + `)`},
}

var postgresOtherParts = []postgresPart{
	{"EXISTS (SELECT FROM pg_catalog.pg_trigger WHERE tgrelid = c.oid AND NOT tgisinternal)", postgresVersions +
		`pg_proc AS x WHERE oid = ANY (ARRAY(SELECT tgfoid FROM pg_catalog.pg_trigger WHERE tgrelid = ` + postgresIndexed + `)))`},
	{"c.relhasrules", postgresVersions + `pg_rewrite AS x WHERE ev_class = c.oid)`},
	{"c.relrowsecurity", postgresVersions + `pg_policy AS x WHERE polrelid = c.oid)`},
	{"EXISTS (SELECT FROM pg_catalog.pg_constraint WHERE conrelid = c.oid AND NOT convalidated)",
		postgresVersions + `pg_constraint AS x WHERE conrelid = c.oid)`},
	// The types that come with PostgreSQL have lower numbers, and keep their names.
	{"EXISTS (SELECT FROM pg_catalog.pg_attribute WHERE attrelid = c.oid AND atttypid >= 16384)", postgresVersions +
		`pg_type AS x WHERE oid = ANY (ARRAY(SELECT atttypid FROM pg_catalog.pg_attribute WHERE attrelid = c.oid AND atttypid >= 16384)))`},
	{"c.relispartition", postgresVersions + `pg_class AS x WHERE oid = pg_catalog.pg_partition_root(c.oid))`},
	{"c.relhassubclass AND c.relkind <> 'p'", postgresVersions + `pg_inherits AS x WHERE inhparent = c.oid)`},
	{"c.relkind = 'p'", `ARRAY(SELECT x.oid FROM pg_catalog.pg_class AS x WHERE x.relkind = 'f' AND x.oid = ` + postgresTree + `),
		ARRAY(SELECT ARRAY[x.xmin, x.xmax, (SELECT f.xmin FROM pg_catalog.pg_proc AS f WHERE f.oid = tgfoid)]
		FROM pg_catalog.pg_trigger AS x WHERE NOT tgisinternal AND tgrelid = ` + postgresTree + `)`},
}

// postgresLock writes a statement that takes the lock of an UPDATE. That of SELECT FOR UPDATE lets CREATE TRIGGER and
// new foreign keys pass. LOCK TABLE needs a privilege on the whole table.
const postgresLock = `CASE WHEN has_table_privilege(c.oid, 'UPDATE, DELETE') THEN format('LOCK TABLE ONLY %s IN ROW EXCLUSIVE MODE', $1::text)
	ELSE (SELECT format('EXPLAIN UPDATE ONLY %s SET %I = DEFAULT WHERE false', $1::text, attname) FROM pg_catalog.pg_attribute
		WHERE attrelid = c.oid AND attnum > 0 AND NOT attisdropped AND has_column_privilege(c.oid, attnum, 'UPDATE') LIMIT 1) END`

func postgresWatch(ctx context.Context, conn *prefetcher, n name, readAhead bool) (*watch, error) {
	quoted := schema.PostgreSQL.QuoteTable(n.schema, n.table)
	// One query takes the conditions and the first answer, so that no migration comes between them.
	columns := []string{"c.oid::text", postgresLock, "concat(" + postgresClass + ")"}
	for _, part := range postgresParts {
		columns = append(columns, "CASE WHEN "+part.when+" THEN concat("+part.indicator+") END")
	}
	rows, err := conn.batched(ctx, "SELECT "+strings.Join(columns, ", ")+", "+PostgresSession+
		" FROM pg_catalog.pg_class AS c WHERE c.oid = to_regclass($1::text)::oid", quoted)
	if err != nil {
		return nil, err
	}
	if len(rows) == 0 {
		return nil, noTable()
	}
	r := record{values: rows[0]}
	oid, parts, answer := r.text(0), postgresClass, r.text(2)
	var otherParts []string
	for i, part := range postgresParts {
		versions := r.text(3 + i)
		if versions == "" {
			continue
		}
		parts += ", " + part.indicator
		answer += versions
		if i >= len(postgresOwnParts) {
			otherParts = append(otherParts, part.indicator)
		}
	}
	from := " FROM pg_catalog.pg_class AS c WHERE c.oid = '" + oid + "'::oid"
	ofSession := postgresResolve(quoted) + "::oid::text, current_setting('transaction_isolation'), " + PostgresSession
	table := &indicator{
		need: NeedTable, digest: postgresDigest, answers: []string{postgresDigest([][]any{{answer, oid}})},
		query: "SELECT (SELECT concat(" + parts + ")" + from + "), " + ofSession,
	}
	referring := &indicator{
		need: NeedReferences, digest: postgresDigest,
		query: "SELECT concat(" + postgresVersions + "pg_class AS x WHERE oid = " + postgresReferring + "), " +
			postgresVersions + "pg_attribute AS x WHERE attnum > 0 AND attrelid = " + postgresReferring + "))" + from,
	}
	if readAhead {
		conn.expect(request{sql: referring.query})
		conn.expect(postgresReads(quoted, oid)...)
	}
	return &watch{
		name: n, lock: r.text(1), indicators: []*indicator{table, referring}, session: r.text(len(columns)),
		prepared: newPreparedCheck(quoted, oid, otherParts, from, ofSession),
		snapshot: func(rows [][]any) bool {
			r := firstRow(rows)
			return r.text(1) == oid && !strings.HasPrefix(r.text(2), "read ")
		},
		pin: func(conn Queryer, t *schema.Table) Queryer {
			return renaming{conn, quoted, t.Quoted(schema.PostgreSQL)}
		},
	}, r.err
}

// PostgresSession is an expression for the role, search_path and client_encoding, as a JSON array. They decide which
// policies and privileges apply, and how names are written, so a cached table holds only for sessions like its reader.
const PostgresSession = "json_build_array(current_setting('role'), current_setting('search_path'), pg_client_encoding())::text"

// Session returns the value of [PostgresSession] among the answers to a probe, or "" on other databases.
func (p Probe) Session(answers [][][]any) string {
	if p.watch == nil || p.watch.session == "" {
		return ""
	}
	r := firstRow(answers[0])
	return r.text(3)
}

// Isolation returns PostgreSQL's name of the transaction's isolation level among the answers to a probe, or "" on other
// databases.
func (p Probe) Isolation(answers [][][]any) string {
	if p.watch == nil || p.watch.session == "" {
		return ""
	}
	r := firstRow(answers[0])
	return r.text(2)
}

// postgresClass is the part of the indicator that the table's own row gives.
const postgresClass = "ARRAY[c.xmin, c.xmax], c.relnamespace::regnamespace"

// postgresDigest is the versions in the first column, whose order depends on the session's plan, and the second if any.
func postgresDigest(rows [][]any) string {
	r := firstRow(rows)
	versions := strings.FieldsFunc(r.text(0), func(c rune) bool { return c == '{' || c == '}' })
	slices.Sort(versions)
	return strings.Join(append(versions, r.text(1), "."), " ")
}

// postgresResolve is an expression for the table that a name means now, whatever the snapshot.
func postgresResolve(quoted string) string {
	return "to_regclass(E'" + strings.NewReplacer(`\`, `\\`, `'`, `''`).Replace(quoted) + "')"
}

// renaming looks up another name wherever a query looks up a table's name.
type renaming struct {
	conn     Queryer
	from, to string
}

func (r renaming) Query(ctx context.Context, query string, args ...any) ([][]any, error) {
	if slices.Equal(args, []any{r.from}) {
		args = []any{r.to}
	}
	return r.conn.Query(ctx, strings.Replace(query, postgresResolve(r.from), postgresResolve(r.to), 1), args...)
}
