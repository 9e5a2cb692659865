package meta

import (
	"context"
	"fmt"
	"strings"

	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
)

// readSQLite reads a table of the connection's main database file. It rejects tables in temporary and attached schemas,
// because these belong to a single connection, and the connection that runs the rollback would not see them.
func readSQLite(ctx context.Context, conn Queryer, n tableName) (*schema.Table, error) {
	t, err := readSQLiteTable(ctx, conn, n)
	if err != nil {
		return nil, err
	}
	if err := readSQLiteColumns(ctx, conn, t); err != nil {
		return nil, err
	}
	if err := readDependents(ctx, conn, t, sqliteExpressions, t.Name); err != nil {
		return nil, err
	}
	if err := readSQLiteKey(ctx, conn, t); err != nil {
		return nil, err
	}
	t.Unique, err = readSQLiteUniqueKeys(ctx, conn, t)
	if err != nil {
		return nil, err
	}
	adoptKey(t, t.Unique)
	keepKeyDefaults(t)
	t.References, err = readReferences(ctx, conn, sqliteReferencesQuery, t, t.Name)
	if err != nil {
		return nil, err
	}
	if err := readParents(ctx, conn, sqliteParentsQuery, t, t.Name); err != nil {
		return nil, err
	}
	t.Hazards, err = readSQLiteHazards(ctx, conn, t)
	return t, err
}

func readSQLiteTable(ctx context.Context, conn Queryer, n tableName) (*schema.Table, error) {
	rows, err := conn.Query(ctx, `SELECT schema, name, type FROM pragma_table_list(?1)
		WHERE name = ?1 COLLATE NOCASE AND (?2 = '' OR schema = ?2 COLLATE NOCASE)
		ORDER BY schema = 'temp' DESC, schema = 'main' DESC`, n.table, n.schema)
	if err != nil {
		return nil, err
	}
	if len(rows) == 0 {
		return nil, noTableError()
	}
	r := catalogueRow{values: rows[0]}
	schemaName := r.text(0)
	kind := r.text(2)
	t := &schema.Table{Name: r.text(1)}
	switch {
	case r.err != nil:
		return nil, r.err
	case !strings.EqualFold(schemaName, "main"):
		return nil, notATableError(fmt.Sprintf("a table of the schema %q, which other connections do not see", schemaName))
	case kind != "table":
		return nil, notATableError("of the kind " + kind)
	}
	return t, nil
}

// Values of pragma_table_xinfo's column "hidden".
const (
	sqliteVirtualColumn = 2
	sqliteStoredColumn  = 3
)

// readSQLiteColumns fills in the columns and the primary key.
func readSQLiteColumns(ctx context.Context, conn Queryer, t *schema.Table) error {
	rows, err := conn.Query(ctx, `SELECT name, type, "notnull", pk, hidden, dflt_value FROM pragma_table_xinfo(?, 'main') ORDER BY cid`, t.Name)
	if err != nil {
		return err
	}
	keyColumns := map[int64]string{}
	t.Defaults = map[string]string{}
	for _, row := range rows {
		r := catalogueRow{values: row}
		declared := strings.ToLower(r.text(1))
		hidden := r.number(4)
		generated := hidden == sqliteVirtualColumn || hidden == sqliteStoredColumn
		c := schema.Column{
			Name:         r.text(0),
			JDBCType:     sqliteJDBCType(declared),
			DatabaseType: declared,
			Nullable:     r.number(2) == 0,
			Default:      parseConstantDefault(r.text(5)),
			Generated:    generated,
			Hidden:       generated,
		}
		if sql := r.text(5); c.Default == nil && sql != "" && !strings.EqualFold(sql, "NULL") {
			t.Defaults[c.Name] = sql
		}
		if position := r.number(3); position > 0 {
			keyColumns[position] = c.Name
		}
		if r.err != nil {
			return r.err
		}
		t.Columns = append(t.Columns, c)
	}
	for position := int64(1); keyColumns[position] != ""; position++ {
		t.PrimaryKey = append(t.PrimaryKey, keyColumns[position])
	}
	return nil
}

// readSQLiteKey sets the properties of the primary key columns. A primary key without an index is the row id, which SQLite
// generates. For any other key, the index provides the collation.
func readSQLiteKey(ctx context.Context, conn Queryer, t *schema.Table) error {
	rows, err := conn.Query(ctx, `SELECT x.name, x.coll FROM pragma_index_list(?, 'main') AS l
		JOIN pragma_index_xinfo(l.name, 'main') AS x WHERE l.origin = 'pk' AND x.key = 1`, t.Name)
	if err != nil {
		return err
	}
	collations := map[string]string{}
	for _, row := range rows {
		r := catalogueRow{values: row}
		collations[strings.ToLower(r.text(0))] = r.text(1)
		if r.err != nil {
			return r.err
		}
	}
	isRowID := len(rows) == 0
	for i := range t.Columns {
		c := &t.Columns[i]
		if !t.IsKey(c.Name) {
			continue
		}
		if isRowID {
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

// sqliteJDBCType returns the java.sql.Types number for a declared type. It applies SQLite's type affinity rules, in their
// documented order. Dates and booleans have no affinity of their own. A value in the column may still be of any storage
// class.
func sqliteJDBCType(declared string) int {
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

func readSQLiteConstraints(ctx context.Context, conn Queryer, _ tableName, t *schema.Table) ([][]any, error) {
	return conn.Query(ctx, `SELECT sql FROM main.sqlite_schema WHERE tbl_name = ? COLLATE NOCASE AND type IN ('table', 'index')`, t.Name)
}

func readAnySQLiteView(ctx context.Context, conn Queryer, n tableName) ([][]any, error) {
	rows, err := conn.Query(ctx, `SELECT sql FROM (SELECT * FROM sqlite_temp_schema UNION ALL SELECT * FROM main.sqlite_schema)
		WHERE type = 'view' AND name = ? COLLATE NOCASE`, n.table)
	if err != nil || len(rows) == 0 {
		return nil, err
	}
	r := firstRow(rows)
	return [][]any{{sqlparse.QueryOfView(r.text(0)), "false"}}, r.err
}
