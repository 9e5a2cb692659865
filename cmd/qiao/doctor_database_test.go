package main

import (
	"database/sql"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/go-sql-driver/mysql"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/protocol"
)

// serviceDatabase is a service's database with an undo table.
type serviceDatabase struct {
	t           *testing.T
	db          *sql.DB
	driver, dsn string
}

func examine(t *testing.T, driver, dsn string) *serviceDatabase {
	db, err := sql.Open(driver, dsn)
	require.NoError(t, err)
	t.Cleanup(func() { _ = db.Close() })
	e := &serviceDatabase{t, db, driver, dsn}
	e.exec("CREATE TABLE acct (id int PRIMARY KEY, n int)", "CREATE TABLE tally (id int PRIMARY KEY, n int)")
	_, err = undoTable("--driver", driver, "--dsn", dsn)
	require.NoError(t, err)
	return e
}

func examineEach(t *testing.T, test func(*testing.T, *serviceDatabase)) {
	testenv.Together(t, map[string]func(*testing.T){
		"MariaDB":    func(t *testing.T) { test(t, examine(t, "mysql", testenv.MariaDB(t))) },
		"MySQL":      func(t *testing.T) { test(t, examine(t, "mysql", testenv.MySQL(t))) },
		"PostgreSQL": func(t *testing.T) { test(t, examine(t, "pgx", testenv.PostgreSQL(t))) },
		"SQLite":     func(t *testing.T) { test(t, examine(t, "sqlite", testenv.SQLite(t))) },
	})
}

func (e *serviceDatabase) exec(statements ...string) {
	for _, statement := range statements {
		_, err := e.db.Exec(statement)
		require.NoError(e.t, err, statement)
	}
}

// doctor runs "qiao doctor" on the database, and returns its output. It ignores the exit code, because on a shared
// database server, the locks of other tests are reported as problems.
func (e *serviceDatabase) doctor(server *serverProcess, flags ...string) string {
	out, _ := command("doctor", append([]string{"--server", server.address, "--driver", e.driver, "--dsn", e.dsn}, flags...)...)
	return out
}

func TestDoctorListsTheTablesThatATRefuses(t *testing.T) {
	t.Parallel()
	server := startServerProcess(t, t.TempDir())
	examineEach(t, func(t *testing.T, e *serviceDatabase) {
		require.Contains(t, e.doctor(server), "ok      tables:")
		body := "BEGIN UPDATE tally SET n = n + 1; END"
		if e.driver == "pgx" {
			e.exec("CREATE FUNCTION counts() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN UPDATE tally SET n = n + 1; RETURN NEW; END'")
			body = "EXECUTE FUNCTION counts()"
		}
		e.exec("CREATE TABLE paid (acct int, amount int)", "CREATE TRIGGER counts AFTER UPDATE ON acct FOR EACH ROW "+body)
		out := e.doctor(server)
		require.Contains(t, out, "NOTE    tables: AT refuses UPDATE on acct: the trigger counts")
		require.Contains(t, out, "NOTE    tables: AT refuses UPDATE, DELETE on paid: it has no primary key")
		require.NotContains(t, out, "on tally")
		require.Contains(t, e.doctor(server, "--json"), `"table":"acct","statements":["UPDATE"]`)
		require.NotContains(t, e.doctor(server, "--trusted-triggers", "other, acct.counts"), "on acct")

		e.exec("CREATE TABLE post (id int PRIMARY KEY, tally int, FOREIGN KEY (tally) REFERENCES tally (id) ON DELETE CASCADE)",
			"CREATE TABLE tag (post int, FOREIGN KEY (post) REFERENCES post (id) ON DELETE CASCADE)")
		switch e.driver {
		case "mysql":
			e.exec("CREATE PROCEDURE clean() DELETE FROM tally")
		case "pgx":
			e.exec("CREATE PROCEDURE clean() LANGUAGE sql AS 'DELETE FROM tally'",
				"CREATE FUNCTION bump() RETURNS int LANGUAGE sql AS 'UPDATE tally SET n = 1 RETURNING n'",
				"CREATE FUNCTION total() RETURNS bigint LANGUAGE sql AS 'SELECT sum(n) FROM tally'")
		}
		out = e.doctor(server)
		require.Regexp(t, "(?s)NOTE +tables: AT may refuse DELETE on post: it cascades to tag.*DELETE on tally: it cascades to tag", out)
		if e.driver != "sqlite" {
			require.Contains(t, out, "NOTE    tables: AT refuses calls of procedures: clean\n")
		}
		if e.driver == "pgx" {
			require.Contains(t, out, "NOTE    tables: AT refuses calls of functions that may change rows: bump\n")
		}
		out, err := command("explain", "--dsn", e.dsn, "DELETE FROM tally WHERE id = 1")
		require.NoError(t, err)
		require.Regexp(t, "refused if it cascades to rows of tag: .*no primary key", out)
	})
}

