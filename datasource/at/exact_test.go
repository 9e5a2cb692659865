package at_test

import (
	"context"
	"database/sql/driver"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/protocol"
)

// The rollback of an UPDATE writes only the changed columns. Rewriting other columns could damage a character that the
// connection cannot read, or a JSON value whose text does not show its types.
func TestWhatWasNotChangedIsNotWritten(t *testing.T) {
	onMySQL(t, session("SET NAMES utf8"), []string{
		"CREATE TABLE t (id INT PRIMARY KEY, n INT, name VARCHAR(20), js JSON) DEFAULT CHARSET = utf8mb4",
		"INSERT INTO t VALUES (1, 1, CONVERT(UNHEX('F09F9982') USING utf8mb4), JSON_OBJECT('total', CAST(9.90 AS DECIMAL(10, 2)))), (2, 2, 'b', '{}')",
	}, func(t *testing.T, e *env) {
		all := "SELECT id, n, HEX(CONVERT(name USING utf8mb4)), js FROM t ORDER BY id"
		before := e.dump(all)
		require.Contains(t, before, "F09F9982")
		for _, statement := range []string{"UPDATE t SET n = n + 1", "UPDATE t SET name = 'x' WHERE id = 1"} {
			ctx, x := e.global()
			e.exec(ctx, statement)
			e.tc.rollback(x)
			assert.Equal(t, before, e.dump(all), statement)
			assert.Equal(t, "0", e.undoRows())
		}
		e.run("UPDATE t SET js = '{}'")
		before = e.dump(all)
		ctx, x := e.global()
		e.exec(ctx, "DELETE FROM t")
		e.tc.rollback(x)
		assert.Equal(t, before, e.dump(all))
	})
}

// A rollback restores every digit of the numbers in a JSON document, although MySQL's JSON parser does not preserve
// them.
func TestNumbersInDocumentsAreRestored(t *testing.T) {
	onMySQL(t, settings{}, []string{
		"CREATE TABLE t (id INT PRIMARY KEY, js JSON)",
		"INSERT INTO t VALUES (1, JSON_OBJECT('total', 33.33e0 * 3.3, 'price', CAST(9.90 AS DECIMAL(10, 2)))), (2, JSON_ARRAY(2.3040870541943812e231, 1, '桥')), (3, NULL), (4, '1.5')",
	}, func(t *testing.T, e *env) {
		all := "SELECT id, js FROM t ORDER BY id"
		before := e.dump(all)
		require.Contains(t, before, "109.98899999999999")
		require.Contains(t, before, "9.90")
		for _, statement := range []string{"UPDATE t SET js = '[7]'", "UPDATE t SET js = '[7]' WHERE id = 1", "DELETE FROM t"} {
			ctx, x := e.global()
			e.exec(ctx, "UPDATE t SET js = JSON_SET(js, '$.more', 0.1e0 + 0.2e0) WHERE id = 1")
			e.exec(ctx, statement) // The first UPDATE can be undone only if this statement has been undone exactly.
			e.tc.rollback(x)
			assert.Equal(t, before, e.dump(all), statement)
			assert.Equal(t, "0", e.undoRows())
		}
	})
}

// Ordinary SQL puts dates and DECIMALs into documents, so AT accepts such rows. A rollback restores their text.
func TestDocumentsWithSQLTypesKeepTheirText(t *testing.T) {
	onMySQL(t, settings{}, []string{
		"CREATE TABLE t (id INT PRIMARY KEY, js JSON)", "INSERT INTO t VALUES (1, JSON_OBJECT('at', NOW(), 'due', CURDATE(), 'price', 9.99))",
	}, func(t *testing.T, e *env) {
		before := e.dump("SELECT js FROM t")
		for _, statement := range []string{"UPDATE t SET js = JSON_SET(js, '$.paid', NOW())", "DELETE FROM t"} {
			ctx, x := e.global()
			e.exec(ctx, statement)
			e.tc.rollback(x)
			assert.Equal(t, before, e.dump("SELECT js FROM t"), statement)
		}
	})
}

// Tables that were filled without MySQL's strict mode may have invalid ENUM values, which a strict session cannot
// write.
func TestInvalidValuesAreRestored(t *testing.T) {
	onMySQL(t, settings{}, []string{
		"CREATE TABLE t (id INT PRIMARY KEY, state ENUM('new', 'it''s'))",
		"INSERT IGNORE INTO t VALUES (1, 'invalid'), (2, 'new'), (3, NULL)",
	}, func(t *testing.T, e *env) {
		all := "SELECT id, state, state + 0 FROM t ORDER BY id"
		before := e.dump(all)
		require.Contains(t, before, "1||0\n")
		for _, statement := range []string{"UPDATE t SET state = 'it''s'", "DELETE FROM t"} {
			ctx, x := e.global()
			e.exec(ctx, statement)
			e.tc.rollback(x)
			assert.Equal(t, before, e.dump(all), statement)
		}
	})
}

