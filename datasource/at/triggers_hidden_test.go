package at_test

import (
	"database/sql/driver"
	"strings"
	"testing"

	"github.com/go-sql-driver/mysql"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/datasource/at"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
)

// withHiddenTriggers opens MySQL as a user without the TRIGGER privilege.
func withHiddenTriggers(t *testing.T, ddl ...string) *env {
	cfg, err := mysql.ParseDSN(testenv.MySQL(t))
	require.NoError(t, err)
	admin, err := mysql.NewConnector(cfg)
	require.NoError(t, err)
	return open(t, schema.MySQL, admin, admin, settings{}, append(triggered, ddl...)).
		asUser("GRANT SELECT, INSERT, UPDATE, DELETE ON * TO USER")
}

func TestHiddenTriggersThatWriteTheTime(t *testing.T) {
	e := withHiddenTriggers(t, "ALTER TABLE acct ADD made DATETIME(6), ADD moved DATETIME(6)",
		"CREATE TRIGGER made BEFORE INSERT ON acct FOR EACH ROW SET NEW.made = NOW(6)",
		"CREATE TRIGGER moved BEFORE UPDATE ON acct FOR EACH ROW BEGIN SET NEW.v = UNIX_TIMESTAMP(); "+
			"IF NEW.n <> OLD.n THEN SET NEW.moved = NOW(6); END IF; END")
	const rows = "SELECT id, n, made, moved FROM acct ORDER BY id"
	before := e.dump(rows)
	ctx, x := e.global()
	for _, statement := range []string{closeAcct, openAcct, "UPDATE acct SET n = n + 1", creditAcct} {
		e.exec(ctx, statement)
	}
	e.tc.rollback(x)
	assert.Equal(t, before, e.dump(rows))
}

// The server's count of changed rows includes neither unchanged rows nor rows that a cascade changes.
func TestHiddenTriggersBesideUncountedRows(t *testing.T) {
	e := withHiddenTriggers(t,
		"CREATE TABLE line (id INT PRIMARY KEY, FOREIGN KEY (id) REFERENCES acct (id) ON DELETE CASCADE)", "INSERT INTO line VALUES (2)",
		"CREATE TRIGGER updates AFTER UPDATE ON acct FOR EACH ROW UPDATE tally SET n = n + 1",
		"CREATE TRIGGER deletes AFTER DELETE ON acct FOR EACH ROW UPDATE tally SET n = n + 1")
	for _, statement := range []string{"UPDATE acct SET n = 10 WHERE id = 1", closeAcct} {
		ctx, _ := e.global()
		_, err := e.db.ExecContext(ctx, statement)
		assert.ErrorIs(t, err, sqlparse.ErrUnsupported, statement)
	}
	assert.Equal(t, "0\n", e.dump("SELECT n FROM tally"))
}

func TestHiddenCascadesOnMariaDB(t *testing.T) {
	const child = " (id INT PRIMARY KEY, FOREIGN KEY (id) REFERENCES acct (id) ON DELETE CASCADE)"
	e := onMariaDB(t, settings{}, append(triggered, "CREATE TABLE seen"+child, "CREATE TABLE unseen"+child, "INSERT INTO unseen VALUES (2)"))
	for tables, want := range map[string]error{"undo_log acct seen": sqlparse.ErrUnsupported, "*": nil} {
		var grants []string
		for table := range strings.FieldsSeq(tables) {
			grants = append(grants, "GRANT SELECT, INSERT, UPDATE, DELETE ON "+table+" TO USER")
		}
		service := e.asUser(grants...)
		ctx, x := service.global()
		_, err := service.db.ExecContext(ctx, closeAcct)
		assert.ErrorIs(t, err, want, tables)
		service.tc.rollback(x)
		assert.Equal(t, "2\n", e.dump("SELECT id FROM unseen"))
	}
}

// AT's trial undo runs on the application's session, while the rollback runs on a session with another time zone.
func TestTriggersInAnotherTimeZone(t *testing.T) {
	zone := settings{dsn: func(c *mysql.Config) { c.Params = map[string]string{"time_zone": "'+08:00'"} }}
	onMySQL(t, zone, append(triggered, "ALTER TABLE acct ADD due TIMESTAMP NULL DEFAULT '2020-01-01'"), func(t *testing.T, e *env) {
		e.trigger("UPDATE", "set", "NEW.n * 2")
		before := e.dump("SELECT * FROM acct")
		ctx, x := e.global()
		e.exec(ctx, "UPDATE acct SET n = 1, due = '2021-01-01'")
		e.tc.rollback(x)
		assert.Equal(t, before, e.dump("SELECT * FROM acct"))
	})
}

