// Package settings runs all code that uses Qiao's own tables under one table of database server settings.
package settings

import (
	"context"
	"database/sql"
	"fmt"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/go-sql-driver/mysql"
	_ "github.com/jackc/pgx/v5/stdlib"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/datasource"
	"github.com/qiao-tx/qiao/internal/ownsql"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/outbox"
	"github.com/qiao-tx/qiao/rm/tcc/fence"
	"github.com/qiao-tx/qiao/saga/sagalog"
	once "github.com/qiao-tx/qiao/script/client/once/db"
	"github.com/qiao-tx/qiao/script/ddl"
)

const (
	mariaDB    = "MariaDB"
	mySQL      = "MySQL"
	postgreSQL = "PostgreSQL"
	innoDB     = mariaDB + " " + mySQL
	anyServer  = innoDB + " " + postgreSQL
)

var settings = []struct {
	name, servers string
	apply         func(*database)
}{
	{"safe updates", innoDB, set("sql_safe_updates", "1")},
	{"chained commits", innoDB, set("completion_type", "1")},
	{"statement timeout", mariaDB, set("max_statement_time", "20")},
	{"statement timeout", mySQL, set("max_execution_time", "20000")},
	{"statement timeout", postgreSQL, set("statement_timeout", "20000")},
	{"read committed", mySQL, set("transaction_isolation", "'READ-COMMITTED'")},
	{"repeatable read", postgreSQL, set("default_transaction_isolation", "'repeatable read'")},
	{"serializable", mariaDB, set("tx_isolation", "'SERIALIZABLE'")},
	{"serializable", postgreSQL, set("default_transaction_isolation", "serializable")},
	{"snapshot isolation", mariaDB, set("innodb_snapshot_isolation", "1")}, // the default from 11.6 on
	{"mixed collations", innoDB, (*database).mixCollations},
	{"restricted user", anyServer, (*database).restrictUser},
	{"audit rule", postgreSQL, (*database).addAuditRule},
	{"PgBouncer", postgreSQL, (*database).usePgBouncer},
}

func TestEachSetting(t *testing.T) {
	onEachServer(t, anyServer, func(t *testing.T, s server) {
		for _, setting := range settings {
			if !strings.Contains(setting.servers, s.name) {
				continue
			}
			t.Run(setting.name, func(t *testing.T) {
				d := s.newDatabase(t)
				setting.apply(d)
				t.Run("sagas", d.runSagas)
				t.Run("takeover", d.takeOverSagas)
				t.Run("fence", d.runFencedSteps)
				t.Run("inbox", d.applyMessages)
				t.Run("store, undo log, outbox and keys", d.runTransactions)
			})
		}
	})
}

type server struct {
	name, driver string
	create       func(testing.TB) string
}

// onEachServer uses MySQL servers of its own, because the tests change global variables.
func onEachServer(t *testing.T, names string, test func(*testing.T, server)) {
	servers := []server{{postgreSQL, "pgx", testenv.PostgreSQL}}
	for _, s := range testenv.OwnMySQLServers() {
		servers = append(servers, server{s.Name, "mysql", s.Database})
	}
	for _, s := range servers {
		if strings.Contains(names, s.name) {
			t.Run(s.name, func(t *testing.T) {
				t.Parallel()
				test(t, s)
			})
		}
	}
}

// database has all of Qiao's tables, and a table "effect" for the work of the tests.
type database struct {
	server
	t *testing.T
	// dsn is for the services, and storeDSN for the coordinator.
	dsn, storeDSN string
	// admin has one connection, which is older than the setting.
	admin *sql.DB
}

