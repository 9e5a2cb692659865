package at_test

import (
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/datasource/at"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/rm"
)

// A unique value that a global transaction has released or taken stays locked until that transaction ends, because its
// rollback needs the value.
func TestUniqueValuesAreLocked(t *testing.T) {
	impatient := settings{config: func(c *at.Config) { c.LockWait, c.HoldWait = 1, 1 }}
	onEachDatabase(t, impatient, nil, func(t *testing.T, e *env) {
		folds := map[schema.Dialect]string{schema.MySQL: " COLLATE utf8mb4_general_ci", schema.SQLite: " COLLATE NOCASE"}[e.dialect]
		e.run("CREATE TABLE account (id INTEGER NOT NULL PRIMARY KEY, email VARCHAR(40)" + folds + ", branch INTEGER, number INTEGER, v INTEGER, UNIQUE (email), UNIQUE (branch, number))")
		e.run("INSERT INTO account VALUES (1, 'ann', 1, 1, 0), (2, 'bob', 1, 2, 0), (3, NULL, NULL, 3, 0)")
		all := "SELECT * FROM account ORDER BY id"
		before := e.dump(all)
		taken := "ann"
		if folds != "" {
			taken = "ANN"
		}
		for _, c := range []struct{ first, second, free string }{
			{"DELETE FROM account WHERE id = 1", "INSERT INTO account (id, email) VALUES (9, '" + taken + "')", "INSERT INTO account (id, email) VALUES (9, 'eve')"},
			{"UPDATE account SET email = 'carl' WHERE id = 1", "UPDATE account SET email = 'ann' WHERE id = 2", "UPDATE account SET email = 'dan' WHERE id = 2"},
			{"UPDATE account SET number = 7 WHERE id = 1", "INSERT INTO account (id, branch, number) VALUES (9, 1, 1)", "INSERT INTO account (id, branch, number) VALUES (9, 2, 1)"},
			{"DELETE FROM account WHERE id = 3", "", "INSERT INTO account (id, email, number) VALUES (9, NULL, 3)"},
		} {
			first, x := e.global()
			e.exec(first, c.first)
			second, y := e.global()
			if c.second != "" {
				_, err := e.db.ExecContext(second, c.second)
				require.ErrorIs(t, err, rm.ErrLockConflict, c.second)
			}
			e.exec(second, c.free)
			e.tc.rollback(x)
			e.tc.rollback(y)
			if c.second != "" {
				third, z := e.global()
				_, err := e.db.ExecContext(third, c.second)
				require.Error(t, err, "the value is taken again")
				require.NotErrorIs(t, err, rm.ErrLockConflict)
				e.tc.rollback(z)
			}
			require.Equal(t, before, e.dump(all))
		}
		ctx, x := e.global()
		e.exec(ctx, "UPDATE account SET v = 1, email = 'ann' WHERE id = 1")
		assert.Equal(t, []string{"account:1"}, e.tc.lockKeys(x), "an UPDATE that keeps the values locks the row only")
	})
}

// Rows can enter and leave a partial index, for example through soft deletes.
func TestPartialUniqueIndexes(t *testing.T) {
	check := func(t *testing.T, e *env) {
		e.run("CREATE TABLE account (id INTEGER NOT NULL PRIMARY KEY, email VARCHAR(40), deleted INTEGER, v INTEGER)")
		e.run("CREATE UNIQUE INDEX living ON account (email) WHERE deleted IS NULL")
		e.run("INSERT INTO account VALUES (1, 'ann', NULL, 0)")
		first, x := e.global()
		e.exec(first, "UPDATE account SET deleted = 1 WHERE id = 1")
		second, _ := e.global()
		_, err := e.db.ExecContext(second, "INSERT INTO account VALUES (2, 'ann', NULL, 0)")
		require.ErrorIs(t, err, rm.ErrLockConflict)
		e.tc.rollback(x)
		assert.Equal(t, "1|ann|<nil>|0\n", e.dump("SELECT * FROM account"))
	}
	impatient := settings{config: func(c *at.Config) { c.LockWait, c.HoldWait = 1, 1 }}
	t.Run("PostgreSQL", func(t *testing.T) { check(t, onPostgres(t, impatient)) })
	t.Run("SQLite", func(t *testing.T) { check(t, onSQLite(t, impatient)) })
}

