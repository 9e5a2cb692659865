package meta_test

import (
	"context"
	"database/sql"
	"fmt"
	"strings"
	"testing"

	"github.com/go-sql-driver/mysql"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/datasource/image"
	"github.com/qiao-tx/qiao/datasource/meta"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
)

// capturedDDL creates the tables for which undo records of a Java client were captured. capturedTypes holds the JDBC
// type numbers that the client wrote for their columns.
var (
	capturedDDL = []string{
		"CREATE TABLE t_user (id BIGINT NOT NULL AUTO_INCREMENT, name VARCHAR(64), age INT, tiny TINYINT, flag TINYINT(1), bits BIT(8), ubig BIGINT UNSIGNED, balance DECIMAL(20,4), score DOUBLE, f FLOAT, birth DATE, tm TIME, dt DATETIME(6), ts TIMESTAMP NULL, bin VARBINARY(32), data BLOB, txt TEXT, js JSON, en ENUM('a','b'), nul VARCHAR(10), PRIMARY KEY(id)) DEFAULT CHARSET=utf8mb4",
		"CREATE TABLE t_multi (k1 VARCHAR(20) NOT NULL, k2 INT NOT NULL, `desc` VARCHAR(50), PRIMARY KEY(k1,k2)) DEFAULT CHARSET=utf8mb4",
	}
	capturedTypes = map[string]map[string]int{
		"t_user": {"id": -5, "name": 12, "age": 4, "tiny": -6, "flag": -7, "bits": -7, "ubig": -5, "balance": 3, "score": 8,
			"f": 7, "birth": 91, "tm": 92, "dt": 93, "ts": 93, "bin": -3, "data": -4, "txt": -1, "js": -1, "en": 1, "nul": 12},
		"t_multi": {"k1": 12, "k2": 4, "desc": 12},
	}
)

// Java compares and restores values by their JDBC type numbers. With a different number, a Java service that shares the
// resource would fail to roll back.
func TestMySQLTypesAreThoseThatJavaWrote(t *testing.T) {
	onMySQL(t, func(t *testing.T, server testenv.MySQLServer) {
		db := openMySQL(t, server, capturedDDL...)
		cache := meta.New(schema.MySQL)
		for name, want := range capturedTypes {
			table, err := cache.Table(t.Context(), db, "", name)
			require.NoError(t, err)
			got := map[string]int{}
			for _, c := range table.Columns {
				got[c.Name] = c.JDBCType
			}
			assert.Equal(t, want, got, name)
		}
	})
}

func TestMySQLTypesBeyondTheCaptures(t *testing.T) {
	onMySQL(t, func(t *testing.T, server testenv.MySQLServer) {
		db := openMySQL(t, server, `CREATE TABLE t (id INT UNSIGNED PRIMARY KEY, utiny TINYINT(1) UNSIGNED, small SMALLINT, medium MEDIUMINT,
		y YEAR, s SET('x','y'), tt TINYTEXT, mt MEDIUMTEXT, lt LONGTEXT, tb TINYBLOB, mb MEDIUMBLOB, lb LONGBLOB, b BINARY(4),
		c CHAR(3), bit1 BIT, g GEOMETRY, p POINT)`)
		table, err := meta.New(schema.MySQL).Table(t.Context(), db, "", "t")
		require.NoError(t, err)
		want := map[string]int{"id": 4, "utiny": -6, "small": 5, "medium": 4, "y": 91, "s": 1, "tt": 12, "mt": -1, "lt": -1,
			"tb": -3, "mb": -4, "lb": -4, "b": -2, "c": 1, "bit1": -7, "g": -2, "p": -2}
		got := map[string]int{}
		for _, c := range table.Columns {
			got[c.Name] = c.JDBCType
		}
		assert.Equal(t, want, got)
	})
}

// vectors wraps a connection so that its catalogue reports a VECTOR column, as MySQL 9 does.
type vectors struct{ meta.Queryer }

