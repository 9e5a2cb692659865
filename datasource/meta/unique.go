package meta

import (
	"context"
	"regexp"
	"slices"
	"strings"

	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
)

// These queries return the unique indexes of a table, with one row for each indexed column. The result columns are:
//   - the index name
//   - the column name
//   - the collation on SQLite, and the operator of an exclusion constraint on PostgreSQL
//   - whether the column has a default other than NULL
//   - the condition of a partial index
//   - a text that contains the expression, if an expression is indexed instead of a column
//   - the prefix length
//   - whether NULLs conflict with each other
const (
	// mysqlUniqueQuery takes the table's name twice. With a join instead, MariaDB would list the columns of all tables on
	// the server.
	mysqlUniqueQuery = `SELECT s.index_name, COALESCE(s.column_name, ''), '',
		COALESCE((SELECT c.extra NOT LIKE '%auto_increment%' AND (c.is_nullable = 'NO' OR COALESCE(c.column_default, 'NULL') <> 'NULL')
			FROM information_schema.columns AS c` + inTable + ` AND CAST(c.column_name AS BINARY) = CAST(s.column_name AS BINARY)), 0), '', '', COALESCE(s.sub_part, 0), 0
		FROM information_schema.statistics AS s` + inTable + ` AND s.non_unique = 0
		ORDER BY s.index_name, s.seq_in_index`
	sqliteUniqueQuery = `SELECT l.name, COALESCE(x.name, ''), x.coll, COALESCE((SELECT c."notnull" OR COALESCE(upper(c.dflt_value), 'NULL') <> 'NULL'
		FROM pragma_table_xinfo(?1, 'main') AS c WHERE c.name = x.name), 0),
		COALESCE((SELECT m.sql FROM main.sqlite_schema AS m WHERE m.name = l.name AND l.partial = 1), ''),
		COALESCE((SELECT m.sql FROM main.sqlite_schema AS m WHERE m.name = l.name AND x.name IS NULL), ''), 0, 0
		FROM pragma_index_list(?1, 'main') AS l JOIN pragma_index_xinfo(l.name, 'main') AS x
		WHERE l."unique" = 1 AND x.key = 1 ORDER BY l.name, x.seqno`
	// postgresUniqueQuery ignores defaults that generate a new value for each row.
	postgresUniqueQuery = `SELECT (SELECT c.relname::text FROM pg_catalog.pg_class AS c WHERE c.oid = i.indexrelid), COALESCE(a.attname, '')::text,
		COALESCE((SELECT format('OPERATOR(%s.%s)', o.oprnamespace::regnamespace, o.oprname) FROM pg_catalog.pg_constraint AS x
			JOIN pg_catalog.pg_operator AS o ON o.oid = x.conexclop[k.place] WHERE x.conrelid = i.indrelid AND x.conindid = i.indexrelid AND x.contype = 'x'), ''),
		(SELECT COUNT(*)::text FROM pg_catalog.pg_attrdef AS d WHERE d.adrelid = i.indrelid AND d.adnum = k.attnum AND pg_get_expr(d.adbin, d.adrelid) !~* 'nextval|uuid|random'),
		COALESCE(pg_get_expr(i.indpred, i.indrelid), '')::text,
		CASE WHEN a.attname IS NULL THEN pg_get_indexdef(i.indexrelid, k.place::int, true) ELSE '' END::text, '0',
		CASE WHEN to_jsonb(i) ->> 'indnullsnotdistinct' = 'true' THEN '1' ELSE '0' END
		FROM pg_catalog.pg_index AS i CROSS JOIN LATERAL unnest(i.indkey::int2[]) WITH ORDINALITY AS k(attnum, place)
		LEFT JOIN pg_catalog.pg_attribute AS a ON a.attrelid = i.indrelid AND a.attnum = k.attnum AND k.attnum > 0
		WHERE i.indrelid = $1::text::oid AND (i.indisunique OR i.indisexclusion) AND k.place <= i.indnkeyatts ORDER BY i.indexrelid, k.place`
)

// foldedColumn finds the column in lower(email), lower((email)::text) and the like.
var foldedColumn = regexp.MustCompile("(?i)\\b(?:lower|upper)\\s*\\(\\s*\\(?[\"`]?([\\pL\\pN_$]+)[\"`]?\\)?(?:::[a-z ]+)?\\s*\\)")