// sessionConnector applies a service's session settings to each new connection.
type sessionConnector struct {
	driver.Connector
	set string
}

func (c sessionConnector) Connect(ctx context.Context) (driver.Conn, error) {
	conn, err := c.Connector.Connect(ctx)
	if err != nil {
		return nil, err
	}
	_, err = conn.(driver.ExecerContext).ExecContext(ctx, c.set, nil)
	return conn, err
}

func session(set string) settings {
	return settings{wrap: func(inner driver.Connector) driver.Connector { return sessionConnector{inner, set} }}
}

// One service can roll back another service's branch, even if their session settings differ.
func TestServicesWithOtherSessions(t *testing.T) {
	onMySQL(t, session("SET time_zone = '+08:00', sql_mode = 'PAD_CHAR_TO_FULL_LENGTH', character_set_results = latin1"), []string{
		"CREATE TABLE t (id INT PRIMARY KEY, n INT, c CHAR(9), at TIMESTAMP(6) NULL, zero TIMESTAMP NULL, k ENUM('a')) DEFAULT CHARSET = utf8mb4",
		"INSERT INTO t VALUES (1, 1, '桥', '2026-12-21 10:00:00.000001', NULL, 'a'), (2, 2, '', NULL, FROM_UNIXTIME(1), NULL)",
	}, func(t *testing.T, e *env) {
		all := "SELECT id, n, HEX(c), UNIX_TIMESTAMP(at), UNIX_TIMESTAMP(zero), k FROM t ORDER BY id"
		before := e.dump(all)
		other := e.reopen(session("SET time_zone = '-03:00'"))
		for _, statement := range []string{"UPDATE t SET n = n + 1", "UPDATE t SET at = '2020-01-01 00:00:00', c = 'x'", "DELETE FROM t"} {
			ctx, x := e.global()
			e.exec(ctx, statement)
			status, err := other.connector.Resource().Rollback(t.Context(), e.tc.branchesOf(x)[0])
			require.NoError(t, err, statement)
			assert.Equal(t, protocol.BranchPhaseTwoRollbacked, status)
			e.tc.release(x)
			assert.Equal(t, before, e.dump(all), statement)
		}
		assert.Equal(t, "0", e.undoRows())
	})
}

// The rows of one statement may refer to each other, so a rollback must restore them together.
func TestRowsThatReferToEachOther(t *testing.T) {
	onEachDatabase(t, settings{dsnSuffix: "&_pragma=foreign_keys(1)"}, []string{
		"CREATE TABLE category (id INTEGER NOT NULL PRIMARY KEY, parent INTEGER, FOREIGN KEY (parent) REFERENCES category (id))",
		"INSERT INTO category VALUES (1, NULL), (3, 1), (2, 3), (4, 2)",
	}, func(t *testing.T, e *env) {
		all := "SELECT * FROM category ORDER BY id"
		before := e.dump(all)
		statements := []string{"DELETE FROM category"}
		if e.dialect == schema.MySQL { // MySQL checks foreign keys after each row.
			statements = []string{"DELETE FROM category WHERE id = 4", "DELETE FROM category WHERE id = 2", "DELETE FROM category WHERE id = 3", "DELETE FROM category"}
		}
		ctx, x := e.global()
		for _, statement := range statements {
			e.exec(ctx, statement)
		}
		e.tc.rollback(x)
		assert.Equal(t, before, e.dump(all))

		e.run("INSERT INTO category VALUES (9, NULL)")
		before = e.dump(all)
		ctx, x = e.global()
		e.exec(ctx, "INSERT INTO category VALUES (5, 9), (6, 5), (7, 6)")
		e.tc.rollback(x)
		assert.Equal(t, before, e.dump(all))
		assert.Equal(t, "0", e.undoRows())
	})
}

// Rows whose foreign keys were set to NULL are restored only after the cycle of deleted rows to which they referred.
func TestADeletedCycleToWhichOthersReferred(t *testing.T) {
	onEachDatabase(t, settings{dsnSuffix: "&_pragma=foreign_keys(1)"}, []string{
		"CREATE TABLE person (id INT PRIMARY KEY, deputy INT, FOREIGN KEY (deputy) REFERENCES person (id) ON DELETE SET NULL)",
		"CREATE TABLE desk (id INT PRIMARY KEY, owner INT, FOREIGN KEY (owner) REFERENCES person (id) ON DELETE SET NULL)",
		"INSERT INTO person VALUES (1, NULL), (2, 1), (3, 1)", "UPDATE person SET deputy = 2 WHERE id = 1", "INSERT INTO desk VALUES (1, 2)",
	}, func(t *testing.T, e *env) {
		e.requireUndone("person", "DELETE FROM person WHERE id IN (1, 2)")
		assert.Equal(t, "1|2\n", e.dump("SELECT * FROM desk"))
	})
}

