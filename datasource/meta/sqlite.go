package meta

import (
	"context"
	"fmt"
	"strings"

	"github.com/qiao-tx/qiao/datasource/schema"
)

// readSQLite reads a table of the connection's main database file. It rejects tables in temporary and attached schemas,
// because these belong to a single connection, and the connection that runs the rollback would not see them.
func readSQLite(ctx context.Context, conn Queryer, n name) (*schema.Table, error) {
	t, err := sqliteTable(ctx, conn, n)
	if err != nil {
		return nil, err
	}
	if err := sqliteColumns(ctx, conn, t); err != nil {
		return nil, err
	}
	if err := sqliteKey(ctx, conn, t); err != nil {
		return nil, err
	}
	t.Unique, err = sqliteUniqueKeys(ctx, conn, t)
	if err != nil {
		return nil, err
	}
	adoptKey(t, t.Unique)
	keepDefaults(t)
	t.References, err = references(ctx, conn, sqliteReferences, t, t.Name)
	if err != nil {
		return nil, err
	}
	t.Hazards, err = sqliteHazards(ctx, conn, t)
	return t, err
}

func sqliteTable(ctx context.Context, conn Queryer, n name) (*schema.Table, error) {
	rows, err := conn.Query(ctx, `SELECT schema, name, type FROM pragma_table_list(?1)
		WHERE name = ?1 COLLATE NOCASE AND (?2 = '' OR schema = ?2 COLLATE NOCASE)
		ORDER BY schema = 'temp' DESC, schema = 'main' DESC`, n.table, n.schema)
	if err != nil {
		return nil, err
	}
	if len(rows) == 0 {
		return nil, noTable()
	}
	r := record{values: rows[0]}
	home := r.text(0)
	kind := r.text(2)
	t := &schema.Table{Name: r.text(1)}
	switch {
	case r.err != nil:
		return nil, r.err
	case !strings.EqualFold(home, "main"):
		return nil, notATable(fmt.Sprintf("a table of the schema %q, which other connections do not see", home))
	case kind != "table":
		return nil, notATable("of the kind " + kind)
	}
	return t, nil
}

// Values of pragma_table_xinfo's column "hidden".
const (
	sqliteVirtualColumn = 2
	sqliteStoredColumn  = 3
)

// sqliteColumns fills in the columns and the primary key.
func sqliteColumns(ctx context.Context, conn Queryer, t *schema.Table) error {
	rows, err := conn.Query(ctx, `SELECT name, type, "notnull", pk, hidden, dflt_value FROM pragma_table_xinfo(?, 'main') ORDER BY cid`, t.Name)
	if err != nil {
		return err
	}
	key := map[int64]string{}
	t.Defaults = map[string]string{}
	for _, row := range rows {
		r := record{values: row}
		declared := strings.ToLower(r.text(1))
		hidden := r.number(4)
		generated := hidden == sqliteVirtualColumn || hidden == sqliteStoredColumn
		c := schema.Column{
			Name:         r.text(0),
			JDBCType:     sqliteJDBC(declared),
			DatabaseType: declared,
			Nullable:     r.number(2) == 0,
			Default:      constant(r.text(5)),
			Generated:    generated,
			Hidden:       generated,
		}
		if sql := r.text(5); c.Default == nil && sql != "" && !strings.EqualFold(sql, "NULL") {
			t.Defaults[c.Name] = sql
		}
		if place := r.number(3); place > 0 {
			key[place] = c.Name
		}
		if r.err != nil {
			return r.err
		}
		t.Columns = append(t.Columns, c)
	}
	for place := int64(1); key[place] != ""; place++ {
		t.PrimaryKey = append(t.PrimaryKey, key[place])
	}
	return nil
}

// sqliteKey sets the properties of the primary key columns. A primary key without an index is the row id, which SQLite
// generates. For any other key, the index provides the collation.
func sqliteKey(ctx context.Context, conn Queryer, t *schema.Table) error {
	rows, err := conn.Query(ctx, `SELECT x.name, x.coll FROM pragma_index_list(?, 'main') AS l
		JOIN pragma_index_xinfo(l.name, 'main') AS x WHERE l.origin = 'pk' AND x.key = 1`, t.Name)
	if err != nil {
		return err
	}
	collations := map[string]string{}
	for _, row := range rows {
		r := record{values: row}
		collations[strings.ToLower(r.text(0))] = r.text(1)
		if r.err != nil {
			return r.err
		}
	}
	rowid := len(rows) == 0
	for i := range t.Columns {
		c := &t.Columns[i]
		if !t.IsKey(c.Name) {
			continue
		}
		if rowid {
			// SQLite generates the value if it is NULL or omitted.
			c.AutoIncrement = true
			c.Nullable = false
			c.Default = nil
		}
		collation, indexed := collations[strings.ToLower(c.Name)]
		c.CaseInsensitive = indexed && !strings.EqualFold(collation, "BINARY")
	}
	return nil
}

// sqliteJDBC returns the java.sql.Types number for a declared type. It applies SQLite's type affinity rules, in their
// documented order. Dates and booleans have no affinity of their own. A value in the column may still be of any storage
// class.
func sqliteJDBC(declared string) int {
	has := func(parts ...string) bool {
		for _, part := range parts {
			if strings.Contains(declared, part) {
				return true
			}
		}
		return false
	}
	switch {
	case has("int"):
		return schema.JDBCBigInt
	case has("char", "clob", "text"):
		return schema.JDBCVarChar
	case has("blob"), declared == "":
		return schema.JDBCLongVarBinary
	case has("real", "floa", "doub"):
		return schema.JDBCDouble
	default:
		return schema.JDBCDecimal
	}
}

func sqliteDefinitions(ctx context.Context, conn Queryer, _ name, t *schema.Table) ([][]any, error) {
	return conn.Query(ctx, `SELECT sql FROM main.sqlite_schema WHERE tbl_name = ? COLLATE NOCASE AND type IN ('table', 'index')`, t.Name)
}
