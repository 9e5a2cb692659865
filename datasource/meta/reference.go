package meta

import (
	"context"
	"strconv"
	"strings"

	"github.com/qiao-tx/qiao/datasource/schema"
)

// These queries return the foreign keys that reference a table, with one row for each column of a key, in the key's
// order. The result columns are:
//   - an id of the key
//   - the schema and the name of the child table
//   - the ON DELETE and the ON UPDATE action
//   - the referencing column
//   - the referenced column (on SQLite, "" means the corresponding primary key column)
//   - why child rows may be hidden: "privileges", "policies" or ""
//   - "deferrable" or ""
const (
	sqliteReferencesQuery = `SELECT m.name || '.' || f.id, '', m.name, f.on_delete, f.on_update, f."from", f."to", '',
		CASE WHEN m.sql LIKE '%INITIALLY%DEFERRED%' THEN 'deferrable' ELSE '' END
		FROM main.sqlite_schema AS m, pragma_foreign_key_list(m.name, 'main') AS f
		WHERE m.type = 'table' AND f."table" = ? COLLATE NOCASE
		ORDER BY m.name, f.id, f.seq`
	// postgresReferencesQuery omits keys that a partition inherits from its partitioned table.
	postgresReferencesQuery = `SELECT k.oid::text, n.nspname::text, c.relname::text,
		CASE k.confdeltype WHEN 'c' THEN 'CASCADE' WHEN 'n' THEN 'SET NULL' WHEN 'd' THEN 'SET DEFAULT' ELSE '' END,
		CASE k.confupdtype WHEN 'c' THEN 'CASCADE' WHEN 'n' THEN 'SET NULL' WHEN 'd' THEN 'SET DEFAULT' ELSE '' END,
		a.attname::text, b.attname::text, CASE WHEN row_security_active(k.conrelid) THEN 'policies'
			WHEN NOT (has_schema_privilege(n.oid, 'USAGE') AND has_column_privilege(c.oid, a.attnum, 'SELECT')) THEN 'privileges' ELSE '' END,
		CASE WHEN k.condeferrable THEN 'deferrable' ELSE '' END
		FROM pg_catalog.pg_constraint AS k JOIN pg_catalog.pg_class AS c ON c.oid = k.conrelid
		` + postgresKeyColumns + ` AND k.confrelid = $1::text::oid AND NOT EXISTS
			(SELECT 1 FROM pg_catalog.pg_constraint AS p WHERE p.oid = k.conparentid AND p.confrelid = k.confrelid)
		ORDER BY 2, 3, k.conname, f.place`
	// postgresKeyColumns joins the schema n of the table c, and the referencing and referenced columns a and b of the
	// foreign key k. It omits keys that are NOT ENFORCED (since PostgreSQL 18).
	postgresKeyColumns = `JOIN pg_catalog.pg_namespace AS n ON n.oid = c.relnamespace
		CROSS JOIN LATERAL unnest(k.conkey, k.confkey) WITH ORDINALITY AS f (here, there, place)
		JOIN pg_catalog.pg_attribute AS a ON a.attrelid = k.conrelid AND a.attnum = f.here
		JOIN pg_catalog.pg_attribute AS b ON b.attrelid = k.confrelid AND b.attnum = f.there
		WHERE k.contype = 'f' AND COALESCE(to_jsonb(k) ->> 'conenforced', 'true') = 'true'`
)

// These queries return a table's own foreign keys in the same form, with the parent table in place of the child table, and
// without the actions.
const (
	sqliteParentsQuery = `SELECT f.id, '', f."table", '', '', f."from", COALESCE(f."to", ''), '',
		COALESCE((SELECT 'deferrable' FROM main.sqlite_schema WHERE name = ?1 AND sql LIKE '%INITIALLY%DEFERRED%'), '')
		FROM pragma_foreign_key_list(?1, 'main') AS f ORDER BY f.id, f.seq`
	mysqlParentsQuery = `SELECT constraint_name, IF(referenced_table_schema = DATABASE(), '', referenced_table_schema), referenced_table_name,
		'', '', column_name, referenced_column_name, '', ''
		FROM information_schema.key_column_usage` + inTable + ` AND referenced_table_name IS NOT NULL ORDER BY constraint_name, ordinal_position`
	// postgresParentsQuery omits the copies of a key that refer to the partitions of its parent.
	postgresParentsQuery = `SELECT k.oid::text, n.nspname::text, c.relname::text, '', '', a.attname::text, b.attname::text, '',
		CASE WHEN k.condeferrable THEN 'deferrable' ELSE '' END
		FROM pg_catalog.pg_constraint AS k JOIN pg_catalog.pg_class AS c ON c.oid = k.confrelid
		` + postgresKeyColumns + ` AND k.conrelid = $1::text::oid AND NOT EXISTS
			(SELECT 1 FROM pg_catalog.pg_constraint AS p WHERE p.oid = k.conparentid AND p.conrelid = k.conrelid)
		ORDER BY k.conname, f.place`
)

// readParents fills in t.Parents.
func readParents(ctx context.Context, conn Queryer, query string, t *schema.Table, args ...any) (err error) {
	t.Parents, err = readReferences(ctx, conn, query, new(schema.Table), args...)
	return err
}

// readReferences reads the foreign keys that reference t. query is sqliteReferencesQuery or postgresReferencesQuery.
func readReferences(ctx context.Context, conn Queryer, query string, t *schema.Table, args ...any) (keys []schema.Reference, err error) {
	rows, err := conn.Query(ctx, query, args...)
	if err != nil {
		return nil, err
	}
	lastKeyID := ""
	for _, row := range rows {
		r := catalogueRow{values: row}
		id := r.text(0)
		column := r.text(5)
		to := r.text(6)
		key := schema.Reference{Schema: r.text(1), Table: r.text(2), OnDelete: parseAction(r.text(3)), OnUpdate: parseAction(r.text(4))}
		key.Deferrable = r.text(8) != ""
		hiddenBy := r.text(7)
		if r.err != nil {
			return nil, r.err
		}
		if id != lastKeyID {
			keys = append(keys, key)
			lastKeyID = id
		}
		k := &keys[len(keys)-1]
		if to == "" && len(k.To) < len(t.PrimaryKey) {
			to = t.PrimaryKey[len(k.To)]
		}
		k.Columns = append(k.Columns, column)
		k.To = append(k.To, to)
		k.Policies = k.Policies || hiddenBy == "policies"
		k.Unreadable = k.Unreadable || hiddenBy == "privileges"
	}
	return keys, nil
}

// parseAction parses the ON DELETE or ON UPDATE action of a foreign key.
func parseAction(rule string) schema.Action {
	switch strings.ToUpper(rule) {
	case "CASCADE":
		return schema.Cascade
	case "SET NULL":
		return schema.SetNull
	case "SET DEFAULT":
		return schema.SetDefault
	}
	return schema.NoAction
}

func postgresOID(t *schema.Table) string { return strconv.FormatUint(uint64(t.OID), 10) }