// badges returns DDL for a door that refers to a badge's unique code, with ON UPDATE CASCADE.
func badges(deferral string) []string {
	return []string{
		"CREATE TABLE badge (id INT PRIMARY KEY, code INT UNIQUE)", "INSERT INTO badge VALUES (1, 10), (2, 20)",
		"CREATE TABLE door (id INT PRIMARY KEY, code INT REFERENCES badge (code) ON UPDATE CASCADE " + deferral + ")",
		"INSERT INTO door VALUES (1, 10)",
	}
}

func TestReplaceTakesOverAReferencedValue(t *testing.T) {
	e := onSQLite(t, settings{dsnSuffix: "&_pragma=foreign_keys(1)"}, badges("")...)
	e.requireUndone("badge", "REPLACE INTO badge VALUES (2, 10)")
	assert.Equal(t, "1|10\n", e.dump("SELECT * FROM door"))
}

const deleteBadge = "DELETE FROM badge WHERE id = 1"

// branchOf runs statements in one local transaction of a new global transaction, and returns its XID.
func (e *env) branchOf(statements ...string) string {
	ctx, x := e.global()
	require.NoError(e.t, e.transact(ctx, statements...))
	return x
}

// Undoing the UPDATE would cascade to the door, although the door has never referred to the updated badge's old code.
func TestUpdateTakesOverAReferencedValue(t *testing.T) {
	s, ddl := settings{dsnSuffix: "&_pragma=foreign_keys(1)"}, badges("DEFERRABLE INITIALLY DEFERRED")
	typed := func(columnType string) []string {
		return strings.Split(strings.ReplaceAll(strings.Join(ddl, ";"), "code INT", "code "+columnType), ";")
	}
	for _, c := range []struct {
		*env
		code string // a value that the database considers equal to the deleted badge's code
	}{
		{onSQLite(t, s, ddl...), "10"},
		{onPostgres(t, s, ddl...), "10"},
		{onSQLite(t, s, typed("TEXT COLLATE RTRIM")...), "'10 '"},
		{onPostgres(t, s, typed("NUMERIC")...), "10.0"},
	} {
		x := c.branchOf(deleteBadge, "UPDATE badge SET code = "+c.code+" WHERE id = 2")
		_, err := c.connector.Resource().Rollback(t.Context(), c.tc.branchesOf(x)[0])
		require.ErrorContains(t, err, "1 rows of table door refer to its new values", c.code)
		assert.Equal(t, "1|10\n", c.dump("SELECT * FROM door"))
		c.run("UPDATE door SET code = NULL")
		c.tc.rollback(x)
		assert.Equal(t, "1|10\n2|20\n", c.dump("SELECT * FROM badge ORDER BY id"))
	}
}

// A door still belongs to the deleted badge if the branch has changed its other columns. A door that got the code
// through the cascade is restored.
func TestOwnRowsWhenAnUpdateTakesOverAValue(t *testing.T) {
	s, ddl := settings{dsnSuffix: "&_pragma=foreign_keys(1)"}, append(badges("DEFERRABLE INITIALLY DEFERRED"), "ALTER TABLE door ADD floor INT")
	for _, e := range []*env{onSQLite(t, s, ddl...), onPostgres(t, s, ddl...)} {
		e.run("UPDATE door SET code = 20")
		e.tc.rollback(e.branchOf(deleteBadge, "UPDATE badge SET code = 10 WHERE id = 2", "UPDATE door SET floor = 3"))
		assert.Equal(t, "1|20\n", e.dump("SELECT id, code FROM door"))

		e.run("INSERT INTO door VALUES (2, 10, NULL)")
		x := e.branchOf("UPDATE door SET floor = 2", deleteBadge, "UPDATE badge SET code = 10 WHERE id = 2", "UPDATE door SET floor = 3")
		_, err := e.connector.Resource().Rollback(t.Context(), e.tc.branchesOf(x)[0])
		require.ErrorContains(t, err, "1 rows of table door refer to its new values")
	}
}

