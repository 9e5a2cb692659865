package meta

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/qiao-tx/qiao/datasource/schema"
)

// postgresPrefetchQueries returns the queries that every read of a table needs, for prefetching.
func postgresPrefetchQueries(quoted, oid string) []request {
	reads := []request{{postgresTableQuery, []any{quoted}}, {postgresRightsQuery, []any{quoted}}}
	for _, query := range []string{
		postgresColumnQuery, postgresKeyQuery, postgresUniqueQuery, postgresReferencesQuery, postgresNotValidQuery, postgresPolicyQuery,
		postgresTriggerQuery, postgresRuleQuery, postgresExpressionsQuery, postgresParentsQuery,
	} {
		reads = append(reads, request{query, []any{oid}})
	}
	return reads
}

// readPostgres reads a PostgreSQL table from pg_catalog. A name without a schema is
// resolved through the connection's search_path, as in a statement. It also collects
// the table's hazards: the reasons why some changes of the table could not be rolled
// back.
func readPostgres(ctx context.Context, conn Queryer, n tableName) (*schema.Table, error) {
	t, err := readPostgresTable(ctx, conn, n)
	if err != nil {
		return nil, err
	}
	if err := readPostgresColumns(ctx, conn, t); err != nil {
		return nil, err
	}
	if err := markPostgresComposed(ctx, conn, t); err != nil {
		return nil, err
	}
	if err := readPostgresKey(ctx, conn, t); err != nil {
		return nil, err
	}
	if err := readDependents(ctx, conn, t, postgresExpressions, postgresOID(t)); err != nil {
		return nil, err
	}
	for _, c := range t.Columns {
		// An opaque column has a type whose values AT's row images cannot store exactly.
		if c.Opaque && (!c.Generated || t.IsKey(c.Name)) {
			// A generated column need not be restored, because the database computes it again.
			t.Hazards = append(t.Hazards, unknownTypeHazards(t, c)...)
		}
	}
	if err := readPostgresUniqueKeys(ctx, conn, t); err != nil {
		return nil, err
	}
	if err := adoptPostgresKey(ctx, conn, t); err != nil {
		return nil, err
	}
	t.References, err = readReferences(ctx, conn, postgresReferencesQuery, t, postgresOID(t))
	if err != nil {
		return nil, err
	}
	if err := readParents(ctx, conn, postgresParentsQuery, t, postgresOID(t)); err != nil {
		return nil, err
	}
	t.Unproven, err = readNotValidConstraints(ctx, conn, t)
	if err != nil {
		return nil, err
	}
	if err := readPostgresPolicies(ctx, conn, t); err != nil {
		return nil, err
	}
	hazards, err := readPostgresHazards(ctx, conn, t)
	if err != nil {
		return nil, err
	}
	t.Hazards = append(t.Hazards, hazards...)
	return t, readPostgresSettings(ctx, conn, t)
}

// postgresUnusableKinds describes the values of pg_class.relkind that are not usable tables.
var postgresUnusableKinds = map[string]string{
	"v": "a view", "m": "a materialized view", "S": "a sequence", "i": "an index", "f": "a foreign table",
	"c": "a composite type", "t": "a TOAST table", "I": "an index",
}

// postgresTableQuery returns a relation's OID, name, schema, kind and persistence, whether other tables inherit from
// it, whether it has a foreign table as a partition, the schema and name of its partition root, and its bounds.
const postgresTableQuery = `SELECT c.oid::text, c.relname::text, s.nspname::text, c.relkind::text, c.relpersistence::text,
	(EXISTS (SELECT 1 FROM pg_catalog.pg_inherits AS i WHERE i.inhparent = c.oid))::text,
	(EXISTS (SELECT 1 FROM pg_catalog.pg_partition_tree(c.oid) AS p JOIN pg_catalog.pg_class AS f ON f.oid = p.relid WHERE f.relkind = 'f'))::text,
	COALESCE(rs.nspname, '')::text, COALESCE(r.relname, '')::text, COALESCE(pg_catalog.pg_get_partition_constraintdef(c.oid), '')
	FROM pg_catalog.pg_class AS c JOIN pg_catalog.pg_namespace AS s ON s.oid = c.relnamespace
	LEFT JOIN pg_catalog.pg_class AS r ON c.relispartition AND r.oid = pg_catalog.pg_partition_root(c.oid)
	LEFT JOIN pg_catalog.pg_namespace AS rs ON rs.oid = r.relnamespace
	WHERE c.oid = to_regclass($1)::oid`