func TestTriggersThatSkipRowsChangeKeysOrRunLate(t *testing.T) {
	e := onPostgres(t, settings{}, triggered...)
	before := e.dump("SELECT * FROM acct ORDER BY id")
	for _, c := range []struct{ trigger, body, statement string }{
		{"TRIGGER x BEFORE DELETE ON acct", "RETURN NULL", openAcct},
		{"TRIGGER x BEFORE INSERT ON acct", "RETURN NULL", closeAcct},
		{"TRIGGER x BEFORE UPDATE ON acct", "IF NEW.n < OLD.n THEN RETURN NULL; END IF; RETURN NEW", creditAcct},
		{"TRIGGER x BEFORE UPDATE ON acct", "NEW.id := NEW.id + 10; RETURN NEW", creditAcct},
		{"CONSTRAINT TRIGGER x AFTER DELETE ON acct INITIALLY DEFERRED", "RAISE 'no'", openAcct},
	} {
		e.run("CREATE FUNCTION f() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN " + c.body + "; END $$")
		e.run("CREATE " + c.trigger + " FOR EACH ROW EXECUTE FUNCTION f()")
		ctx, _ := e.global()
		_, err := e.db.ExecContext(ctx, c.statement)
		require.ErrorIs(t, err, sqlparse.ErrUnsupported, c)
		require.Equal(t, before, e.dump("SELECT * FROM acct ORDER BY id"), c)
		e.run("DROP FUNCTION f CASCADE")
	}
}

// MySQL counts the rows of its internal temporary tables as written.
func TestHiddenTriggersThatOnlyRead(t *testing.T) {
	const body = " ON acct FOR EACH ROW SET @groups = (SELECT SUM(c) FROM (SELECT n, COUNT(*) AS c FROM tally GROUP BY n) AS g)"
	e := withHiddenTriggers(t, "INSERT INTO tally VALUES (2, 0), (3, 1), (4, 1)",
		"CREATE TRIGGER i BEFORE INSERT"+body, "CREATE TRIGGER u BEFORE UPDATE"+body, "CREATE TRIGGER d BEFORE DELETE"+body)
	before := e.dump("SELECT * FROM acct")
	ctx, x := e.global()
	for _, statement := range []string{
		creditAcct, openAcct, closeAcct, openAcct + " ON DUPLICATE KEY UPDATE n = 1",
		"UPDATE acct SET n = (SELECT COUNT(*) FROM (SELECT DISTINCT n FROM tally) AS d)",
	} {
		e.exec(ctx, statement)
	}
	e.tc.rollback(x)
	assert.Equal(t, before, e.dump("SELECT * FROM acct"))
}

func TestAHiddenTriggerThatWritesOnlyInTheUndo(t *testing.T) {
	e := withHiddenTriggers(t, "CREATE TRIGGER d AFTER DELETE ON acct FOR EACH ROW UPDATE tally SET n = n + 1")
	ctx, _ := e.global()
	_, err := e.db.ExecContext(ctx, openAcct)
	assert.ErrorIs(t, err, sqlparse.ErrUnsupported)
}

func TestATrustedHiddenCascade(t *testing.T) {
	e := onMariaDB(t, settings{}, append(triggered, "CREATE TABLE unseen (id INT PRIMARY KEY, FOREIGN KEY (id) REFERENCES acct (id) ON DELETE CASCADE)"))
	user := e.user("GRANT ALL ON undo_log TO USER", "GRANT ALL ON acct TO USER")
	e = e.reopen(settings{config: func(c *at.Config) { c.TrustedTriggers = "acct.*" }, wrap: func(driver.Connector) driver.Connector { return user }})
	ctx, x := e.global()
	e.exec(ctx, closeAcct)
	e.tc.rollback(x)
	assert.Equal(t, "2\n", e.dump("SELECT COUNT(*) FROM acct"))
}

func TestAHiddenCatalogueOfForeignTables(t *testing.T) {
	e := onPostgres(t, settings{}, "REVOKE SELECT ON pg_foreign_table FROM PUBLIC",
		"CREATE TABLE acct (id INT PRIMARY KEY, n INT) PARTITION BY RANGE (id)", "CREATE TABLE rest PARTITION OF acct DEFAULT",
	).asUser("GRANT ALL ON acct, rest, undo_log TO USER", "GRANT ALL ON ALL SEQUENCES IN SCHEMA public TO USER")
	ctx, x := e.global()
	e.exec(ctx, openAcct)
	e.tc.rollback(x)
	assert.Empty(t, e.dump("SELECT id FROM acct"))
}
