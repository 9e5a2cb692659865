package at_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/datasource/at"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
)

// refuses asserts that AT refuses a statement with an error that contains reason.
func (e *env) refuses(ctx context.Context, statement, reason string) {
	e.t.Helper()
	_, err := e.db.ExecContext(ctx, statement)
	assert.ErrorIs(e.t, err, sqlparse.ErrUnsupported, statement)
	assert.ErrorContains(e.t, err, reason, statement)
}

func accountWithFunctions(d schema.Dialect, more ...string) []string {
	ddl := append([]string{"CREATE TABLE account (id INT PRIMARY KEY, n INT)", "INSERT INTO account VALUES (1, 100)"}, functionDDL(d)...)
	return append(ddl, more...)
}

func TestViewsThatCallAWritingFunction(t *testing.T) {
	views := []string{
		"CREATE VIEW charged AS SELECT charge(1) AS n", "CREATE VIEW outermost AS SELECT n FROM charged",
		"CREATE VIEW fees AS SELECT fee(n) AS n FROM account", "CREATE TABLE note (id INT PRIMARY KEY)",
	}
	check := func(t *testing.T, e *env) {
		ctx, x := e.global()
		for _, statement := range []string{
			"SELECT * FROM charged", "SELECT * FROM note, outermost", "INSERT INTO note SELECT n FROM charged",
			"DELETE FROM note WHERE id IN (SELECT n FROM outermost)",
		} {
			e.refuses(ctx, statement, "may change rows")
		}
		e.exec(ctx, "INSERT INTO note SELECT n FROM fees")
		e.tc.rollback(x)
		assert.Equal(t, "100\n", e.dump("SELECT n FROM account UNION SELECT id FROM note"))
	}
	onMySQL(t, settings{}, accountWithFunctions(schema.MySQL, views...), func(t *testing.T, e *env) {
		check(t, e)
		check(t, e.asUser("GRANT SELECT, INSERT, UPDATE, DELETE ON * TO USER"))            // This user sees neither the views' queries nor the functions.
		check(t, e.asUser("GRANT SELECT, INSERT, UPDATE, DELETE, SHOW VIEW ON * TO USER")) // This user sees only the queries.
	})
	t.Run("PostgreSQL", func(t *testing.T) {
		e := onPostgres(t, settings{asWritten: true}, accountWithFunctions(schema.PostgreSQL, views...)...)
		check(t, e)
		e.run("CREATE OR REPLACE VIEW fees AS SELECT spend(0) AS n")
		ctx, _ := e.global()
		assert.Eventually(t, func() bool {
			_, err := e.db.ExecContext(ctx, "SELECT * FROM fees")
			return errors.Is(err, sqlparse.ErrUnsupported)
		}, 10*time.Second, 100*time.Millisecond)
	})
}

// On MySQL, the names in a function or view belong to its own database, not to the session's.
func TestCodeInAnotherDatabaseIsInspected(t *testing.T) {
	onMySQL(t, settings{}, nil, func(t *testing.T, e *env) {
		own := strings.TrimSpace(e.dump("SELECT DATABASE()"))
		other := own + "_other"
		e.run("CREATE DATABASE " + other)
		t.Cleanup(func() { e.run("DROP DATABASE " + other) })
		conn, err := e.plain.Conn(t.Context())
		require.NoError(t, err)
		for _, statement := range slices.Concat([]string{"USE " + other}, accountWithFunctions(schema.MySQL), []string{
			"CREATE VIEW charged AS SELECT charge(1) AS n", "CREATE VIEW fees AS SELECT fee(n) AS n FROM account",
			"CREATE FUNCTION viewing() RETURNS INT DETERMINISTIC RETURN (SELECT n FROM charged)", "USE " + own,
		}) {
			_, err := conn.ExecContext(t.Context(), statement)
			require.NoError(t, err, statement)
		}
		require.NoError(t, conn.Close())

		ctx, _ := e.global()
		for _, statement := range []string{"SELECT %s.charge(1)", "SELECT * FROM %s.charged", "SELECT %s.viewing()"} {
			e.refuses(ctx, fmt.Sprintf(statement, other), "the function spend")
		}
		e.exec(ctx, "SELECT * FROM "+other+".fees")
	})
}