func readPostgresTable(ctx context.Context, conn Queryer, n tableName) (*schema.Table, error) {
	quoted := schema.PostgreSQL.QuoteTable(n.schema, n.table)
	rows, err := conn.Query(ctx, postgresTableQuery, quoted)
	if err != nil {
		return nil, err
	}
	if len(rows) == 0 {
		return nil, noTableError()
	}
	r := catalogueRow{values: rows[0]}
	t := &schema.Table{Name: r.text(1), Schema: r.text(2), Partitioned: r.text(3) == "p", Root: schema.FullName(r.text(7), r.text(8))}
	t.Bounds = r.text(9)
	unusableKind := postgresUnusableKinds[r.text(3)]
	oid, err := strconv.ParseUint(r.text(0), 10, 32)
	t.OID = uint32(oid)
	switch {
	case r.err != nil:
		return nil, r.err
	case err != nil:
		return nil, fmt.Errorf("the catalogue's number of the table: %w", err)
	}

	temporary := r.text(4) == "t"
	hasChildTables := r.text(5) == "true"
	hasForeignPartition := r.text(6) == "true"
	switch {
	case unusableKind != "":
		return nil, notATableError(unusableKind)
	case temporary:
		return nil, notATableError("a temporary table, which other connections do not see")
	case hasForeignPartition:
		return nil, notATableError("a table with a foreign table for a partition")
	case hasChildTables && !t.Partitioned:
		return nil, inheritedError{notATableError("a table whose rows are partly in other tables that inherit from it")}
	}
	return t, nil
}

// postgresColumnQuery returns one row for each column of a table. The result columns are:
//   - 0: the name
//   - 1 to 4: the name, kind, schema and SQL spelling of the underlying type
//   - 5: the number of domains above that type
//   - 6: whether the column is nullable
//   - 7 and 8: pg_attribute's attidentity and attgenerated
//   - 9: whether the column has a default
//   - 10: whether its collation is nondeterministic
//   - 11: the default expression
//   - 12: the schema of the type's = operator, if that operator is not on the search path
const postgresColumnQuery = `WITH RECURSIVE base AS (
		SELECT a.attnum, a.atttypid AS typ, a.atttypmod AS mod, 0 AS depth FROM pg_catalog.pg_attribute AS a
		WHERE a.attrelid = $1::text::oid AND a.attnum > 0 AND NOT a.attisdropped
		UNION ALL
		SELECT b.attnum, y.typbasetype, y.typtypmod, b.depth + 1 FROM base AS b JOIN pg_catalog.pg_type AS y ON y.oid = b.typ
		WHERE y.typtype = 'd')
	SELECT a.attname::text, y.typname::text, y.typtype::text, n.nspname::text, pg_catalog.format_type(b.typ, b.mod)::text,
		b.depth::text, (NOT a.attnotnull)::text, a.attidentity::text, a.attgenerated::text, a.atthasdef::text,
		COALESCE((SELECT NOT k.collisdeterministic FROM pg_catalog.pg_collation AS k WHERE k.oid = a.attcollation), false)::text,
		(SELECT pg_catalog.pg_get_expr(d.adbin, d.adrelid) FROM pg_catalog.pg_attrdef AS d WHERE d.adrelid = a.attrelid AND d.adnum = a.attnum)::text,
		(SELECT n.nspname FROM pg_catalog.pg_operator AS o WHERE o.oprname = '=' AND o.oprleft = y.oid AND o.oprright = y.oid
			AND o.oprnamespace = n.oid AND NOT pg_catalog.pg_operator_is_visible(o.oid) AND has_schema_privilege(n.oid, 'USAGE'))::text
	FROM base AS b JOIN pg_catalog.pg_attribute AS a ON a.attrelid = $1::text::oid AND a.attnum = b.attnum
	JOIN pg_catalog.pg_type AS y ON y.oid = b.typ AND y.typtype <> 'd' JOIN pg_catalog.pg_namespace AS n ON n.oid = y.typnamespace
	ORDER BY a.attnum`