// A unique index may include generated columns, as in tables with soft deletes.
func TestUniqueValuesThatTheDatabaseComputesAreLocked(t *testing.T) {
	impatient := settings{config: func(c *at.Config) { c.LockWait, c.HoldWait = 1, 1 }}
	onEachDatabase(t, impatient, nil, func(t *testing.T, e *env) {
		e.run("CREATE TABLE account (id INTEGER NOT NULL PRIMARY KEY, email VARCHAR(40), gone INTEGER, " +
			"alive INTEGER GENERATED ALWAYS AS (CASE WHEN gone IS NULL THEN 1 END) STORED, UNIQUE (email, alive))")
		e.run("INSERT INTO account (id, email, gone) VALUES (1, 'ann', NULL), (2, 'ann', 1), (3, 'bob', 1)")
		all := "SELECT * FROM account ORDER BY id"
		before := e.dump(all)
		for _, statement := range []string{"DELETE FROM account WHERE id = 1", "UPDATE account SET gone = 5 WHERE id = 1", "UPDATE account SET email = 'eve' WHERE id = 1"} {
			first, x := e.global()
			e.exec(first, statement)
			second, y := e.global()
			for _, taken := range []string{"INSERT INTO account (id, email) VALUES (9, 'ann')", "UPDATE account SET gone = NULL WHERE id = 2"} {
				_, err := e.db.ExecContext(second, taken)
				require.ErrorIs(t, err, rm.ErrLockConflict, "%s, then %s", statement, taken)
			}
			e.exec(second, "INSERT INTO account (id, email, gone) VALUES (9, 'ann', 7)")
			e.exec(second, "UPDATE account SET gone = NULL WHERE id = 3")
			e.tc.rollback(x)
			e.tc.rollback(y)
			require.Equal(t, before, e.dump(all), statement)
		}
	})
}

// A MySQL index may cover only a prefix of each text, and a PostgreSQL index may treat NULLs as equal.
func TestUniqueValuesOfSpecialIndexesAreLocked(t *testing.T) {
	impatient := settings{config: func(c *at.Config) { c.LockWait, c.HoldWait = 1, 1 }}
	check := func(t *testing.T, e *env, first, second string) {
		before := e.dump("SELECT * FROM page ORDER BY id")
		ctx, x := e.global()
		e.exec(ctx, first)
		other, _ := e.global()
		_, err := e.db.ExecContext(other, second)
		require.ErrorIs(t, err, rm.ErrLockConflict)
		e.tc.rollback(x)
		require.Equal(t, before, e.dump("SELECT * FROM page ORDER BY id"))
	}
	onMySQL(t, impatient, []string{"CREATE TABLE page (id INT PRIMARY KEY, url VARCHAR(400), UNIQUE (url(3)))", "INSERT INTO page VALUES (1, 'abcd')"}, func(t *testing.T, e *env) {
		check(t, e, "DELETE FROM page", "INSERT INTO page VALUES (2, 'abcxy')")
	})
	t.Run("PostgreSQL", func(t *testing.T) {
		e := onPostgres(t, impatient, "CREATE TABLE page (id INT PRIMARY KEY, shop INT, url TEXT)")
		if versionOf(t, e) < 15 {
			return // Older versions have no NULLS NOT DISTINCT.
		}
		e.run("CREATE UNIQUE INDEX one ON page (shop, url) NULLS NOT DISTINCT")
		e.run("INSERT INTO page VALUES (1, 1, NULL)")
		check(t, e, "DELETE FROM page", "INSERT INTO page VALUES (2, 1, NULL)")
		ctx, x := e.global()
		e.exec(ctx, "INSERT INTO page VALUES (2, 1, NULL) ON CONFLICT (shop, url) DO UPDATE SET url = 'new'")
		e.tc.rollback(x)
		require.Equal(t, "1|1|<nil>\n", e.dump("SELECT * FROM page"))
	})
}

// A unique index may be on the lower-case form of a column.
func TestUniqueLowerCase(t *testing.T) {
	check := func(t *testing.T, e *env) {
		e.run("CREATE TABLE account (id INTEGER NOT NULL PRIMARY KEY, email VARCHAR(40))")
		e.run("CREATE UNIQUE INDEX any_case ON account (lower(email))")
		e.run("INSERT INTO account VALUES (1, 'ann')")
		first, x := e.global()
		e.exec(first, "DELETE FROM account")
		second, _ := e.global()
		_, err := e.db.ExecContext(second, "INSERT INTO account VALUES (2, 'Ann')")
		require.ErrorIs(t, err, rm.ErrLockConflict)
		e.tc.rollback(x)
		assert.Equal(t, "1|ann\n", e.dump("SELECT * FROM account"))
	}
	impatient := settings{config: func(c *at.Config) { c.LockWait, c.HoldWait = 1, 1 }}
	t.Run("PostgreSQL", func(t *testing.T) { check(t, onPostgres(t, impatient)) })
	t.Run("SQLite", func(t *testing.T) { check(t, onSQLite(t, impatient)) })
}