// Only a deferred foreign key lets a row outlive the row to which it refers. In all other cases, the rollback of the
// UPDATE cascades to the referring row.
func TestLaterRowsFollowAnUpdateBack(t *testing.T) {
	s := settings{dsnSuffix: "&_pragma=foreign_keys(1)"}
	for clause, code := range map[string]string{
		"": "10", "ON DELETE CASCADE DEFERRABLE INITIALLY DEFERRED": "10", "DEFERRABLE INITIALLY DEFERRED": "30",
	} {
		for _, e := range []*env{onSQLite(t, s, badges(clause)...), onPostgres(t, s, badges(clause)...)} {
			e.run("DELETE FROM door")
			x := e.branchOf(deleteBadge, "UPDATE badge SET code = "+code+" WHERE id = 2")
			e.run("INSERT INTO door VALUES (2, " + code + ")")
			e.tc.rollback(x)
			assert.Equal(t, "1|10\n2|20\n", e.dump("SELECT * FROM badge ORDER BY id"), clause)
			assert.Equal(t, "2|20\n", e.dump("SELECT * FROM door"), clause)
		}
	}
}

// No door has outlived the deleted badge, so a door that refers to its code belongs to the updated badge.
func TestLaterRowsFollowAnUpdateThatTookOverAnUnusedValue(t *testing.T) {
	s, ddl := settings{dsnSuffix: "&_pragma=foreign_keys(1)"}, badges("DEFERRABLE INITIALLY DEFERRED")
	const takeOver = "UPDATE badge SET code = 10 WHERE id = 2"
	for _, e := range []*env{onSQLite(t, s, ddl...), onPostgres(t, s, ddl...)} {
		for _, c := range []struct {
			code       string
			statements []string
		}{
			{"20", []string{deleteBadge, takeOver}},
			{"10", []string{deleteBadge, "DELETE FROM door", takeOver}},
			{"20", []string{deleteBadge, takeOver, "INSERT INTO door VALUES (3, 10)"}},
		} {
			e.run("DELETE FROM door WHERE id = 2")
			e.run("UPDATE door SET code = " + c.code)
			x := e.branchOf(c.statements...)
			e.run("INSERT INTO door VALUES (2, 10)")
			e.tc.rollback(x)
			assert.Equal(t, "1|10\n2|20\n", e.dump("SELECT * FROM badge ORDER BY id"), c.statements)
			assert.Equal(t, "1|"+c.code+"\n2|20\n", e.dump("SELECT * FROM door ORDER BY id"), c.statements)
		}
	}
}

// If a unique value has moved from one row to another, a rollback returns it to the first row.
func TestUniqueKeysThatMoved(t *testing.T) {
	unique := "CREATE TABLE t (id INTEGER NOT NULL PRIMARY KEY, u INTEGER NOT NULL, UNIQUE (u))"
	rows := "INSERT INTO t VALUES (1, 30), (2, 29), (3, 28), (4, 27), (5, 10), (6, 9), (7, 8)"
	onEachDatabase(t, settings{}, []string{unique, rows}, func(t *testing.T, e *env) {
		before := e.dump("SELECT * FROM t ORDER BY id")
		ctx, x := e.global()
		e.exec(ctx, "UPDATE t SET u = u + 1")
		e.tc.rollback(x)
		assert.Equal(t, before, e.dump("SELECT * FROM t ORDER BY id"))
		assert.Equal(t, "0", e.undoRows())
	})
	t.Run("swapped", func(t *testing.T) {
		e := onPostgres(t, settings{}, "CREATE TABLE t (id INT PRIMARY KEY, u INT UNIQUE DEFERRABLE)", "INSERT INTO t VALUES (1, 1), (2, 2)")
		ctx, x := e.global()
		e.exec(ctx, "UPDATE t SET u = 3 - u")
		e.tc.rollback(x)
		assert.Equal(t, "1|1\n2|2\n", e.dump("SELECT * FROM t ORDER BY id"))
	})
}

// Equal numbers, such as 1.5 and 1.50, may still look different to a program.
func TestARollbackRestoresTheFormOfANumber(t *testing.T) {
	e := onPostgres(t, settings{}, "CREATE TABLE price (id INT PRIMARY KEY, n numeric, f float8)", "INSERT INTO price VALUES (1, 1.50, 0)")
	for _, statement := range []string{
		"UPDATE price SET n = 1.5", "UPDATE price SET f = '-0'", "INSERT INTO price VALUES (1) ON CONFLICT (id) DO UPDATE SET n = 1.5",
	} {
		ctx, x := e.global()
		e.exec(ctx, statement)
		e.tc.rollback(x)
		require.Equal(t, "1.50|0\n", e.dump("SELECT n::text, f::text FROM price"), statement)
	}
}