// readPostgresColumns reads the columns of t. For a domain, it uses the underlying type.
func readPostgresColumns(ctx context.Context, conn Queryer, t *schema.Table) error {
	rows, err := conn.Query(ctx, postgresColumnQuery, postgresOID(t))
	if err != nil {
		return err
	}
	namesByLowerCase := map[string]string{}
	for _, row := range rows {
		r := catalogueRow{values: row}
		c := schema.Column{
			Name:            r.text(0),
			DatabaseType:    r.text(1),
			Cast:            r.text(4),
			Nullable:        r.text(6) == "true",
			AutoIncrement:   r.text(7) != "" || r.text(9) == "true", // an identity column, or any column with a default
			Identity:        r.text(7) == "a",
			Generated:       r.text(8) != "",
			CaseInsensitive: r.text(1) == "citext" || r.text(10) == "true",
			Default:         parseConstantDefault(r.text(11)),
			OperatorSchema:  r.text(12),
		}
		if c.Default != nil { // Keep the default as text, which the column's type will interpret.
			defaultText := fmt.Sprint(c.Default)
			c.Default = defaultText
			integerColumn := slices.Contains([]string{"int2", "int4", "int8"}, c.DatabaseType)
			if _, err := strconv.ParseInt(defaultText, 10, 64); err != nil && integerColumn {
				c.Default = nil // the column would round a default such as 0.5
			}
		}
		c.Opaque = !setPostgresJDBCType(&c, r.text(2), r.text(3))
		isDomain := r.text(5) != "0"
		if isDomain {
			c.JDBCType = schema.JDBCDistinct
		}
		if r.err != nil {
			return r.err
		}
		if other := namesByLowerCase[strings.ToLower(c.Name)]; other != "" {
			return notATableError(fmt.Sprintf("a table whose columns %q and %q differ in letters' case only", other, c.Name))
		}
		namesByLowerCase[strings.ToLower(c.Name)] = c.Name
		t.Columns = append(t.Columns, c)
	}
	return nil
}

// unknownTypeHazards returns the hazards of a column whose values an image cannot
// store exactly. If the column is part of the key, no change of the table can be
// undone. Otherwise that applies to a DELETE, and to an UPDATE that assigns the
// column.
func unknownTypeHazards(t *schema.Table, c schema.Column) []schema.Hazard {
	h := schema.Hazard{
		Delete: true,
		Reason: fmt.Sprintf("the column %s has the type %s, whose values AT cannot keep exactly", c.Name, c.Cast),
		Remedy: "move the column into a table of its own, or change the table outside global transactions",
	}
	if t.IsKey(c.Name) {
		h.Insert = true
		h.Update = true
		return []schema.Hazard{h}
	}
	update := h
	update.Delete = false
	update.Update = true
	update.Column = c.Name
	return []schema.Hazard{h, update}
}