func TestFunctionsThatTheSchemaCalls(t *testing.T) {
	e := onPostgres(t, settings{asWritten: true}, accountWithFunctions(schema.PostgreSQL,
		"CREATE TABLE invoice (id SERIAL PRIMARY KEY, no INT DEFAULT charge(1), fee INT DEFAULT fee(10) CHECK (fee(fee) >= 0), "+
			"code UUID DEFAULT gen_random_uuid(), made TIMESTAMPTZ DEFAULT clock_timestamp())",
		"CREATE DOMAIN numbered AS INT DEFAULT spend(1)", "CREATE TABLE receipt (id INT PRIMARY KEY, no numbered)",
		"CREATE TABLE checked (id INT PRIMARY KEY, n INT CONSTRAINT paid CHECK (spend(n) > 0))",
		"CREATE TABLE scan (id INT PRIMARY KEY, image OID DEFAULT lo_creat(-1))",
		"CREATE TABLE secret (id INT PRIMARY KEY)", "ALTER TABLE secret ENABLE ROW LEVEL SECURITY", "CREATE POLICY toll ON secret USING (spend(1) > 0)",
		"CREATE FUNCTION looks_stable() RETURNS INT STABLE LANGUAGE sql AS 'SELECT spend(1)'",
		"CREATE VIEW charged AS SELECT charge(1) AS n", "CREATE FUNCTION viewing() RETURNS INT LANGUAGE sql AS 'SELECT n FROM charged'")...)
	service := e.asUser("GRANT ALL ON ALL TABLES IN SCHEMA public TO USER", "GRANT USAGE ON ALL SEQUENCES IN SCHEMA public TO USER")
	ctx, x := service.global()
	const byDefault = "the default of the column no calls the function spend"
	for statement, reason := range map[string]string{
		"INSERT INTO invoice (id) VALUES (1)":                                        byDefault,
		"INSERT INTO invoice DEFAULT VALUES":                                         byDefault,
		"INSERT INTO invoice (no) VALUES (1), (DEFAULT)":                             byDefault,
		"INSERT INTO invoice SELECT 1":                                               byDefault,
		"UPDATE invoice SET no = DEFAULT":                                            byDefault,
		"UPDATE invoice SET (fee, no) = (1, DEFAULT)":                                byDefault,
		"WITH i AS (INSERT INTO invoice (no) VALUES (DEFAULT) RETURNING 1) SELECT 1": byDefault,
		"INSERT INTO receipt (id) VALUES (1)":                                        byDefault,
		"INSERT INTO scan (id) VALUES (1)":                                           "calls the function lo_creat",
		"UPDATE checked SET n = 1":                                                   "the constraint paid calls the function spend",
		"SELECT * FROM secret":                                                       "the function spend, which secret calls,",
		"SELECT looks_stable()":                                                      "the function spend, which looks_stable calls,",
		"SELECT viewing()":                                                           "the function spend, which viewing calls,",
	} {
		service.refuses(ctx, statement, reason)
	}
	const numbered = "INSERT INTO invoice (no) VALUES (5)"
	for _, statement := range []string{numbered, "UPDATE invoice SET no = 6, fee = DEFAULT", "DELETE FROM invoice"} {
		service.exec(ctx, statement)
	}
	service.tc.rollback(x)
	e.run("CREATE OR REPLACE FUNCTION fee(x INT) RETURNS INT LANGUAGE sql AS 'SELECT spend(x)'")
	ctx, _ = service.global()
	service.refuses(ctx, numbered, "calls the function spend")
	assert.Equal(t, "100\n", e.dump("SELECT n FROM account UNION SELECT no FROM invoice"))

	trusting := e.reopen(settings{asWritten: true, config: func(c *at.Config) { c.TrustedTriggers = "spend()" }})
	ctx, x = trusting.global()
	trusting.exec(ctx, "INSERT INTO receipt (id) VALUES (1)")
	trusting.tc.rollback(x)
	assert.Equal(t, "99\n", e.dump("SELECT n FROM account UNION SELECT no FROM receipt"))
}

