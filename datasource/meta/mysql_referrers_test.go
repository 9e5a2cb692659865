package meta_test

import (
	"context"
	"crypto/rand"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/datasource/meta"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
)

// crowded is a MariaDB database that pretends to have many tables. It counts the queries that open all tables.
type crowded struct {
	*watched
	scans, listings atomic.Int64
	// elsewhere makes the many tables appear to be in other databases.
	elsewhere bool
	// counters, unless nil, replaces the server's DDL counters, which concurrent tests also change.
	counters atomic.Pointer[[][]any]
	// skipping makes the server appear to warn that a scan has skipped a table.
	skipping atomic.Bool
}

func newCrowded(t *testing.T, ddl ...string) *crowded {
	c := &crowded{watched: newWatched(t, schema.MySQL, "mysql", testenv.MariaDB(t))}
	c.run(ddl...)
	c.as("ALL ON *") // this user cannot see the databases of other tests
	c.cache = meta.New(schema.MySQL)
	c.countDDL()
	return c
}

func (c *crowded) countDDL() {
	rows, err := c.admin.Query(c.Context(), `SHOW GLOBAL STATUS WHERE Variable_name IN ('Com_alter_table', 'Com_create_table',
		'Com_drop_table', 'Com_rename_table', 'Open_table_definitions', 'Opened_table_definitions')`)
	require.NoError(c, err)
	c.counters.Store(&rows)
}

// session returns a connection that supports batches.
func (c *crowded) session() (conn meta.Queryer, end func()) {
	tx := c.begin()
	return batching{queryFunc(func(ctx context.Context, query string, args ...any) ([][]any, error) {
		switch {
		case strings.HasPrefix(query, "SHOW GLOBAL STATUS") && c.counters.Load() != nil:
			return *c.counters.Load(), nil
		case query == "SHOW TABLES" && !c.elsewhere:
			c.listings.Add(1)
			return make([][]any, meta.ManyTables+1), nil
		case strings.HasPrefix(query, "SELECT COUNT(*) FROM information_schema.tables"):
			query = strings.Replace(query, "COUNT(*)", fmt.Sprint("COUNT(*) + ", meta.ManyTables), 1)
		case query == "SHOW WARNINGS" && c.skipping.Load():
			return [][]any{{"Warning", "1684", "Table 'line' was skipped"}}, nil
		case strings.Contains(query, "key_column_usage") && !strings.Contains(query, " table_name = "):
			c.scans.Add(1)
		}
		return tx.Query(ctx, query, args...)
	})}, func() { assert.NoError(c, tx.Rollback()) }
}

// use returns a table's current definition, checked as for a DELETE.
func (c *crowded) use(table string) *schema.Table {
	conn, end := c.session()
	defer end()
	t, err := c.cache.Current(c.Context(), conn, "", table, meta.NeedReferences)
	assert.NoError(c, err, table)
	return t
}

// share makes the cache run its shared scan.
func (c *crowded) share() {
	for range 2 {
		c.cache.Invalidate("", "tally")
		c.use("tally")
	}
}

// alone reads a table with a new cache, so that no shared scan is used.
func (c *crowded) alone(table string) *schema.Table {
	conn, end := c.session()
	defer end()
	t, err := meta.New(schema.MySQL).Lookup(c.Context(), conn, "", "", table)
	require.NoError(c, err)
	return t
}

func TestTablesOfALargeDatabaseShareAScan(t *testing.T) {
	var ddl, tables []string
	for i, rule := range []string{"", "ON DELETE CASCADE", "ON DELETE SET NULL ON UPDATE CASCADE", "ON UPDATE SET NULL"} {
		parent := fmt.Sprint("Pä", i)
		ddl = append(ddl, "CREATE TABLE "+parent+" (id INT PRIMARY KEY)")
		tables = append(tables, parent)
		for j, child := range []string{fmt.Sprint("a", i), fmt.Sprint("b", i)} {
			key := "FOREIGN KEY (p) REFERENCES " + parent + " (id) "
			ddl = append(ddl, fmt.Sprintf("CREATE TABLE %s (id INT PRIMARY KEY, p INT, CONSTRAINT k%d%d %s, %s)", child, 9-j, i, key+rule, key+rule))
			tables = append(tables, child)
		}
	}
	c := newCrowded(t, ddl...)
	want := map[string]*schema.Table{}
	for _, table := range tables {
		want[table] = c.alone(table)
	}
	require.Len(t, want["Pä1"].References, 4)
	scansOfAll := func() int64 {
		c.scans.Store(0)
		var all sync.WaitGroup
		for _, table := range tables {
			all.Go(func() { assert.Equal(t, want[table], c.use(table)) })
		}
		all.Wait()
		return c.scans.Load()
	}
	c.use("tally") // lets the cache find out that the database is large
	c.listings.Store(0)
	assert.EqualValues(t, 1, scansOfAll(), "first use")
	assert.Zero(t, c.listings.Load())

	c.run("CREATE TABLE tenant (id INT PRIMARY KEY)")
	c.countDDL()
	assert.EqualValues(t, 1+len(tables), scansOfAll(), "one for this database, and each table's check of the others, which has a budget")
}