// postgresTypes lists the types that images can store, with the java.sql.Types numbers that pgjdbc 42.7 reports for
// them.
var postgresTypes = map[string]int{
	"int2": schema.JDBCSmallInt, "int4": schema.JDBCInteger, "int8": schema.JDBCBigInt, "oid": schema.JDBCBigInt,
	"numeric": schema.JDBCNumeric, "float4": schema.JDBCReal, "float8": schema.JDBCDouble, "bool": schema.JDBCBit,
	"bpchar": schema.JDBCChar, "char": schema.JDBCChar, "varchar": schema.JDBCVarChar, "text": schema.JDBCVarChar,
	"name": schema.JDBCVarChar, "bytea": schema.JDBCBinary, "bit": schema.JDBCBit, "varbit": schema.JDBCOther,
	"date": schema.JDBCDate, "time": schema.JDBCTime, "timetz": schema.JDBCTime,
	"timestamp": schema.JDBCTimestamp, "timestamptz": schema.JDBCTimestamp, "interval": schema.JDBCOther,
	"uuid": schema.JDBCOther, "json": schema.JDBCOther, "jsonb": schema.JDBCOther, "xml": schema.JDBCSQLXML,
	"inet": schema.JDBCOther, "cidr": schema.JDBCOther, "macaddr": schema.JDBCOther, "macaddr8": schema.JDBCOther,
	"int4range": schema.JDBCOther, "int8range": schema.JDBCOther, "numrange": schema.JDBCOther,
	"tsvector": schema.JDBCOther, "tsquery": schema.JDBCOther,
	"_int2": schema.JDBCArray, "_int4": schema.JDBCArray, "_int8": schema.JDBCArray, "_numeric": schema.JDBCArray,
	"_bool": schema.JDBCArray, "_text": schema.JDBCArray, "_varchar": schema.JDBCArray, "_uuid": schema.JDBCArray,
	"_float4": schema.JDBCArray, "_float8": schema.JDBCArray, "_date": schema.JDBCOther, "_timestamp": schema.JDBCOther, "_timestamptz": schema.JDBCOther,
	"_interval": schema.JDBCOther, "_bytea": schema.JDBCOther, "daterange": schema.JDBCOther, "tsrange": schema.JDBCOther, "tstzrange": schema.JDBCOther,
	"point": schema.JDBCOther, "line": schema.JDBCOther, "lseg": schema.JDBCOther, "box": schema.JDBCOther, "path": schema.JDBCOther,
	"polygon": schema.JDBCOther, "circle": schema.JDBCOther,
}

// setPostgresJDBCType sets the java.sql.Types number of a column, and reports whether images can store values of its type.
func setPostgresJDBCType(c *schema.Column, kind, namespace string) bool {
	switch {
	case kind == "e": // an enumeration
		c.JDBCType = schema.JDBCVarChar
		c.DatabaseType = "enum"
		return true
	case c.DatabaseType == "citext" && kind == "b":
		c.JDBCType = schema.JDBCVarChar
		return true
	}
	number, known := postgresTypes[c.DatabaseType]
	known = known && namespace == "pg_catalog"
	if !known {
		number = schema.JDBCOther
	}
	c.JDBCType = number
	return known
}

