package meta

import (
	"context"
	"slices"
	"strings"
	"sync/atomic"

	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
	"github.com/qiao-tx/qiao/internal/sqlerr"
)

// inTable is the WHERE clause that selects one table in a view of information_schema. tableArgs returns its arguments.
// The server decides whether the comparison is case-sensitive, according to lower_case_table_names.
const inTable = ` WHERE table_schema = COALESCE(NULLIF(?, ''), DATABASE()) AND table_name = ?`

func tableArgs(n tableName) []any { return []any{n.schema, n.table} }

const noLimit = " LIMIT 9223372036854775807"

// noLimitQueryer is a Queryer that appends a huge LIMIT to each query, so that the session's sql_select_limit cannot
// truncate the result. The queries must not have a LIMIT already.
type noLimitQueryer struct{ Queryer }

func (u noLimitQueryer) Query(ctx context.Context, query string, args ...any) ([][]any, error) {
	return u.Queryer.Query(ctx, query+noLimit, args...)
}

// mysqlReader reads MySQL and MariaDB tables for one Cache, and holds the state that these reads share.
type mysqlReader struct {
	// everywhere finds referencing foreign keys in all databases, and nearby finds them only in the connection's
	// current database.
	everywhere, nearby *referenceFinder
	// largeAtDDLDigest caches the finding that the database has more than ManyTables
	// tables. It holds a digest of the server's counters of DDL statements at the
	// time of that finding, which is valid until they change. It is nil if there is
	// no such finding.
	largeAtDDLDigest atomic.Pointer[string]
}

// prefetchQueries returns the queries that can be sent in advance as one batch: all
// queries that every read of a table needs and that depend only on the table's name.
func (m *mysqlReader) prefetchQueries(n tableName) []request {
	args := tableArgs(n)
	return slices.Concat([]request{
		{mysqlTableQuery + noLimit, args}, {mysqlKeyQuery + noLimit, args}, {mysqlColumnQuery + noLimit, args},
		{mysqlUniqueQuery + noLimit, slices.Concat(args, args)}, {mysqlTriggerQuery + noLimit, args}, {mysqlRightsQuery, args},
		{mysqlParentsQuery + noLimit, args},
	}, m.everywhere.prefetchQueries(n), grantQueries(n.schema))
}

// readTable reads a table of MySQL or MariaDB from information_schema. It also
// collects the table's hazards: the reasons why some changes of the table could not
// be rolled back.
func (m *mysqlReader) readTable(ctx context.Context, session Queryer, n tableName) (*schema.Table, error) {
	conn := noLimitQueryer{session}
	t, err := readMySQLTable(ctx, conn, n)
	if err != nil {
		return nil, err
	}
	t.PrimaryKey, err = readMySQLKey(ctx, conn, n)
	if err != nil {
		return nil, err
	}
	t.Columns, t.Defaults, err = readMySQLColumns(ctx, conn, n)
	if err != nil {
		return nil, err
	}
	if err := readDependents(ctx, conn, t, mysqlExpressions, tableArgs(n)...); err != nil {
		return nil, err
	}
	for _, name := range t.PrimaryKey {
		if _, visible := t.Column(name); !visible {
			return nil, sqlparse.Refuse("this user may not read the key column "+name+" of table "+t.Name, "GRANT SELECT on that column")
		}
	}
	for _, c := range t.Columns {
		if c.Opaque { // The user may not read this column, so an UPDATE of it could not be undone.
			hazard := missingRightHazard("of the data source", "SELECT ("+c.Name+")", t.Quoted(schema.MySQL), afterUpdate+" of the column",
				schema.Hazard{Update: true, Column: c.Name})
			t.Hazards = append(t.Hazards, hazard)
		}
	}
	t.Unique, err = readUniqueKeys(ctx, conn, mysqlUniqueQuery, append(tableArgs(n), tableArgs(n)...)...)
	if err != nil {
		return nil, err
	}
	if err := readMySQLIndexedExpressions(ctx, conn, n, t); err != nil {
		return nil, err
	}
	if err := readParents(ctx, conn, mysqlParentsQuery, t, tableArgs(n)...); err != nil {
		return nil, err
	}
	adoptKey(t, t.Unique)
	keepKeyDefaults(t)
	var unreadableKeyHazards []schema.Hazard
	t.References, unreadableKeyHazards, err = m.everywhere.references(ctx, session, n, t)
	if err != nil {
		return nil, err
	}
	expectRights(prefetching(session), n) // Announce the later privilege checks, so that they share a round trip with the queries below.
	hazards, err := readMySQLHazards(ctx, conn, n, t)
	t.Hazards = slices.Concat(t.Hazards, unreadableKeyHazards, hazards)
	return t, err
}

