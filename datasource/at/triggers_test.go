package at_test

import (
	"bytes"
	"cmp"
	"database/sql/driver"
	"errors"
	"log/slog"
	"strings"
	"testing"

	"github.com/go-sql-driver/mysql"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/datasource/at"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/rm"
)

var triggered = []string{
	"CREATE TABLE acct (id INT PRIMARY KEY, n INT NOT NULL, v INT NOT NULL DEFAULT 0)",
	"INSERT INTO acct VALUES (1, 10, 20), (2, 20, 40)",
	"CREATE TABLE tally (id INT PRIMARY KEY, n INT)",
	"INSERT INTO tally VALUES (1, 0)",
}

const (
	creditAcct = "UPDATE acct SET n = n + 1 WHERE id = 1"
	openAcct   = "INSERT INTO acct (id, n) VALUES (3, 30)"
	closeAcct  = "DELETE FROM acct WHERE id = 2"
)

// trigger creates the trigger "trig" on acct, and returns a function that drops it. The trigger assigns expression to v
// if action is "set", and fails when expression is true if action is "guard". Otherwise it increments tally.
func (e *env) trigger(event, action, expression string) (drop func()) {
	body := cmp.Or(map[schema.Dialect]map[string]string{
		schema.MySQL:      {"set": "SET NEW.v = X", "guard": "IF X THEN SIGNAL SQLSTATE '45000'; END IF"},
		schema.PostgreSQL: {"set": "NEW.v := X", "guard": "IF X THEN RAISE 'no'; END IF"},
		schema.SQLite:     {"set": "UPDATE acct SET v = X WHERE id = NEW.id", "guard": "SELECT RAISE(ABORT, 'no') WHERE X"},
	}[e.dialect][action], "UPDATE tally SET n = n + 1")
	body, timing, on := "BEGIN "+strings.Replace(body, "X", expression, 1)+";", "AFTER ", ""
	if action == "set" && e.dialect != schema.SQLite {
		timing = "BEFORE "
	}
	if e.dialect == schema.PostgreSQL {
		e.run("CREATE OR REPLACE FUNCTION trig() RETURNS trigger LANGUAGE plpgsql AS $$ " + body + " RETURN NEW; END $$")
		body, on = "EXECUTE FUNCTION trig()", " ON acct"
	} else {
		body += " END"
	}
	e.run("CREATE TRIGGER trig " + timing + event + " ON acct FOR EACH ROW " + body)
	return func() { e.run("DROP TRIGGER trig" + on) }
}

var triggerCases = []struct {
	name, event, does, expression, statement string
	// refused is true if AT must refuse the statement. unnoticed is true if AT cannot detect the trigger for a user who
	// cannot see triggers.
	refused, unnoticed bool
}{
	{name: "derived column", event: "UPDATE", does: "set", expression: "NEW.n * 2", statement: creditAcct},
	{name: "derived column of a new row", event: "INSERT", does: "set", expression: "NEW.n * 2", statement: openAcct},
	{name: "derived column of a deleted row", event: "INSERT", does: "set", expression: "NEW.n * 2", statement: closeAcct},
	{name: "fixed key", event: "UPDATE", does: "guard", expression: "NEW.id <> OLD.id", statement: creditAcct},
	{name: "version counter", event: "UPDATE", does: "set", expression: "OLD.v + 1", statement: creditAcct, refused: true},
	{name: "only grows", event: "UPDATE", does: "guard", expression: "NEW.n < OLD.n", statement: creditAcct, refused: true, unnoticed: true},
	{name: "append-only", event: "DELETE", does: "guard", expression: "1 = 1", statement: openAcct, refused: true, unnoticed: true},
	{name: "other table", event: "UPDATE", statement: creditAcct, refused: true},
	{name: "other table at INSERT", event: "INSERT", statement: openAcct, refused: true},
	{name: "other table at the undo", event: "DELETE", statement: openAcct, refused: true},
}

func checkTriggers(t *testing.T, e, service *env, hidden bool) {
	all := func() string { return e.dump("SELECT * FROM acct ORDER BY id") + e.dump("SELECT * FROM tally") }
	before := all()
	for _, c := range triggerCases {
		if hidden && c.unnoticed {
			continue
		}
		drop := e.trigger(c.event, c.does, c.expression)
		for _, explicit := range []bool{false, true} {
			ctx, x := service.global()
			var err error
			if explicit {
				tx, failed := service.db.BeginTx(ctx, nil)
				require.NoError(t, failed)
				_, failed = tx.Exec("UPDATE tally SET n = n + 5")
				_, err = tx.Exec(c.statement)
				failed = errors.Join(failed, tx.Commit())
				if !hidden {
					require.NoError(t, failed, "%s: the transaction goes on", c.name)
				}
			} else {
				_, err = service.db.ExecContext(ctx, c.statement)
			}
			if c.refused {
				require.ErrorIs(t, err, sqlparse.ErrUnsupported, c.name)
				assert.ErrorContains(t, err, map[bool]string{false: "trigger trig", true: "TRIGGER privilege"}[hidden], c.name)
			} else {
				require.NoError(t, err, c.name)
				assert.NotEqual(t, before, all(), c.name)
			}
			service.tc.rollback(x)
			require.Equal(t, before, all(), c.name)
		}
		drop()
	}
}