// markPostgresComposed finds the opaque columns that images can store as text after all, and marks them as schema.Composed.
// This requires a text form that is exact under all session settings. It applies to some extension types, and to
// arrays, composite types and ranges whose element types all qualify.
func markPostgresComposed(ctx context.Context, conn Queryer, t *schema.Table) error {
	if !slices.ContainsFunc(t.Columns, func(c schema.Column) bool { return c.Opaque }) {
		return nil
	}
	rows, err := conn.Query(ctx, `WITH RECURSIVE part (attnum, typ) AS (
			SELECT a.attnum, a.atttypid FROM pg_catalog.pg_attribute AS a WHERE a.attrelid = $1::text::oid AND a.attnum > 0 AND NOT a.attisdropped
			UNION
			SELECT p.attnum, w.typ FROM part AS p JOIN pg_catalog.pg_type AS y ON y.oid = p.typ CROSS JOIN LATERAL (
				SELECT y.typelem WHERE y.typcategory = 'A'
				UNION ALL SELECT y.typbasetype WHERE y.typtype = 'd'
				UNION ALL SELECT r.rngsubtype FROM pg_catalog.pg_range AS r WHERE r.rngtypid = y.oid
				UNION ALL SELECT f.atttypid FROM pg_catalog.pg_attribute AS f WHERE y.typtype = 'c' AND f.attrelid = y.typrelid AND f.attnum > 0 AND NOT f.attisdropped
			) AS w (typ))
		SELECT a.attname::text FROM part AS p JOIN pg_catalog.pg_type AS y ON y.oid = p.typ
		JOIN pg_catalog.pg_attribute AS a ON a.attrelid = $1::text::oid AND a.attnum = p.attnum
		GROUP BY a.attname HAVING bool_and(y.typcategory = 'A' OR y.typtype IN ('c', 'd', 'e', 'r') OR y.typtype = 'b' AND y.typname IN
			('int2', 'int4', 'int8', 'oid', 'numeric', 'bool', 'text', 'varchar', 'bpchar', 'char', 'name', 'uuid', 'json', 'jsonb', 'xml', 'inet', 'cidr',
			'macaddr', 'macaddr8', 'bit', 'varbit', 'time', 'timetz', 'tsvector', 'tsquery', 'citext', 'hstore', 'ltree',
			'geometry', 'geography', 'vector', 'halfvec', 'sparsevec', 'jsonpath', 'pg_lsn', 'xid8')
			OR y.typname IN ('int4multirange', 'int8multirange', 'nummultirange'))`, postgresOID(t))
	if err != nil {
		return err
	}
	for _, row := range rows {
		r := catalogueRow{values: row}
		name := r.text(0)
		if r.err != nil {
			return r.err
		}
		for i := range t.Columns {
			if c := &t.Columns[i]; c.Opaque && c.Name == name {
				c.Opaque = false
				c.DatabaseType = schema.Composed
			}
		}
	}
	return nil
}

const postgresKeyQuery = `SELECT a.attname::text FROM pg_catalog.pg_index AS i
	CROSS JOIN LATERAL unnest(i.indkey::int2[]) WITH ORDINALITY AS k (attnum, place)
	JOIN pg_catalog.pg_attribute AS a ON a.attrelid = i.indrelid AND a.attnum = k.attnum
	WHERE i.indrelid = $1::text::oid AND i.indisprimary AND k.place <= i.indnkeyatts ORDER BY k.place`

func readPostgresKey(ctx context.Context, conn Queryer, t *schema.Table) error {
	rows, err := conn.Query(ctx, postgresKeyQuery, postgresOID(t))
	if err != nil {
		return err
	}
	for _, row := range rows {
		r := catalogueRow{values: row}
		t.PrimaryKey = append(t.PrimaryKey, r.text(0))
		if r.err != nil {
			return r.err
		}
	}
	return nil
}

// adoptPostgresKey calls adoptKey for a table without a primary key. It excludes unique indexes that may contain
// duplicates: deferrable indexes, and indexes whose build has not finished.
func adoptPostgresKey(ctx context.Context, conn Queryer, t *schema.Table) error {
	if len(t.PrimaryKey) > 0 || len(t.Unique) == 0 {
		return nil
	}
	query := strings.Replace(postgresUniqueQuery, "(i.indisunique OR i.indisexclusion)", "i.indisunique AND i.indisvalid AND i.indimmediate", 1)
	enforced, err := readUniqueKeys(ctx, conn, query, postgresOID(t))
	adoptKey(t, enforced)
	return err
}

