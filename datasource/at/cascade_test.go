package at_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
	"github.com/qiao-tx/qiao/protocol"
)

// family has foreign keys of every kind, over several levels and back to their own table.
var family = []string{
	"CREATE TABLE parent (id INTEGER NOT NULL PRIMARY KEY, code VARCHAR(9) UNIQUE, v INTEGER)",
	"CREATE TABLE child (id INTEGER NOT NULL PRIMARY KEY, parent INTEGER, code VARCHAR(9), FOREIGN KEY (parent) REFERENCES parent (id) ON DELETE CASCADE, " +
		"FOREIGN KEY (code) REFERENCES parent (code) ON DELETE SET NULL ON UPDATE CASCADE)",
	"CREATE TABLE grandchild (id INTEGER NOT NULL PRIMARY KEY, parent INTEGER, child INTEGER, FOREIGN KEY (child) REFERENCES child (id) ON DELETE CASCADE, " +
		"FOREIGN KEY (parent) REFERENCES parent (id) ON DELETE CASCADE)",
	"CREATE TABLE note (id INTEGER NOT NULL PRIMARY KEY, grandchild INTEGER DEFAULT NULL, FOREIGN KEY (grandchild) REFERENCES grandchild (id) ON DELETE SET NULL)",
	"INSERT INTO parent VALUES (1, 'a', 1), (2, 'b', 2), (3, 'c', 3), (4, NULL, 4)",
	"INSERT INTO child VALUES (1, 1, 'a'), (2, 1, 'b'), (3, 2, 'a'), (4, NULL, NULL)",
	"INSERT INTO grandchild VALUES (1, 1, 1), (2, 2, 1), (3, 2, 4), (4, NULL, 3)",
	"INSERT INTO note VALUES (1, 1), (2, 4), (3, NULL)",
	"CREATE TABLE category (id INTEGER NOT NULL PRIMARY KEY, parent INTEGER, FOREIGN KEY (parent) REFERENCES category (id) ON DELETE CASCADE)",
	"INSERT INTO category VALUES (1, NULL)", "INSERT INTO category VALUES (2, 1)", "INSERT INTO category VALUES (3, 2)",
	"INSERT INTO category VALUES (4, 3)", "INSERT INTO category VALUES (5, NULL)",
	"CREATE TABLE staff (id INTEGER NOT NULL PRIMARY KEY, boss INTEGER, FOREIGN KEY (boss) REFERENCES staff (id) ON DELETE SET NULL)",
	"INSERT INTO staff VALUES (1, NULL)", "INSERT INTO staff VALUES (2, 1)", "INSERT INTO staff VALUES (3, 1)",
}

func (e *env) familyRows() string {
	all := ""
	for _, table := range []string{"parent", "child", "grandchild", "note", "category", "staff"} {
		all += table + "\n" + e.dump("SELECT * FROM "+table+" ORDER BY id")
	}
	return all
}

// A rollback also restores the rows that foreign keys have deleted or changed.
func TestForeignKeysChangeRowsAlong(t *testing.T) {
	onEachDatabase(t, settings{dsnSuffix: "&_pragma=foreign_keys(1)"}, family, func(t *testing.T, e *env) {
		before := e.familyRows()
		for _, statement := range []string{
			"DELETE FROM parent WHERE id = 3",
			"DELETE FROM parent WHERE id = 4",
			"DELETE FROM parent WHERE id = 1",
			"DELETE FROM parent",
			"UPDATE parent SET code = 'x' WHERE id = 1",
			"UPDATE parent SET id = 1, code = 'a', v = 7 WHERE id = 1",
			"DELETE FROM child",
			"DELETE FROM category WHERE id = 2",
			"DELETE FROM category WHERE id IN (1, 3)",
			"DELETE FROM category",
			"DELETE FROM staff WHERE id = 1",
			"DELETE FROM staff",
		} {
			tx, err := e.plain.Begin()
			require.NoError(t, err)
			result, err := tx.Exec(statement)
			require.NoError(t, err)
			want, err := result.RowsAffected()
			require.NoError(t, err)
			require.NoError(t, tx.Rollback())

			ctx, x := e.global()
			result, err = e.db.ExecContext(ctx, statement)
			require.NoError(t, err, statement)
			got, err := result.RowsAffected()
			require.NoError(t, err)
			assert.Equal(t, want, got, statement)
			assert.NotEqual(t, before, e.familyRows(), statement)
			e.tc.rollback(x)
			require.Equal(t, before, e.familyRows(), statement)
			assert.Equal(t, "0", e.undoRows())
		}
	})
}

