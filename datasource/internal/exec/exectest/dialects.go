package exectest

import (
	"cmp"
	"context"
	"database/sql"
	"strings"

	"github.com/stretchr/testify/require"
	_ "modernc.org/sqlite" // holds the schema

	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/internal/dialect/mysql"
	"github.com/qiao-tx/qiao/datasource/internal/dialect/postgres"
	"github.com/qiao-tx/qiao/datasource/internal/dialect/sqlite"
	"github.com/qiao-tx/qiao/datasource/meta"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
	_ "github.com/qiao-tx/qiao/datasource/sqlparse/tidb" // MySQL's parser
	"github.com/qiao-tx/qiao/datasource/wrap"
)

// catalog replaces the methods of a dialect that read the server's catalogue. Scripting a catalogue would take dozens
// of replies for each table. So the DDL of the story (one test case) runs in an
// SQLite database in memory, and the definitions read from there are translated to
// the story's dialect.
type catalog struct {
	story      *story
	real       dialect.Dialect
	db         *sql.DB
	cache      *meta.Cache
	translated map[*schema.Table]bool
}

// These types nest each dialect one level deeper than the catalog, so that the catalog's methods take precedence. They
// embed the concrete type, because the executor looks for optional interfaces.
type (
	mysqlDialect    struct{ *mysql.Dialect }
	postgresDialect struct{ *postgres.Dialect }
	sqliteDialect   struct{ *sqlite.Dialect }
)

// newDialect returns the dialect of a database that has the tables in ddl.
func (s *story) newDialect(database, ddl string) dialect.Dialect {
	db, err := sql.Open("sqlite", ":memory:")
	require.NoError(s.t, err)
	s.t.Cleanup(func() { require.NoError(s.t, db.Close()) })
	db.SetMaxOpenConns(1)
	_, err = db.ExecContext(s.t.Context(), ddl)
	require.NoError(s.t, err)
	c := &catalog{story: s, db: db, cache: meta.New(schema.SQLite), translated: map[*schema.Table]bool{}}
	c.cache.AcceptTriggers("")
	s.catalog = c

	switch database {
	case "mysql", "mariadb":
		d, err := mysql.New(sqlparse.MySQL)
		require.NoError(s.t, err)
		c.real = d
		return struct {
			*catalog
			mysqlDialect
		}{c, mysqlDialect{d}}
	case "postgres", "postgres18":
		d := postgres.New()
		c.real = d
		return struct {
			*catalog
			postgresDialect
		}{c, postgresDialect{d}}
	}
	require.Equal(s.t, "sqlite", database)
	d := sqlite.New()
	c.real = d
	return struct {
		*catalog
		sqliteDialect
	}{c, sqliteDialect{d}}
}

// serverFacts returns the replies by which a server describes its version and its
// settings. A line ">> TEXT => REPLY" answers every query that contains TEXT. In a
// reply, ~ stands for a space.
func (s *story) serverFacts(database string) string {
	version := map[string]string{"mysql": "8.4.0", "mariadb": "11.4.0-MariaDB", "postgres": "170000", "postgres18": "180000"}[database]
	isolation := s.options["isolation"]
	unchangedRowCounts := "0"
	if s.has("found-rows") {
		unchangedRowCounts = "1"
	}
	return strings.Join([]string{
		">> VERSION() => 0 shop " + version,
		">> SET max_ => error 1193 unknown variable",
		">> @@max_allowed_packet => 67108864",
		">> UPDATE undo_log SET xid => affected " + unchangedRowCounts,
		">> SHOW VARIABLES => transaction_isolation " + cmp.Or(isolation, "repeatable-read"),
		">> server_version_num => " + version + " on UTF8 []",
		">> pool_version => error 42704 unknown parameter",
		">> has_table_privilege => error 42501 denied", // undoTable overrides this
		">> transaction_read_only => off",
		">> current_setting('transaction_isolation') => " + strings.ReplaceAll(cmp.Or(isolation, "read-committed"), "-", "~"),
		">> SELECT '2000-01-01' => 2000-01-01",
		">> pragma_database_list => shop.db",
	}, "\n")
}

// isCatalogQuery reports whether a query comes from the cache of table definitions.
func isCatalogQuery(query string) bool {
	return strings.HasPrefix(query, "PRAGMA") || strings.Contains(query, "pragma_table_list")
}

// Query implements meta.Queryer on the SQLite database.
func (c *catalog) Query(ctx context.Context, query string, args ...any) ([][]any, error) {
	rows, err := c.db.QueryContext(ctx, query, args...)
	if err != nil {
		return nil, err
	}
	return wrap.ScanAll(rows)
}

// Tables returns the cache with all tables loaded and translated, including any that the executor has invalidated.
func (c *catalog) Tables() *meta.Cache {
	t := c.story.t
	names, err := c.Query(t.Context(), "SELECT name FROM sqlite_master WHERE type = 'table'")
	require.NoError(t, err)
	for _, name := range names {
		table, err := c.cache.Lookup(t.Context(), c, "", "", dialect.Text(name[0]))
		require.NoError(t, err)
		if !c.translated[table] {
			c.translated[table] = true
			c.translate(table)
		}
	}
	return c.cache
}

// translate gives a table the column types of the story's dialect, and the properties that the story's options ask for.
// A column declared as "integer PRIMARY KEY" has generated values, as in SQLite.
func (c *catalog) translate(table *schema.Table) {
	options := c.story.options
	if options["counter"] == table.Name {
		table.Counters = []string{"n"}
	}
	if c.real.ID() == schema.SQLite {
		return
	}
	isPostgres := c.real.ID() == schema.PostgreSQL
	for i := range table.Columns {
		column := &table.Columns[i]
		if strings.Contains(column.DatabaseType, "int") {
			column.DatabaseType = "bigint"
			column.JDBCType = schema.JDBCBigInt
		}
		if isPostgres {
			column.Cast = column.DatabaseType
			base, _, _ := strings.Cut(column.DatabaseType, "(")
			column.DatabaseType = strings.NewReplacer("bigint", "int8", "decimal", "numeric").Replace(base)
		}
	}
	if !isPostgres {
		return
	}
	table.OID = 100
	table.Defaults = nil
	table.Partitioned = options["partitioned"] == table.Name
	table.Policies = options["policies"] == table.Name
	for i, key := range table.References {
		table.References[i].Policies = options["policies"] == key.Table
	}
}

// Capabilities returns the real dialect's capabilities, but sets CatalogSnapshots on
// MySQL and PostgreSQL. That sends the SQLite cache's own queries to a side
// connection. On the application's connection they would flush a deferred BEGIN,
// which a cached table of MySQL or PostgreSQL does not do.
func (c *catalog) Capabilities() dialect.Capabilities {
	caps := c.real.Capabilities()
	caps.CatalogSnapshots = caps.RowLocks
	return caps
}

// Function reports that no function has effects.
func (*catalog) Function(context.Context, meta.Queryer, dialect.Scratch, sqlparse.Call) (dialect.Function, error) {
	return dialect.Function{}, nil
}

// OpenUndoTable returns the dialect's undo table, on which the user has all privileges.
func (c *catalog) OpenUndoTable(ctx context.Context, s dialect.Session) (dialect.UndoTable, error) {
	table, err := c.real.OpenUndoTable(ctx, s)
	return undoTable{table}, err
}

type undoTable struct{ dialect.UndoTable }

func (undoTable) MissingPrivileges(context.Context, meta.Queryer) ([]schema.Hazard, error) {
	return nil, nil
}