func (q vectors) Query(ctx context.Context, query string, args ...any) ([][]any, error) {
	rows, err := q.Queryer.Query(ctx, query, args...)
	for _, row := range rows {
		for i, v := range row {
			if text, ok := v.([]byte); ok && string(text) == "longblob" {
				row[i] = []byte("vector")
			}
		}
	}
	return rows, err
}

func TestVectorsAreBytes(t *testing.T) {
	onMySQL(t, func(t *testing.T, server testenv.MySQLServer) {
		db := openMySQL(t, server, "CREATE TABLE t (id INT PRIMARY KEY, e LONGBLOB)")
		table, err := meta.New(schema.MySQL).Table(t.Context(), vectors{db}, "", "t")
		require.NoError(t, err)
		assert.Equal(t, "vector", table.Columns[1].DatabaseType)
		assert.True(t, image.IsBinary(table.Columns[1]))
	})
}

func TestMySQLColumnProperties(t *testing.T) {
	onMySQL(t, func(t *testing.T, server testenv.MySQLServer) {
		integer, unsigned := "int(11)", "int(10) unsigned"
		expressions := map[string]string{"twice": "`qty` * 2", "half": "`qty` / 2"}
		if server.Name == "MySQL" { // MySQL shows no display width from 8.0.19 on
			integer, unsigned = "int", "int unsigned"
			expressions = map[string]string{"twice": "(`qty` * 2)", "half": "(`qty` / 2)"}
		}
		db := openMySQL(t, server, `CREATE TABLE Orders (
		b VARCHAR(10) COLLATE utf8mb4_bin, a VARCHAR(10) COLLATE utf8mb4_general_ci, id INT UNSIGNED AUTO_INCREMENT,
		qty INT NOT NULL DEFAULT (1 + 1), twice INT AS (qty * 2) STORED, half INT AS (qty / 2) VIRTUAL,
		changed TIMESTAMP(3) NOT NULL DEFAULT CURRENT_TIMESTAMP(3) ON UPDATE CURRENT_TIMESTAMP(3),
		PRIMARY KEY (id, a, b), KEY (qty))`)
		table, err := meta.New(schema.MySQL).Table(t.Context(), db, "", "Orders")
		require.NoError(t, err)
		assert.Equal(t, &schema.Table{
			Name:        "Orders",
			Dependents:  map[string][]string{"qty": {"twice", "half"}},
			Expressions: expressions,
			Columns: []schema.Column{
				{Name: "b", JDBCType: 12, DatabaseType: "varchar(10)"},
				{Name: "a", JDBCType: 12, DatabaseType: "varchar(10)", CaseInsensitive: true},
				{Name: "id", JDBCType: 4, DatabaseType: unsigned, AutoIncrement: true},
				{Name: "qty", JDBCType: 4, DatabaseType: integer},
				{Name: "twice", JDBCType: 4, DatabaseType: integer, Nullable: true, Generated: true},
				{Name: "half", JDBCType: 4, DatabaseType: integer, Nullable: true, Generated: true},
				{Name: "changed", JDBCType: 93, DatabaseType: "timestamp(3)", OnUpdate: true},
			},
			PrimaryKey: []string{"id", "a", "b"},
			Unique: []schema.UniqueKey{{Name: "PRIMARY", Columns: []schema.UniqueColumn{
				{Name: "id"}, {Name: "a", Defaults: true}, {Name: "b", Defaults: true}}}},
		}, table)
	})
}

func TestMySQLRefusals(t *testing.T) {
	onMySQL(t, func(t *testing.T, server testenv.MySQLServer) {
		db := openMySQL(t, server,
			"CREATE TABLE bare (id INT, UNIQUE (id))",
			"CREATE TABLE t (id INT PRIMARY KEY)",
			"CREATE VIEW v AS SELECT id FROM t")
		cache := meta.New(schema.MySQL)
		for name, want := range map[string]error{
			"bare": meta.ErrNoPrimaryKey, "v": meta.ErrNotATable, "absent": meta.ErrNoTable,
		} {
			_, err := cache.Table(t.Context(), db, "", name)
			require.ErrorIs(t, err, want)
			assert.ErrorContains(t, err, "table "+name+":")
		}
	})
}