const mysqlTableQuery = `SELECT table_name, table_type, t.engine,
	(SELECT e.transactions FROM information_schema.engines AS e WHERE e.engine = t.engine)
	FROM information_schema.tables AS t` + inTable

func readMySQLTable(ctx context.Context, conn Queryer, n tableName) (*schema.Table, error) {
	rows, err := conn.Query(ctx, mysqlTableQuery, tableArgs(n)...)
	if err != nil {
		return nil, err
	}
	if len(rows) == 0 {
		return nil, noTableError()
	}
	r := catalogueRow{values: rows[0]}
	t := &schema.Table{Name: r.text(0)}
	switch kind := r.text(1); kind {
	case "BASE TABLE", "SYSTEM VERSIONED":
		if engine := r.text(2); !strings.EqualFold(r.text(3), "YES") {
			t.Hazards = append(t.Hazards, noTransactionsHazard(engine))
		}
		return t, r.err
	default:
		return nil, notATableError("a " + strings.ToLower(kind))
	}
}

const mysqlKeyQuery = `SELECT column_name FROM information_schema.statistics` + inTable +
	` AND index_name = 'PRIMARY' ORDER BY seq_in_index`

func readMySQLKey(ctx context.Context, conn Queryer, n tableName) ([]string, error) {
	rows, err := conn.Query(ctx, mysqlKeyQuery, tableArgs(n)...)
	if err != nil {
		return nil, err
	}
	key := make([]string, 0, len(rows))
	for _, row := range rows {
		r := catalogueRow{values: row}
		key = append(key, r.text(0))
		if r.err != nil {
			return nil, r.err
		}
	}
	return key, nil
}

const mysqlColumnQuery = `SELECT column_name, data_type, column_type, is_nullable, extra, collation_name, privileges, column_default, VERSION()
	FROM information_schema.columns` + inTable + ` ORDER BY ordinal_position`

// readMySQLColumns returns the columns of a table, and the entries for [schema.Table.Defaults].
func readMySQLColumns(ctx context.Context, conn noLimitQueryer, n tableName) ([]schema.Column, map[string]string, error) {
	rows, err := conn.Query(ctx, mysqlColumnQuery, tableArgs(n)...)
	if err != nil {
		return nil, nil, err
	}
	var definition []string
	// mysqlColumnQuery returns the server's version as the last column of each row.
	version := firstRow(rows).text(8)
	mariaDB := strings.Contains(version, "MariaDB")
	if strings.Contains(version, "OceanBase") {
		definition, err = readOceanBaseDefinition(ctx, conn.Queryer, n)
		if err != nil {
			return nil, nil, err
		}
	}
	columns := make([]schema.Column, 0, len(rows))
	defaults := map[string]string{}
	for _, row := range rows {
		r := catalogueRow{values: row}
		columnName := r.text(0)
		columnType := strings.ToLower(r.text(2))
		extra := strings.ToLower(r.text(4))
		defaultText := r.text(7)
		dataType := strings.ToLower(r.text(1))
		if defaultIsExpression(definition, columnName, defaultText) {
			extra += " " + oceanBaseExpression
		}
		c := schema.Column{
			Name:            columnName,
			JDBCType:        mysqlJDBCType(dataType, columnType),
			DatabaseType:    columnType,
			Rounded:         strings.HasPrefix(columnType, "double("),
			Nullable:        strings.EqualFold(r.text(3), "YES"),
			AutoIncrement:   strings.Contains(extra, "auto_increment"),
			Generated:       isMySQLGenerated(extra),
			Hidden:          strings.Contains(extra, "invisible"),
			Default:         mysqlDefault(row[7], defaultText, dataType, extra, mariaDB),
			OnUpdate:        strings.Contains(extra, "on update"),
			CaseInsensitive: strings.HasSuffix(r.text(5), "_ci"),
			Opaque:          !strings.Contains(r.text(6), "select"),
		}
		if collation := r.text(5); collation != "binary" && !strings.HasPrefix(collation, "utf8mb4") {
			c.NarrowCollation = collation
		}
		columns = append(columns, c)
		if hasDefault := row[7] != nil; hasDefault {
			if sql, needed := mysqlDefaultSQL(c, defaultText, extra, mariaDB); needed {
				defaults[c.Name] = sql
			}
		}
		if r.err != nil {
			return nil, nil, r.err
		}
	}
	return columns, defaults, nil
}