func (s server) newDatabase(t *testing.T) *database {
	d := &database{server: s, t: t, dsn: s.create(t)}
	d.storeDSN = d.dsn
	d.admin = d.open(t)
	d.admin.SetMaxOpenConns(1)
	ctx := t.Context()
	dialect, err := datasource.DialectOf(s.driver)
	require.NoError(t, err)
	require.NoError(t, datasource.CreateUndoTable(ctx, d.admin, dialect))
	require.NoError(t, sagalog.CreateTables(ctx, d.admin))
	require.NoError(t, fence.CreateTable(ctx, d.admin, s.driver))
	require.NoError(t, outbox.CreateDelayedTables(ctx, d.admin, s.driver))
	require.NoError(t, outbox.CreateInboxTable(ctx, d.admin, s.driver))
	script, err := once.Scripts.ReadFile(ownsql.DialectOf(s.driver).Name() + ".sql")
	require.NoError(t, err)
	require.NoError(t, ddl.Create(ctx, d.admin, string(script)))
	d.exec("CREATE TABLE effect (kind VARCHAR(20), id INT, PRIMARY KEY (kind, id))")
	return d
}

func (d *database) open(t *testing.T) *sql.DB {
	db, err := sql.Open(d.driver, d.dsn)
	require.NoError(t, err)
	db.SetMaxIdleConns(callers)
	t.Cleanup(func() { assert.NoError(t, db.Close()) })
	return db
}

func (d *database) exec(statements ...string) {
	for _, statement := range statements {
		_, err := d.admin.Exec(statement)
		require.NoError(d.t, err, statement)
	}
}

// count returns the number of committed rows.
func (d *database) count(from string) (n int) {
	assert.NoError(d.t, d.admin.QueryRow("SELECT COUNT(*) FROM "+from).Scan(&n))
	return n
}

func set(variable, value string) func(*database) {
	return func(d *database) {
		if d.driver == "mysql" {
			d.exec("SET GLOBAL " + variable + " = " + value)
			d.t.Cleanup(func() { d.exec("SET GLOBAL " + variable + " = DEFAULT") })
			return
		}
		var name string
		require.NoError(d.t, d.admin.QueryRow("SELECT current_database()").Scan(&name))
		d.exec("ALTER DATABASE " + name + " SET " + variable + " = " + value)
		d.t.Cleanup(func() { d.exec("ALTER DATABASE " + name + " RESET ALL") })
	}
}

func (d *database) mixCollations() {
	for table, collation := range map[string]string{
		"seata_state_machine_inst": "unicode_ci", "seata_state_machine_def": "swedish_ci", "qiao_saga_node": "unicode_520_ci", "undo_log": "unicode_ci",
	} {
		d.exec("ALTER TABLE " + table + " CONVERT TO CHARACTER SET utf8mb4 COLLATE utf8mb4_" + collation)
	}
}

func (d *database) restrictUser() {
	user := fmt.Sprint("u", time.Now().UnixNano())
	const grant = "GRANT SELECT, INSERT, UPDATE, DELETE ON "
	if d.driver == "pgx" {
		d.exec("CREATE USER "+user+" PASSWORD 'secret'", grant+"ALL TABLES IN SCHEMA public TO "+user, "GRANT USAGE ON ALL SEQUENCES IN SCHEMA public TO "+user)
		d.t.Cleanup(func() { d.exec("DROP OWNED BY "+user, "DROP USER "+user) })
		u, err := url.Parse(d.dsn)
		require.NoError(d.t, err)
		u.User = url.UserPassword(user, "secret")
		d.dsn = u.String()
		return
	}
	d.exec("CREATE USER "+user+" IDENTIFIED BY 'secret'", grant+"* TO "+user)
	d.t.Cleanup(func() { d.exec("DROP USER " + user) })
	cfg, err := mysql.ParseDSN(d.dsn)
	require.NoError(d.t, err)
	cfg.User = user
	cfg.Passwd = "secret"
	d.dsn = cfg.FormatDSN()
}

func (d *database) addAuditRule() {
	d.exec("CREATE TABLE audit (id TEXT)", "CREATE RULE audited AS ON UPDATE TO seata_state_machine_inst DO ALSO INSERT INTO audit VALUES (OLD.id)")
}

func (d *database) usePgBouncer() {
	d.storeDSN = testenv.PgBouncer(d.t, d.dsn, "transaction")
	d.dsn = testenv.WithParameters(d.storeDSN, "default_query_exec_mode=exec")
}

// patience ends a test that hangs.
const patience = time.Minute

func withPatience(t *testing.T) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	t.Cleanup(cancel)
	return ctx
}
