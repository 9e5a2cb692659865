package at_test

import (
	"strings"
	"testing"

	"github.com/go-sql-driver/mysql"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
)

// Two spellings of a table name give the same lock key if, and only if, the database treats them as the same table.
func TestTableNamesAreComparedAsTheDatabaseDoes(t *testing.T) {
	testenv.Together(t, map[string]func(*testing.T){
		"MariaDB": func(t *testing.T) {
			e := openNamed(t, testenv.MariaDB(t), "CREATE TABLE Orders (id INT PRIMARY KEY, n INT)", "INSERT INTO Orders VALUES (1, 0)")
			e.sameRow("Orders:1", "Orders", "`Orders`", e.own()+".Orders", "`"+e.own()+"` . `Orders`")
			e.sameRow("orders:1", "orders", "`orders`")
		},
		"MariaDB that folds names": func(t *testing.T) {
			e := openNamed(t, testenv.FoldingMariaDB(t))
			e.sameRow("orders:1", "orders", "Orders", "`ORDERS`", e.own()+".orders", strings.ToUpper(e.own())+".Orders")
		},
		"PostgreSQL": func(t *testing.T) {
			e := openPostgres(t, settings{asWritten: true}, []string{
				"CREATE TABLE orders (id INT PRIMARY KEY, n INT)", "INSERT INTO orders VALUES (1, 0)",
				`CREATE TABLE "Orders" (id INT PRIMARY KEY, n INT)`, `INSERT INTO "Orders" VALUES (1, 0)`,
			})
			e.sameRow("orders:1", "orders", "Orders", `"orders"`, "public.ORDERS")
			e.sameRow("Orders:1", `"Orders"`, `public."Orders"`)
		},
		"SQLite": func(t *testing.T) {
			e := onSQLite(t, settings{}, "CREATE TABLE Orders (id INT PRIMARY KEY, n INT)", "INSERT INTO Orders VALUES (1, 0)")
			e.sameRow("Orders:1", "Orders", "orders", `"ORDERS"`, "main.orders", "MAIN.[Orders]")
		},
	})
}

// openNamed opens a MySQL database with the given DDL and an additional table, orders.
func openNamed(t *testing.T, dsn string, ddl ...string) *env {
	cfg, err := mysql.ParseDSN(dsn)
	require.NoError(t, err)
	connector, err := mysql.NewConnector(cfg)
	require.NoError(t, err)
	return open(t, schema.MySQL, connector, connector, settings{},
		append(ddl, "CREATE TABLE orders (id INT PRIMARY KEY, n INT)", "INSERT INTO orders VALUES (1, 0)"))
}

func (e *env) own() string { return strings.TrimSpace(e.dump("SELECT DATABASE()")) }

// sameRow checks that changing the row with id 1 takes the lock key locked, under each of the table's names.
func (e *env) sameRow(locked string, names ...string) {
	e.t.Helper()
	for _, name := range names {
		ctx, x := e.global()
		e.exec(ctx, "UPDATE "+name+" SET n = n + 1 WHERE id = 1")
		require.Equal(e.t, []string{locked}, e.tc.lockKeys(x), name)
		e.tc.commit(x)
	}
}