// This test covers features that only MariaDB has, or that have a different name in MariaDB.
func TestMariaDBPeculiarities(t *testing.T) {
	db := open(t, "mysql", testenv.MariaDB(t),
		"CREATE TABLE t (id UUID PRIMARY KEY, secret INT INVISIBLE, seen INT)",
		"CREATE TABLE versioned (id INT PRIMARY KEY) WITH SYSTEM VERSIONING",
		"CREATE SEQUENCE s")
	cache := meta.New(schema.MySQL)
	table, err := cache.Table(t.Context(), db, "", "t")
	require.NoError(t, err)
	assert.Equal(t, []schema.Column{
		{Name: "id", JDBCType: 1111, DatabaseType: "uuid"},
		{Name: "secret", JDBCType: 4, DatabaseType: "int(11)", Nullable: true, Hidden: true},
		{Name: "seen", JDBCType: 4, DatabaseType: "int(11)", Nullable: true},
	}, table.Columns)
	assert.Equal(t, []string{"id", "seen"}, table.InsertColumns())
	_, err = cache.Table(t.Context(), db, "", "versioned")
	assert.NoError(t, err)
	_, err = cache.Table(t.Context(), db, "", "s")
	assert.ErrorIs(t, err, meta.ErrNotATable)
}

// Table names are case-sensitive on the test servers. A name in a different case must not find the table, even if the
// catalogue's collation ignores case.
func TestMySQLTableNamesFollowTheServersCase(t *testing.T) {
	onMySQL(t, func(t *testing.T, server testenv.MySQLServer) {
		db := openMySQL(t, server, "CREATE TABLE Item (id INT PRIMARY KEY)", "CREATE TABLE item (sku INT PRIMARY KEY)", "CREATE TABLE Other (id INT PRIMARY KEY)")
		cache := meta.New(schema.MySQL)
		for name, key := range map[string]string{"Item": "id", "item": "sku"} {
			table, err := cache.Table(t.Context(), db, "", name)
			require.NoError(t, err)
			assert.Equal(t, name, table.Name)
			assert.Equal(t, []string{key}, table.PrimaryKey)
		}
		_, err := cache.Table(t.Context(), db, "", "OTHER")
		assert.ErrorIs(t, err, meta.ErrNoTable)
	})
}

func TestMySQLOtherDatabase(t *testing.T) {
	onMySQL(t, func(t *testing.T, server testenv.MySQLServer) {
		here := openMySQL(t, server, "CREATE TABLE t (a INT PRIMARY KEY)")
		there := openMySQL(t, server, "CREATE TABLE t (b INT PRIMARY KEY)")
		var name string
		require.NoError(t, there.QueryRow("SELECT DATABASE()").Scan(&name))
		cache := meta.New(schema.MySQL)
		local, err := cache.Table(t.Context(), here, "", "t")
		require.NoError(t, err)
		remote, err := cache.Table(t.Context(), here, name, "t")
		require.NoError(t, err)
		assert.Equal(t, []string{"a"}, local.PrimaryKey)
		assert.Equal(t, []string{"b"}, remote.PrimaryKey)
	})
}