// postgresNotValidQuery returns one row for each column of a NOT VALID constraint: the constraint's name, the column,
// and a SQL condition that is true for a row that violates the constraint.
const postgresNotValidQuery = `SELECT k.conname::text, a.attname::text, CASE k.contype
		WHEN 'c' THEN '(' || pg_get_expr(k.conbin, k.conrelid) || ') IS FALSE'
		WHEN 'n' THEN format('%I IS NULL', a.attname)
		ELSE (SELECT string_agg(format('"qiao:row".%I IS NOT NULL', h.attname), ' AND ') || format(' AND NOT EXISTS (SELECT 1 FROM %I.%I AS r WHERE ', n.nspname, c.relname)
			|| string_agg(format('r.%I = "qiao:row".%I', b.attname, h.attname), ' AND ') || ')'
			FROM unnest(k.conkey, k.confkey) AS f (here, there) JOIN pg_catalog.pg_attribute AS h ON h.attrelid = k.conrelid AND h.attnum = f.here
			JOIN pg_catalog.pg_attribute AS b ON b.attrelid = k.confrelid AND b.attnum = f.there) END
	FROM pg_catalog.pg_constraint AS k JOIN pg_catalog.pg_attribute AS a ON a.attrelid = k.conrelid AND a.attnum = ANY (k.conkey)
	LEFT JOIN pg_catalog.pg_class AS c ON c.oid = k.confrelid LEFT JOIN pg_catalog.pg_namespace AS n ON n.oid = c.relnamespace
	WHERE k.conrelid = $1::text::oid AND NOT k.convalidated AND k.contype IN ('c', 'n', 'f')
	AND COALESCE(to_jsonb(k) ->> 'conenforced', 'true') = 'true' AND COALESCE(to_jsonb(k) ->> 'conperiod', 'false') = 'false'
	AND (k.contype <> 'f' OR has_schema_privilege(n.oid, 'USAGE') AND has_table_privilege(c.oid, 'SELECT') AND NOT row_security_active(c.oid))
	ORDER BY k.oid, a.attnum`

// readNotValidConstraints reads the constraints that were added with NOT VALID, which existing rows may violate. It skips
// temporal (PERIOD) constraints, and foreign keys to rows that the user cannot see.
func readNotValidConstraints(ctx context.Context, conn Queryer, t *schema.Table) (constraints []schema.Constraint, err error) {
	rows, err := conn.Query(ctx, postgresNotValidQuery, postgresOID(t))
	if err != nil {
		return nil, err
	}
	for _, row := range rows {
		r := catalogueRow{values: row}
		c := schema.Constraint{Name: r.text(0), Violated: r.text(2)}
		if r.err != nil {
			return nil, r.err
		}
		if n := len(constraints); n == 0 || constraints[n-1].Name != c.Name {
			constraints = append(constraints, c)
		}
		last := &constraints[len(constraints)-1]
		last.Columns = append(last.Columns, r.text(1))
	}
	return constraints, nil
}

// readPostgresConstraints implements catalogue.readConstraints, including the constraints of partitions and domains. It
// formats policies like the expressions of generated columns, as "AS (…)".
func readPostgresConstraints(ctx context.Context, conn Queryer, _ tableName, t *schema.Table) ([][]any, error) {
	return conn.Query(ctx, `WITH RECURSIVE tree (oid) AS (
			SELECT $1::text::oid UNION SELECT inhrelid FROM tree JOIN pg_catalog.pg_inherits ON inhparent = tree.oid),
		types (name, oid) AS (
			SELECT attname, atttypid FROM pg_catalog.pg_attribute WHERE attrelid = $1::text::oid
			UNION SELECT name, typbasetype FROM types JOIN pg_catalog.pg_type USING (oid) WHERE typtype = 'd')
		SELECT pg_get_constraintdef(k.oid) FROM tree JOIN pg_catalog.pg_constraint AS k ON conrelid = tree.oid
		UNION SELECT replace(pg_get_constraintdef(k.oid), 'VALUE', quote_ident(name))
			FROM types JOIN pg_catalog.pg_constraint AS k ON contypid = types.oid AND contypid <> 0
		UNION SELECT pg_get_indexdef(indexrelid) FROM tree JOIN pg_catalog.pg_index ON indrelid = tree.oid
		UNION SELECT 'AS (' || pg_get_expr(adbin, adrelid) || ')' FROM tree JOIN pg_catalog.pg_attrdef ON adrelid = tree.oid
		UNION SELECT concat('AS (', pg_get_expr(polqual, polrelid), ', ', pg_get_expr(polwithcheck, polrelid), ')')
			FROM tree JOIN pg_catalog.pg_policy ON polrelid = tree.oid`, postgresOID(t))
}