// Rows of two tables may refer to each other, in a chain or in a cycle.
func TestForeignKeysInACircle(t *testing.T) {
	tables := []string{"CREATE TABLE a (id INTEGER NOT NULL PRIMARY KEY, b INTEGER)",
		"CREATE TABLE b (id INTEGER NOT NULL PRIMARY KEY, a INTEGER, FOREIGN KEY (a) REFERENCES a (id) ON DELETE CASCADE)"}
	circle := "ALTER TABLE a ADD FOREIGN KEY (b) REFERENCES b (id) ON DELETE CASCADE"
	check := func(t *testing.T, e *env) {
		for _, rows := range []string{"INSERT INTO a VALUES (1, NULL), (2, NULL), (3, NULL), (4, NULL)", "INSERT INTO b VALUES (1, 1), (2, 2), (4, 4)",
			"UPDATE a SET b = 1 WHERE id = 2", "UPDATE a SET b = 2 WHERE id = 3", "UPDATE a SET b = 4 WHERE id = 4"} {
			e.run(rows)
		}
		all := func() string { return e.dump("SELECT * FROM a ORDER BY id") + e.dump("SELECT * FROM b ORDER BY id") }
		before := all()
		for _, statement := range []string{"DELETE FROM a WHERE id = 1", "DELETE FROM a WHERE id = 4", "DELETE FROM a WHERE id IN (1, 3)", "DELETE FROM b", "DELETE FROM a"} {
			ctx, x := e.global()
			e.exec(ctx, "UPDATE a SET b = NULL WHERE id = 3")
			e.exec(ctx, statement)
			e.tc.rollback(x)
			require.Equal(t, before, all(), statement)
		}
	}
	onMySQL(t, settings{}, append(slices.Clone(tables), circle), check)
	t.Run("PostgreSQL", func(t *testing.T) { check(t, onPostgres(t, settings{}, append(slices.Clone(tables), circle)...)) })
	t.Run("SQLite", func(t *testing.T) {
		check(t, onSQLite(t, settings{dsnSuffix: "&_pragma=foreign_keys(1)"}, strings.Replace(tables[0], "b INTEGER", "b INTEGER REFERENCES b (id) ON DELETE CASCADE", 1), tables[1]))
	})
}

// A rollback must not delete an inserted row if that would cascade to another writer's rows.
func TestRowsThatReferToNewOnesAreKept(t *testing.T) {
	onEachDatabase(t, settings{dsnSuffix: "&_pragma=foreign_keys(1)"}, family, func(t *testing.T, e *env) {
		before := e.familyRows()
		ctx, x := e.global()
		e.exec(ctx, "INSERT INTO parent VALUES (9, 'z', 9)")
		e.exec(ctx, "INSERT INTO category VALUES (8, NULL), (9, 8)")
		e.run("INSERT INTO child VALUES (9, 9, NULL)")
		branch := e.tc.branchesOf(x)[0]
		status, err := e.connector.Resource().Rollback(t.Context(), branch)
		require.ErrorContains(t, err, "1 rows of table child refer to its rows")
		assert.Equal(t, protocol.BranchPhaseTwoRollbackFailedRetryable, status)
		e.run("DELETE FROM child WHERE id = 9")
		e.tc.rollback(x)
		assert.Equal(t, before, e.familyRows())
	})
}

// A foreign key may refer to a generated column, which undo records do not contain.
func TestRowsThatReferToAComputedColumnOfNewOnes(t *testing.T) {
	onEachDatabase(t, settings{dsnSuffix: "&_pragma=foreign_keys(1)"}, []string{
		"CREATE TABLE parent (id INTEGER NOT NULL PRIMARY KEY, n INTEGER, code INTEGER GENERATED ALWAYS AS (n * 2) STORED UNIQUE)",
		"CREATE TABLE child (id INTEGER NOT NULL PRIMARY KEY, code INTEGER, FOREIGN KEY (code) REFERENCES parent (code) ON DELETE CASCADE)",
	}, func(t *testing.T, e *env) {
		ctx, x := e.global()
		e.exec(ctx, "INSERT INTO parent (id, n) VALUES (1, 4)")
		e.run("INSERT INTO child VALUES (7, 8)")
		_, err := e.connector.Resource().Rollback(t.Context(), e.tc.branchesOf(x)[0])
		require.ErrorContains(t, err, "1 rows of table child refer to its rows")
		e.run("DELETE FROM child")
		e.tc.rollback(x)
		assert.Empty(t, e.dump("SELECT * FROM parent"))
	})
}

// On PostgreSQL, a DELETE may select its rows by joining other tables.
func TestForeignKeysOfRowsChosenByAnotherTable(t *testing.T) {
	e := onPostgres(t, settings{}, family...)
	before := e.familyRows()
	ctx, x := e.global()
	e.exec(ctx, "DELETE FROM parent AS p USING staff s, note AS n WHERE s.id = p.id AND n.id = s.id AND p.v < $1", 3)
	assert.Equal(t, "3\n4\n", e.dump("SELECT id FROM parent ORDER BY id"))
	e.tc.rollback(x)
	assert.Equal(t, before, e.familyRows())
}