func TestTriggersMustAllowTheUndo(t *testing.T) {
	onEachDatabase(t, settings{}, triggered, func(t *testing.T, e *env) { checkTriggers(t, e, e, false) })
}

func TestTrustedTriggers(t *testing.T) {
	trusting := settings{config: func(c *at.Config) { c.TrustedTriggers = "other, acct.trig" }}
	onEachDatabase(t, trusting, triggered, func(t *testing.T, e *env) {
		drop := e.trigger("UPDATE", "count", "")
		ctx, x := e.global()
		e.exec(ctx, creditAcct)
		e.tc.rollback(x)
		assert.Equal(t, "10|2\n", e.dump("SELECT a.n, t.n FROM acct a JOIN tally t USING (id)"), "it counts the change and its undo")
		drop()

		e.trigger("UPDATE", "set", "OLD.v + 1")
		ctx, _ = e.global()
		_, err := e.db.ExecContext(ctx, creditAcct)
		assert.ErrorIs(t, err, sqlparse.ErrUnsupported, "trust does not cover the row itself")
	})
}

func TestATriggerThatDerivesASearchColumn(t *testing.T) {
	e := onPostgres(t, settings{}, "CREATE TABLE film (id INT PRIMARY KEY, note TEXT, words tsvector)",
		"CREATE TRIGGER words BEFORE INSERT OR UPDATE ON film FOR EACH ROW EXECUTE FUNCTION tsvector_update_trigger(words, 'pg_catalog.simple', note)",
		"INSERT INTO film VALUES (1, 'red'), (2, 'blue')")
	before := e.dump("SELECT * FROM film ORDER BY id")
	ctx, x := e.global()
	e.exec(ctx, "UPDATE film SET note = 'green' WHERE id = 1; DELETE FROM film WHERE id = 2; INSERT INTO film VALUES (3, 'new')")
	assert.Equal(t, "'green':1\n'new':1\n", e.dump("SELECT words FROM film ORDER BY id"))
	e.tc.rollback(x)
	assert.Equal(t, before, e.dump("SELECT * FROM film ORDER BY id"))
}

// MySQL shows no triggers to a user who may only read and write rows.
func TestHiddenTriggers(t *testing.T) {
	for name, server := range map[string]func(testing.TB) string{"MySQL": testenv.MySQL, "oldest MySQL": testenv.OldestMySQL} {
		t.Run(name, func(t *testing.T) {
			cfg, err := mysql.ParseDSN(server(t))
			require.NoError(t, err)
			admin, err := mysql.NewConnector(cfg)
			require.NoError(t, err)
			e := open(t, schema.MySQL, admin, admin, settings{}, triggered)
			var log bytes.Buffer
			user := e.user("GRANT SELECT, INSERT, UPDATE, DELETE ON " + cfg.DBName + ".* TO USER")
			service := e.reopen(settings{
				wrap:   func(driver.Connector) driver.Connector { return user },
				config: func(c *at.Config) { c.Log = slog.New(slog.NewTextHandler(&log, nil)) },
			})
			assert.Contains(t, log.String(), "cannot see triggers")
			checkTriggers(t, e, service, true)

			e.trigger("UPDATE", "guard", "(SELECT n FROM tally) > 0") // This trigger only reads the other table.
			e.run("ALTER TABLE acct ADD seen DATETIME(6), ADD paid DATE")
			e.run("CREATE TRIGGER stamp BEFORE UPDATE ON acct FOR EACH ROW SET NEW.seen = NOW(6)")
			ctx, x := service.global()
			for _, statement := range []string{openAcct, "UPDATE acct SET n = n + 1", creditAcct} {
				service.exec(ctx, statement)
			}
			service.tc.rollback(x)
			assert.Equal(t, "10\n20\n", e.dump("SELECT n FROM acct ORDER BY id"))

			ctx, x = service.global()
			service.exec(ctx, openAcct)
			e.run("UPDATE acct SET paid = '2020-01-01' WHERE id = 3")
			id := int64(atoi(t, e.dump("SELECT branch_id FROM undo_log WHERE xid = ?", x)))
			_, err = service.connector.Resource().Rollback(t.Context(), rm.Branch{XID: x, ID: id})
			assert.ErrorIs(t, err, at.ErrDirty, "no trigger replaces this date")
		})
	}
}

// SQLite's RETURNING shows a row as it was before its triggers ran. Without a key, AT has no other way to find the row.
func TestATriggerOnATableWithoutAKey(t *testing.T) {
	e := onSQLite(t, settings{}, "CREATE TABLE paid (n INT, twice INT)",
		"CREATE TRIGGER doubles AFTER INSERT ON paid BEGIN UPDATE paid SET twice = NEW.n * 2 WHERE rowid = NEW.rowid; END")
	ctx, _ := e.global()
	_, err := e.db.ExecContext(ctx, "INSERT INTO paid (n) VALUES (1)")
	assert.ErrorContains(t, err, "a trigger may change the values")
}