// Foreign keys may come from any database. The foreign key of a one-to-one relation often has the same name as a unique
// key, and the catalogue lists both in the same view.
func TestMySQLReferences(t *testing.T) {
	onMySQL(t, func(t *testing.T, server testenv.MySQLServer) {
		here := openMySQL(t, server,
			"CREATE TABLE p (id INT PRIMARY KEY, code INT UNIQUE, a INT, b INT, UNIQUE (b, a))",
			"CREATE TABLE one (id INT PRIMARY KEY, p INT, UNIQUE KEY k1 (p), CONSTRAINT k1 FOREIGN KEY (p) REFERENCES p (code) ON DELETE CASCADE)",
			"CREATE TABLE many (id INT PRIMARY KEY, x INT, y INT, CONSTRAINT k2 FOREIGN KEY (y, x) REFERENCES p (b, a) ON UPDATE SET NULL, "+
				"CONSTRAINT k3 FOREIGN KEY (x) REFERENCES p (id), CONSTRAINT k4 FOREIGN KEY (y) REFERENCES one (id))")
		var name, other string
		require.NoError(t, here.QueryRow("SELECT DATABASE()").Scan(&name))
		there := openMySQL(t, server, "CREATE TABLE one (id INT PRIMARY KEY, CONSTRAINT k1 FOREIGN KEY (id) REFERENCES "+name+".p (id) ON DELETE CASCADE)")
		require.NoError(t, there.QueryRow("SELECT DATABASE()").Scan(&other))
		p, err := meta.New(schema.MySQL).Table(t.Context(), here, "", "p")
		require.NoError(t, err)
		assert.ElementsMatch(t, []schema.Reference{
			{Table: "one", Columns: []string{"p"}, To: []string{"code"}, OnDelete: schema.Cascade},
			{Table: "many", Columns: []string{"y", "x"}, To: []string{"b", "a"}, OnUpdate: schema.SetNull},
			{Table: "many", Columns: []string{"x"}, To: []string{"id"}},
			{Schema: other, Table: "one", Columns: []string{"id"}, To: []string{"id"}, OnDelete: schema.Cascade},
		}, p.References)
	})
}

// MariaDB's catalogue compares names without regard to case and accents, although databases and constraints may differ
// only in those respects.
func TestMariaDBReferencesWithSimilarNames(t *testing.T) {
	db := open(t, "mysql", testenv.MariaDB(t), "CREATE TABLE p (id INT PRIMARY KEY)")
	var name string
	require.NoError(t, db.QueryRow("SELECT DATABASE()").Scan(&name))
	similar := strings.Replace(name, "a", "ä", 1)
	require.NotEqual(t, name, similar)
	_, err := db.Exec("CREATE DATABASE " + similar)
	require.NoError(t, err)
	defer func() {
		_, err := db.Exec("DROP DATABASE " + similar)
		assert.NoError(t, err)
	}()
	_, err = db.Exec("CREATE TABLE " + similar + ".c (a INT, b INT, KEY (a), KEY (b), CONSTRAINT ke FOREIGN KEY (a) REFERENCES " + name + ".p (id) ON DELETE CASCADE, " +
		"CONSTRAINT ké FOREIGN KEY (b) REFERENCES " + name + ".p (id) ON DELETE SET NULL)")
	require.NoError(t, err)
	p, err := meta.New(schema.MySQL).Table(t.Context(), db, "", "p")
	require.NoError(t, err)
	assert.ElementsMatch(t, []schema.Reference{
		{Schema: similar, Table: "c", Columns: []string{"a"}, To: []string{"id"}, OnDelete: schema.Cascade},
		{Schema: similar, Table: "c", Columns: []string{"b"}, To: []string{"id"}, OnDelete: schema.SetNull},
	}, p.References)
}

// openLatin1 opens a connection whose character set has no Chinese characters.
func openLatin1(t *testing.T, dsn string) pool {
	cfg, err := mysql.ParseDSN(dsn)
	require.NoError(t, err)
	cfg.Collation = "latin1_swedish_ci"
	return open(t, "mysql", cfg.FormatDSN())
}