// readUniqueKeys reads the unique indexes of a table.
func readUniqueKeys(ctx context.Context, conn Queryer, query string, args ...any) (keys []schema.UniqueKey, err error) {
	rows, err := conn.Query(ctx, query, args...)
	if err != nil {
		return nil, err
	}
	for _, row := range rows {
		r := catalogueRow{values: row}
		name := r.text(0)
		column := schema.UniqueColumn{Name: r.text(1), Collation: r.text(2), Defaults: r.number(3) != 0, Prefix: int(r.number(6))}
		where := r.text(4)
		if query == sqliteUniqueQuery {
			where = sqlparse.IndexCondition(where)
		}
		if parts := foldedColumn.FindAllStringSubmatch(r.text(5), -1); len(parts) == 1 { // an index on lower(column) or upper(column)
			column.Folds = parts[0][1]
		}
		if r.err != nil {
			return nil, r.err
		}
		if n := len(keys); n == 0 || keys[n-1].Name != name {
			keys = append(keys, schema.UniqueKey{Name: name, Where: where, NullsEqual: r.number(7) != 0})
		}
		last := &keys[len(keys)-1]
		expression := r.text(5)
		if query == sqliteUniqueQuery && expression != "" {
			expression = sqlparse.IndexedExpression(expression, len(last.Columns))
		}
		if foldedColumn.FindString(expression) != expression {
			column.Expression = expression
		}
		last.Columns = append(last.Columns, column)
	}
	return keys, nil
}

// readPostgresUniqueKeys fills in t.Unique and t.Exclusions.
func readPostgresUniqueKeys(ctx context.Context, conn Queryer, t *schema.Table) error {
	keys, err := readUniqueKeys(ctx, conn, postgresUniqueQuery, postgresOID(t))
	for _, key := range keys {
		if key.Columns[0].Collation == "" {
			t.Unique = append(t.Unique, key)
			continue
		}
		for i, c := range key.Columns {
			key.Columns[i].Operator, key.Columns[i].Collation = c.Collation, ""
		}
		t.Exclusions = append(t.Exclusions, key)
	}
	return err
}

// readMySQLIndexedExpressions fills in the expressions of unique indexes. Only servers that have such indexes know that
// column of the catalogue.
func readMySQLIndexedExpressions(ctx context.Context, conn Queryer, n tableName, t *schema.Table) error {
	for _, key := range t.Unique {
		if !slices.ContainsFunc(key.Columns, func(c schema.UniqueColumn) bool { return c.Name == "" }) {
			continue
		}
		rows, err := conn.Query(ctx, `SELECT COALESCE(expression, '') FROM information_schema.statistics`+inTable+
			` AND index_name = ? ORDER BY seq_in_index`, n.schema, n.table, key.Name)
		if err != nil {
			return err
		}
		for i := range min(len(rows), len(key.Columns)) {
			key.Columns[i].Expression = unescapedExpression((&catalogueRow{values: rows[i]}).text(0))
		}
	}
	return nil
}

// unescapedExpression returns the SQL of an expression from the catalogue, in which MySQL escapes literals once more. MariaDB
// does not, so its first quote has no backslash.
func unescapedExpression(text string) string {
	if quote := strings.IndexByte(text, '\''); quote < 1 || text[quote-1] != '\\' {
		return text
	}
	return strings.NewReplacer(`\'`, `'`, `\\`, `\`).Replace(text)
}

// readSQLiteUniqueKeys reads the unique indexes of a SQLite table, and adds the row id, which is unique but has no index.
func readSQLiteUniqueKeys(ctx context.Context, conn Queryer, t *schema.Table) ([]schema.UniqueKey, error) {
	keys, err := readUniqueKeys(ctx, conn, sqliteUniqueQuery, t.Name)
	for _, c := range t.Columns {
		if c.AutoIncrement {
			keys = append(keys, schema.UniqueKey{Name: "the primary key", Columns: []schema.UniqueColumn{{Name: c.Name}}})
		}
	}
	for _, key := range keys {
		for i := range key.Columns {
			if strings.EqualFold(key.Columns[i].Collation, "BINARY") { // the default, which need not be recorded
				key.Columns[i].Collation = ""
			}
		}
	}
	return keys, err
}