func TestTablesOfManySmallDatabasesShareAScan(t *testing.T) {
	c := newCrowded(t)
	c.elsewhere = true
	for range 30 {
		c.cache.Invalidate("", "acct")
		c.use("acct")
	}
	assert.EqualValues(t, 16+1, c.scans.Load())
}

func TestASharedScanHidesNoLaterForeignKey(t *testing.T) {
	c := newCrowded(t)
	tables := 0
	// check creates a table p and a child table c with the given definition. It then runs the shared scan and the
	// migration, and uses p for the first time.
	check := func(definition, migration string, counted bool) {
		tables++
		names := strings.NewReplacer("$p", fmt.Sprint("p", tables), "$c", fmt.Sprint("c", tables))
		c.run(names.Replace("CREATE TABLE $p (id INT PRIMARY KEY, code INT, KEY (code))"),
			names.Replace("CREATE TABLE $c (id INT PRIMARY KEY, p INT"+definition+")"))
		c.countDDL()
		c.share()
		before := c.alone(names.Replace("$p"))
		c.run(names.Replace(migration))
		if counted {
			c.countDDL()
		}
		want := c.alone(names.Replace("$p"))
		require.NotEqual(t, before.References, want.References, migration)
		assert.Equal(t, want, c.use(names.Replace("$p")), migration)
	}
	const key, add = ", FOREIGN KEY (p) REFERENCES $p (id)", "ALTER TABLE $c ADD FOREIGN KEY (p) REFERENCES $p "
	check("", add+"(id)", true)
	check("", "CREATE TABLE new_$c (p INT"+key+")", true)

	// The server counts a statement when it begins. These cases simulate a migration that began before the scan and
	// ends after it.
	check("", add+"(id) ON DELETE CASCADE", false)
	check("", add+"(id) ON DELETE SET NULL", false)
	check("", add+"(code) ON UPDATE CASCADE", false)
	check("", "ALTER TABLE $p ADD FOREIGN KEY (code) REFERENCES $p (id) ON DELETE CASCADE", false)
	check(key+" ON DELETE CASCADE", add+"(code) ON DELETE CASCADE", false)
	check(key+" ON DELETE CASCADE", "CREATE TABLE new_$c (p INT"+key+" ON DELETE CASCADE)", false)
	check(key, "RENAME TABLE $c TO new_$c", false)
	check(key, "DROP TABLE $c", false)

	// A missed key without an action is found only later, by the costly verifier that scans all databases.
	c.share()
	c.run("CREATE TABLE line (acct BIGINT UNSIGNED, FOREIGN KEY (acct) REFERENCES acct (id))")
	c.use("acct")
	opened := append([][]any{}, *c.counters.Load()...)
	opened[5] = []any{"Opened_table_definitions", "0"}
	c.counters.Store(&opened)
	assert.Len(t, c.use("acct").References, 1)

	// A scan that has skipped a table is not shared.
	c.countDDL()
	c.skipping.Store(true)
	c.cache.Invalidate("", "tally")
	c.use("tally")
	c.skipping.Store(false)
	c.scans.Store(0)
	c.share()
	assert.EqualValues(t, 1, c.scans.Load())

	// Use the server's real counters, with a migration that waits for a reader while the scan runs.
	c.counters.Store(nil)
	c.run("CREATE TABLE slow (id INT PRIMARY KEY)", "CREATE TABLE item (id INT PRIMARY KEY)")
	reader := c.begin("SELECT * FROM item")
	done := c.blocked("SET STATEMENT foreign_key_checks = 0 FOR ALTER TABLE item ADD FOREIGN KEY (id) REFERENCES slow (id) ON DELETE CASCADE")
	c.share()
	require.NoError(t, reader.Commit())
	require.NoError(t, <-done)
	assert.Len(t, c.use("slow").References, 1)
}

func TestASharedScanEndsWithNewPrivileges(t *testing.T) {
	c := newCrowded(t)
	other := "d" + strings.ToLower(rand.Text())
	var database, user string
	require.NoError(t, c.db.QueryRow("SELECT DATABASE(), SUBSTRING_INDEX(USER(), '@', 1)").Scan(&database, &user))
	c.run("CREATE DATABASE " + other)
	t.Cleanup(func() { c.run("DROP DATABASE " + other) })
	c.run("CREATE TABLE " + other + ".line (acct BIGINT UNSIGNED, FOREIGN KEY (acct) REFERENCES " + database + ".acct (id))")
	c.share()
	c.run("GRANT SELECT ON " + other + ".* TO " + user)
	assert.Len(t, c.use("acct").References, 1)
}