// If a foreign key may delete rows and cannot be read completely, deletes must be refused.
func TestMySQLReferencesInAnotherCharacterSet(t *testing.T) {
	onMySQL(t, func(t *testing.T, server testenv.MySQLServer) {
		dsn := server.Database(t)
		db := open(t, "mysql", dsn, "CREATE TABLE p (id INT PRIMARY KEY)",
			"CREATE TABLE c (id INT PRIMARY KEY, CONSTRAINT 键 FOREIGN KEY (id) REFERENCES p (id) ON DELETE CASCADE)")
		latin := openLatin1(t, dsn)
		p, err := meta.New(schema.MySQL).Table(t.Context(), latin, "", "p")
		require.NoError(t, err)
		assert.Equal(t, []schema.Reference{{Table: "c", Columns: []string{"id"}, To: []string{"id"}, OnDelete: schema.Cascade}}, p.References)

		_, err = db.Exec("RENAME TABLE c TO 表")
		require.NoError(t, err)
		p, err = meta.New(schema.MySQL).Table(t.Context(), latin, "", "p")
		require.NoError(t, err)
		require.Len(t, p.Hazards, 2)
		assert.True(t, p.Hazards[0].Insert && p.Hazards[0].Delete)
		assert.Contains(t, p.Hazards[0].Remedy, "character set utf8mb4")
		assert.Equal(t, "id", p.Hazards[1].Column)
	})
}

// An assignment to any column may change a generated column. If an unreadable foreign key references that column, every
// UPDATE must therefore be refused.
func TestMariaDBUnreadableReferenceToAGeneratedColumn(t *testing.T) {
	dsn := testenv.MariaDB(t)
	open(t, "mysql", dsn, "CREATE TABLE p (id INT PRIMARY KEY, n INT, twice INT AS (2 * n) STORED, UNIQUE (twice))",
		"CREATE TABLE 表 (id INT PRIMARY KEY, FOREIGN KEY (id) REFERENCES p (twice))")
	p, err := meta.New(schema.MySQL).Table(t.Context(), openLatin1(t, dsn), "", "p")
	require.NoError(t, err)
	require.Len(t, p.Hazards, 2)
	assert.True(t, p.Hazards[1].Update)
	assert.Empty(t, p.Hazards[1].Column, "every UPDATE is refused")
}

// catalogueWithoutRules simulates MariaDB for a user who has privileges only on individual tables. The catalogue hides
// the rules of foreign keys from this user.
type catalogueWithoutRules struct{ meta.Queryer }

func (q catalogueWithoutRules) Query(ctx context.Context, query string, args ...any) ([][]any, error) {
	if strings.Contains(query, "referential_constraints") {
		return nil, nil
	}
	return q.Queryer.Query(ctx, query, args...)
}

func TestMariaDBRulesFromATablesDefinition(t *testing.T) {
	dsn := testenv.MariaDB(t)
	db := open(t, "mysql", dsn, "CREATE TABLE p (id INT PRIMARY KEY)",
		"CREATE TABLE c (a INT COMMENT '\\n  CONSTRAINT `k` FOREIGN KEY (a)\\n', `b) ON DELETE CASCADE` INT, c INT, "+
			"CONSTRAINT k FOREIGN KEY (a) REFERENCES p (id) ON DELETE SET NULL ON UPDATE CASCADE, "+
			"CONSTRAINT `k``\"2` FOREIGN KEY (`b) ON DELETE CASCADE`) REFERENCES p (id), "+
			"CONSTRAINT k3 FOREIGN KEY (c) REFERENCES p (id) ON DELETE NO ACTION ON UPDATE SET NULL)")
	want, err := meta.New(schema.MySQL).Table(t.Context(), db, "", "p")
	require.NoError(t, err)
	require.Len(t, want.References, 3)
	for setting, value := range map[string]string{"sql_mode": "'ANSI'", "sql_quote_show_create": "0", "sql_select_limit": "1"} {
		cfg, err := mysql.ParseDSN(dsn)
		require.NoError(t, err)
		cfg.Params = map[string]string{setting: value}
		got, err := meta.New(schema.MySQL).Table(t.Context(), catalogueWithoutRules{open(t, "mysql", cfg.FormatDSN())}, "", "p")
		require.NoError(t, err, setting)
		assert.Equal(t, want, got, setting)
	}
}