// A view, a policy or a SECURITY DEFINER function may use a schema that the user may not use.
func TestCodeInAPrivateSchemaIsInspected(t *testing.T) {
	e := onPostgres(t, settings{asWritten: true}, accountWithFunctions(schema.PostgreSQL,
		"CREATE SCHEMA private", "CREATE TABLE private.rate (n INT)", "INSERT INTO private.rate VALUES (2)",
		"CREATE VIEW private.charged AS SELECT spend(1) AS n", "CREATE VIEW charged AS SELECT n FROM private.charged",
		"CREATE VIEW rates AS SELECT n FROM private.rate",
		"CREATE FUNCTION rate() RETURNS INT STABLE SECURITY DEFINER LANGUAGE sql AS 'SELECT n FROM private.rate'",
		"ALTER TABLE account ENABLE ROW LEVEL SECURITY", "CREATE POLICY rated ON account USING (rate() > 0)")...)
	service := e.asUser("GRANT ALL ON ALL TABLES IN SCHEMA public TO USER", "GRANT USAGE ON ALL SEQUENCES IN SCHEMA public TO USER")
	ctx, x := service.global()
	service.exec(ctx, "UPDATE account SET n = rate() + (SELECT n FROM rates)")
	service.refuses(ctx, "SELECT * FROM charged", "the function spend")
	service.tc.rollback(x)
	assert.Equal(t, "100\n", e.dump("SELECT n FROM account"))
}

func TestEffectsOutsideOfTables(t *testing.T) {
	e := onPostgres(t, settings{asWritten: true}, "SELECT lo_from_bytea(7007, 'text')", "CREATE SEQUENCE numbers",
		`CREATE EXTENSION "uuid-ossp"`, "CREATE EXTENSION pgcrypto", "CREATE EXTENSION dblink", "CREATE EXTENSION tablefunc",
		"CREATE FUNCTION ship() RETURNS void LANGUAGE plpgsql AS 'BEGIN NOTIFY orders; END'",
		"CREATE FUNCTION announce(channel TEXT) RETURNS void LANGUAGE plpgsql AS $$BEGIN EXECUTE format('NOTIFY %I', channel); END$$",
		"CREATE FUNCTION archive() RETURNS void LANGUAGE plpgsql AS 'BEGIN CREATE TABLE archive (id INT); END'",
		"CREATE FUNCTION flag(notify BOOL) RETURNS BOOL LANGUAGE plpgsql AS 'BEGIN notify := CASE WHEN true THEN notify AND true ELSE notify END; RETURN notify; END'")
	ctx, _ := e.global()
	for statement, function := range map[string]string{
		"SELECT lo_unlink(7007)": "lo_unlink", "SELECT pg_catalog.lo_put(7007, 0, 'XXXX')": "lo_put",
		"SELECT pg_notify('orders', 'ship order 7')": "pg_notify", "NOTIFY orders, 'ship order 7'": "pg_notify", "SELECT ship()": "pg_notify",
		"SELECT pg_logical_emit_message(true, 'orders', 'ship')":                   "pg_logical_emit_message",
		"SELECT dblink_exec('no connection of this name', 'SELECT 1') WHERE false": "dblink_exec", "SELECT archive()": "archive",
		"SELECT announce('orders')": "pg_notify",
	} {
		e.refuses(ctx, statement, "the function "+function)
	}
	e.exec(ctx, "SELECT nextval('numbers'), currval('numbers'), now(), random(), gen_random_uuid(), uuid_generate_v4(), crypt('a', gen_salt('md5')), "+
		"gen_random_bytes(4), normal_rand(1, 0, 1), lo_get(7007), pg_sleep(0), pg_advisory_xact_lock(1), pg_relation_size('numbers'), "+
		"txid_current(), pg_is_in_recovery(), set_config('app.user', 'ann', true), flag(true)")
	assert.Equal(t, "text\n", e.dump("SELECT convert_from(lo_get(7007), 'UTF8')"))
	e.exec(at.WithGlobalLocks(t.Context()), "NOTIFY orders") // Outside of global transactions, nothing rolls back.
}