// isMySQLGenerated reports whether a column is a generated column, given its EXTRA attribute. It does not match
// "DEFAULT_GENERATED", with which MySQL 8 marks an ordinary, writable column whose default is an expression.
func isMySQLGenerated(extra string) bool {
	for _, word := range []string{"virtual generated", "stored generated", "persistent generated"} {
		if strings.Contains(extra, word) {
			return true
		}
	}
	return false
}

// mysqlTypes maps type names to the java.sql.Types numbers that MySQL Connector/J 8.0 reports with its default
// settings. That version does not know VECTOR, so its number comes from version 9. MariaDB reports a JSON column as
// longtext.
var mysqlTypes = map[string]int{
	"bit": schema.JDBCBit, "tinyint": schema.JDBCTinyInt, "smallint": schema.JDBCSmallInt,
	"mediumint": schema.JDBCInteger, "int": schema.JDBCInteger, "bigint": schema.JDBCBigInt,
	"decimal": schema.JDBCDecimal, "float": schema.JDBCReal, "double": schema.JDBCDouble,
	"char": schema.JDBCChar, "enum": schema.JDBCChar, "set": schema.JDBCChar,
	"varchar": schema.JDBCVarChar, "tinytext": schema.JDBCVarChar,
	"text": schema.JDBCLongVarChar, "mediumtext": schema.JDBCLongVarChar, "longtext": schema.JDBCLongVarChar,
	"json":   schema.JDBCLongVarChar,
	"binary": schema.JDBCBinary, "varbinary": schema.JDBCVarBinary, "tinyblob": schema.JDBCVarBinary,
	"blob": schema.JDBCLongVarBinary, "mediumblob": schema.JDBCLongVarBinary, "longblob": schema.JDBCLongVarBinary,
	"date": schema.JDBCDate, "year": schema.JDBCDate, "time": schema.JDBCTime,
	"datetime": schema.JDBCTimestamp, "timestamp": schema.JDBCTimestamp,
	"geometry": schema.JDBCBinary, "point": schema.JDBCBinary, "linestring": schema.JDBCBinary,
	"polygon": schema.JDBCBinary, "multipoint": schema.JDBCBinary, "multilinestring": schema.JDBCBinary,
	"multipolygon": schema.JDBCBinary, "geometrycollection": schema.JDBCBinary, "geomcollection": schema.JDBCBinary,
	"vector": schema.JDBCLongVarBinary,
}

// mysqlJDBCType returns the java.sql.Types number of a column.
func mysqlJDBCType(dataType, columnType string) int {
	if columnType == "tinyint(1)" {
		return schema.JDBCBit // the driver treats it as a boolean, unless it is unsigned
	}
	if number, known := mysqlTypes[dataType]; known {
		return number
	}
	return schema.JDBCOther
}

func readMySQLConstraints(ctx context.Context, conn Queryer, n tableName, _ *schema.Table) ([][]any, error) {
	rows, err := conn.Query(ctx, "SHOW CREATE TABLE "+schema.MySQL.QuoteTable(n.schema, n.table))
	if sqlerr.Denied(err) {
		return nil, nil
	}
	return rows, err
}