// explained is a Queryer that records each catalogue view for which MariaDB opens all tables of a database, or of all
// databases.
type explained struct {
	meta.Queryer
	scanned *[]string
}

func (q explained) Query(ctx context.Context, query string, args ...any) ([][]any, error) {
	plan, err := q.Queryer.Query(ctx, "EXPLAIN "+query, args...)
	if err != nil {
		return nil, err
	}
	for _, step := range plan {
		if extra := fmt.Sprintf("%s", step[len(step)-1]); strings.Contains(extra, "Scanned") && !strings.Contains(extra, "Scanned 0 databases") {
			*q.scanned = append(*q.scanned, fmt.Sprintf("%s", step[2]))
		}
	}
	return q.Queryer.Query(ctx, query, args...)
}

// A server may have thousands of tables. Only the query for the foreign keys that reference a table may scan all
// tables.
func TestMariaDBLooksTablesUpByName(t *testing.T) {
	db := open(t, "mysql", testenv.MariaDB(t), "CREATE TABLE p (id INT PRIMARY KEY, code INT UNIQUE)",
		"CREATE TABLE c (id INT PRIMARY KEY, FOREIGN KEY (id) REFERENCES p (id))")
	var scanned []string
	_, err := meta.New(schema.MySQL).Table(t.Context(), explained{db, &scanned}, "", "p")
	require.NoError(t, err)
	assert.Equal(t, []string{"key_column_usage"}, scanned)
}

// For a query without arguments, the driver uses the text protocol, in which every value arrives as bytes.
func TestMySQLTextProtocol(t *testing.T) {
	onMySQL(t, func(t *testing.T, server testenv.MySQLServer) {
		dsn := server.Database(t)
		binary := open(t, "mysql", dsn, capturedDDL...)
		text := open(t, "mysql", testenv.WithParameters(dsn, "interpolateParams=true"))
		fromBinary, err := meta.New(schema.MySQL).Table(t.Context(), binary, "", "t_user")
		require.NoError(t, err)
		fromText, err := meta.New(schema.MySQL).Table(t.Context(), text, "", "t_user")
		require.NoError(t, err)
		assert.Equal(t, fromBinary, fromText)
	})
}

func TestMySQLLostConnectionIsNotAVerdict(t *testing.T) {
	db, err := sql.Open("mysql", "nobody@tcp(127.0.0.1:1)/none")
	require.NoError(t, err)
	defer db.Close()
	_, err = meta.New(schema.MySQL).Table(t.Context(), pool{db}, "", "t")
	require.Error(t, err)
	assert.NotErrorIs(t, err, meta.ErrNoTable)
	assert.ErrorContains(t, err, "read the schema of table t")
}

// interrupted is a Queryer that cancels the context of each query that contains the text at.
type interrupted struct {
	pool
	at string
}

func (i interrupted) Query(ctx context.Context, query string, args ...any) ([][]any, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	if strings.Contains(query, i.at) {
		cancel()
	}
	return i.pool.Query(ctx, query, args...)
}

// A cancellation during the read of a schema must not be mistaken for a missing privilege. Otherwise all changes of the
// table would be refused until its cache entry expires.
func TestACancelledQueryIsNoMissingRight(t *testing.T) {
	onMySQL(t, func(t *testing.T, server testenv.MySQLServer) {
		db := openMySQL(t, server, "CREATE TABLE t (id INT PRIMARY KEY)")
		cache := meta.New(schema.MySQL)
		for _, at := range []string{"EXPLAIN DELETE", "EXPLAIN SELECT"} {
			_, err := cache.Table(t.Context(), interrupted{db, at}, "", "t")
			require.ErrorIs(t, err, context.Canceled, at)
		}
		table, err := cache.Table(t.Context(), db, "", "t")
		require.NoError(t, err)
		assert.Empty(t, table.Hazards)
	})
}