// The catalogue hides the foreign keys of a table on which the user has no privilege.
func TestForeignKeysOfHiddenTables(t *testing.T) {
	ddl := []string{
		"CREATE TABLE orders (id INT PRIMARY KEY, code INT UNIQUE, n INT)", "INSERT INTO orders VALUES (7, 7, 0), (8, 8, 0)",
		"CREATE TABLE item (id INT PRIMARY KEY, parent INT, code INT, FOREIGN KEY (parent) REFERENCES orders (id) ON DELETE CASCADE, " +
			"FOREIGN KEY (code) REFERENCES orders (code) ON UPDATE SET NULL)", "INSERT INTO item VALUES (1, 7, NULL), (2, 8, 8)",
		"CREATE TABLE cart (id INT PRIMARY KEY, code INT UNIQUE)", "INSERT INTO cart VALUES (1, 1)",
	}
	const deleteOrder = "DELETE FROM orders WHERE id = 7"
	onMySQL(t, settings{}, ddl, func(t *testing.T, e *env) {
		grants := []string{"GRANT ALL ON undo_log TO USER", "GRANT ALL ON orders TO USER", "GRANT ALL ON cart TO USER"}
		narrow := e.asUser(grants...)
		ctx, x := narrow.global()
		narrow.refuses(ctx, deleteOrder, "cannot see")
		narrow.refuses(ctx, "UPDATE orders SET code = 9 WHERE id = 8", "SELECT on the whole database")
		narrow.exec(ctx, "UPDATE orders SET n = 1")
		narrow.exec(ctx, "INSERT INTO orders VALUES (9, 9, 0)")
		narrow.tc.rollback(x)

		seeing := e.asUser(append(grants, "GRANT REFERENCES ON * TO USER")...)
		ctx, x = seeing.global()
		seeing.exec(ctx, "UPDATE cart SET code = 2")
		seeing.exec(ctx, "DELETE FROM cart")
		seeing.tc.rollback(x)

		service := e.asUser("GRANT SELECT, INSERT, UPDATE, DELETE ON * TO USER")
		ctx, x = service.global()
		service.exec(ctx, deleteOrder)
		service.tc.rollback(x)
		assert.Equal(t, "1|7|0\n2|8|8\n", e.dump("SELECT id, parent, COALESCE(code, 0) FROM item ORDER BY id"))
	})
}

// A rollback runs on another connection, and cannot restore the rows of a temporary table.
func TestTemporaryTablesServeOnlyAsScratchSpace(t *testing.T) {
	onEachDialect(t, settings{}, nil, func(t *testing.T, e *env) {
		e.db.SetMaxOpenConns(1)
		e.exec(t.Context(), "CREATE TEMPORARY TABLE cart (id INT PRIMARY KEY)")
		ctx, _ := e.global()
		e.refuses(ctx, "INSERT INTO cart VALUES (1)", "the temporary table cart")
		e.exec(ctx, "SELECT * FROM cart")
		e.exec(ctx, "CREATE TEMPORARY TABLE IF NOT EXISTS scratch AS SELECT * FROM cart")
		e.exec(ctx, "INSERT INTO scratch VALUES (1)")
		e.refuses(ctx, "DELETE FROM cart", "the temporary table cart")
		if e.dialect == schema.PostgreSQL {
			e.exec(t.Context(), "CREATE TEMP TABLE batch (id INT) ON COMMIT DELETE ROWS")
			e.exec(ctx, "INSERT INTO batch VALUES (1)")
			e.exec(ctx, "create local temp table\n pg_temp.\"Mixed\"(id INT)")
			e.exec(ctx, "INSERT INTO \"Mixed\" VALUES (1)")
		}
		later, _ := e.global()
		e.refuses(later, "INSERT INTO scratch VALUES (2)", "the temporary table scratch")
	})
}