func TestDoctorSaysThatAUserCannotSeeTriggers(t *testing.T) {
	t.Parallel()
	server := startServerProcess(t, t.TempDir())
	e := examine(t, "mysql", testenv.MySQL(t))
	cfg, err := mysql.ParseDSN(e.dsn)
	require.NoError(t, err)
	user := "`" + cfg.DBName + "`"
	role := "`" + cfg.DBName + "`@role"
	e.exec("CREATE USER "+user, "CREATE ROLE "+role, "GRANT SELECT, INSERT, UPDATE, DELETE ON * TO "+user)
	defer e.exec("DROP USER "+user, "DROP ROLE "+role)
	cfg.User, cfg.Passwd = cfg.DBName, ""
	e.dsn = cfg.FormatDSN()
	require.Contains(t, e.doctor(server), "NOTE    tables: this user cannot see triggers on 2 of 2 tables")
	e.exec("CREATE TRIGGER counts AFTER UPDATE ON acct FOR EACH ROW UPDATE tally SET n = n + 1")
	require.Contains(t, e.doctor(server), "AT may refuse UPDATE on acct: a trigger or foreign key that this user cannot see")
	e.exec("DROP TRIGGER counts")
	e.exec("GRANT TRIGGER ON acct TO " + user)
	require.Contains(t, e.doctor(server), "on 1 of 2 tables, such as tally")
	e.exec("GRANT TRIGGER ON * TO "+role, "GRANT "+role+" TO "+user, "SET DEFAULT ROLE ALL TO "+user)
	require.Contains(t, e.doctor(server), "ok      tables:")
}

func TestDoctorWarnsOfASecondCluster(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	server := startServerProcess(t, dir, "--advertise", "127.0.0.2")
	c := server.client("db")
	open := c.begin(time.Hour)
	ended := c.begin(time.Hour)
	call[*protocol.GlobalCommitResult](c, &protocol.GlobalCommit{Global: protocol.Global{XID: ended}})
	server.kill()
	server = startServerProcess(t, dir)         // restarts on a different listen address
	other := startServerProcess(t, t.TempDir()) // a second cluster with the same advertised address
	foreign := other.client("db").begin(time.Hour)
	examineEach(t, func(t *testing.T, e *serviceDatabase) {
		const now, longAgo = "CURRENT_TIMESTAMP", "'2020-01-01 00:00:00'"
		record := func(x string, status int, created string) {
			e.exec(fmt.Sprintf("INSERT INTO undo_log (branch_id, xid, context, rollback_info, log_status, log_created, log_modified) "+
				"VALUES (1, '%s', '', '', %d, %s, %[3]s)", x, status, created))
		}
		record(open, 0, longAgo)
		record(ended, 0, now)
		record("127.0.0.2:1:2", 1, now) // status 1 is the marker that a rollback leaves
		require.Contains(t, e.doctor(server), "ok      coordinators:")

		record(foreign, 0, now) // could also be a transaction that this cluster has lost
		record("127.0.0.3:1:3", 0, longAgo)
		record("127.0.0.4:1:4", 0, now)
		record("no XID", 0, longAgo)
		out := e.doctor(server)
		require.Equal(t, 1, strings.Count(out, "another cluster"), out)
		require.Contains(t, out, "NOTE    coordinators: another cluster of coordinators, with a node at 127.0.0.4:1")
		require.Regexp(t, "NOTE    undo records: .*: 4. ", out)
		require.Contains(t, out, "2020-01-01 00:00:00 127.0.0.3:1:3 branch 1: unknown to the coordinator")

		// Simulate undo records that come and go. Only another cluster could finish transactions that this cluster does
		// not know.
		e.exec("DELETE FROM undo_log")
		done := make(chan string, 1)
		go func() { done <- e.doctor(server) }()
		for n := 1; len(done) == 0; n++ {
			record(fmt.Sprint("tc.test:8091:", n), 0, now)
			e.exec(fmt.Sprintf("DELETE FROM undo_log WHERE xid = 'tc.test:8091:%d'", n-1))
			time.Sleep(10 * time.Millisecond) // so that the doctor sees the record
		}
		require.Contains(t, <-done, "another cluster of coordinators, with a node at tc.test:8091")
	})
}

func TestDoctorNamesADefaultThatWrites(t *testing.T) {
	t.Parallel()
	server := startServerProcess(t, t.TempDir())
	e := examine(t, "pgx", testenv.PostgreSQL(t))
	e.exec("CREATE FUNCTION next_no() RETURNS INT LANGUAGE sql AS 'UPDATE tally SET n = n + 1 RETURNING n'",
		"CREATE TABLE invoice (id INT PRIMARY KEY, no INT DEFAULT next_no())")
	require.Regexp(t, "invoice.*the default of the column no calls the function next_no", e.doctor(server))
}