// A REPLACE deletes rows, and the delete cascades to the referring rows. MySQL 9.6 and later keep the referring rows,
// so some of these statements cannot be undone there.
func TestForeignKeysUnderUpserts(t *testing.T) {
	onEachDatabase(t, settings{dsnSuffix: "&_pragma=foreign_keys(1)", newest: true}, family, func(t *testing.T, e *env) {
		before := e.familyRows()
		statements := []string{
			"REPLACE INTO parent (id, code, v) VALUES (1, 'a', 9)", "REPLACE INTO parent (id, code, v) VALUES (1, 'new', 9)", "REPLACE INTO parent (id) VALUES (1), (2)",
			"REPLACE INTO parent (id, code, v) VALUES (1, 'b', 9)",
			"REPLACE INTO parent (id, code, v) VALUES (1, 'b', 9), (2, 'a', 8)", // each has the unique value of the other then
		}
		refused := len(statements)
		if e.dialect == schema.MySQL && e.dump("SHOW VARIABLES LIKE 'innodb_native_foreign_keys'") != "" {
			refused = 3
		}
		if e.dialect == schema.PostgreSQL {
			statements = []string{"INSERT INTO parent VALUES (1, 'new', 9) ON CONFLICT (id) DO UPDATE SET code = excluded.code"}
		}
		for i, statement := range statements {
			ctx, x := e.global()
			_, err := e.db.ExecContext(ctx, statement)
			if i >= refused {
				require.ErrorIs(t, err, sqlparse.ErrUnsupported, statement)
			} else {
				require.NoError(t, err, statement)
			}
			e.tc.rollback(x)
			assert.Equal(t, before, e.familyRows(), statement)
		}
	})
}

// A rollback must not restore a value if that would clear the foreign key of another writer's row.
func TestRowsThatReferToNewValuesAreKept(t *testing.T) {
	onEachDatabase(t, settings{dsnSuffix: "&_pragma=foreign_keys(1)"}, []string{
		"CREATE TABLE parent (id INTEGER NOT NULL PRIMARY KEY, code VARCHAR(9) UNIQUE)", "INSERT INTO parent VALUES (1, 'a'), (2, 'b')",
		"CREATE TABLE child (id INTEGER NOT NULL PRIMARY KEY, code VARCHAR(9), FOREIGN KEY (code) REFERENCES parent (code) ON UPDATE SET NULL)",
		"INSERT INTO child VALUES (1, 'a'), (2, 'b')",
	}, func(t *testing.T, e *env) {
		ctx, x := e.global()
		e.exec(ctx, "UPDATE parent SET code = 'x' WHERE id = 1")
		e.run("INSERT INTO child VALUES (3, 'x')")
		status, err := e.connector.Resource().Rollback(t.Context(), e.tc.branchesOf(x)[0])
		assert.Equal(t, "3|x\n", e.dump("SELECT * FROM child WHERE id = 3"))
		require.ErrorContains(t, err, "1 rows of table child refer to its new values")
		assert.Equal(t, protocol.BranchPhaseTwoRollbackFailedRetryable, status)
		e.run("DELETE FROM child WHERE id = 3")
		e.tc.rollback(x)
		assert.Equal(t, "1|a\n2|b\n", e.dump("SELECT * FROM child ORDER BY id"))
	})
}

// Rows of one table may refer to each other by values that a statement changes.
func TestForeignKeysWithinTheChangedRows(t *testing.T) {
	check := func(t *testing.T, e *env, next string) {
		all := "SELECT * FROM staff ORDER BY id"
		for _, action := range []string{"SET NULL", "CASCADE"} {
			for _, statement := range []string{
				"UPDATE staff SET code = code || 'x'", "UPDATE staff SET code = " + next,
				"INSERT INTO staff (id, code) VALUES (1, 'y'), (2, 'c') ON CONFLICT (id) DO UPDATE SET code = excluded.code",
			} {
				e.exec(t.Context(), "DROP TABLE IF EXISTS staff") // the schemas are read again
				e.run("CREATE TABLE staff (id INTEGER NOT NULL PRIMARY KEY, code VARCHAR(9) UNIQUE, boss VARCHAR(9) REFERENCES staff (code) ON UPDATE " + action + ")")
				e.run("INSERT INTO staff VALUES (1, 'd', NULL), (2, 'c', 'd'), (3, 'b', 'c'), (4, 'a', 'd')")
				before := e.dump(all)
				ctx, x := e.global()
				e.exec(ctx, statement)
				assert.NotEqual(t, before, e.dump(all))
				e.tc.rollback(x)
				require.Equal(t, before, e.dump(all), action+": "+statement)
			}
		}
	}
	t.Run("SQLite", func(t *testing.T) {
		check(t, onSQLite(t, settings{dsnSuffix: "&_pragma=foreign_keys(1)"}), "char(unicode(code) + 1)")
	})
	t.Run("PostgreSQL", func(t *testing.T) { check(t, onPostgres(t, settings{}), "chr(ascii(code) + 1)") })
}
