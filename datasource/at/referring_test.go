package at_test

import (
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
)

var withForeignKeys = settings{dsnSuffix: "&_pragma=foreign_keys(1)"}

// The rollback cannot delete the new row while a row that the same statement has changed still refers to it.
func TestAnUpsertMakesARowReferToANewOne(t *testing.T) {
	onEachDatabase(t, withForeignKeys, family, func(t *testing.T, e *env) {
		before := e.familyRows()
		for table, column := range map[string]string{"category": "parent", "staff": "boss"} {
			update := "ON CONFLICT (id) DO UPDATE SET " + column + " = excluded." + column
			if e.dialect == schema.MySQL {
				update = "ON DUPLICATE KEY UPDATE " + column + " = VALUES(" + column + ")"
			}
			ctx, x := e.global()
			e.exec(ctx, "INSERT INTO "+table+" VALUES (10, NULL), (2, 10) "+update)
			e.tc.rollback(x)
			require.Equal(t, before, e.familyRows(), table)
		}
	})
}

// ON DELETE SET DEFAULT would change the child's primary key. A rollback would insert the row again under its old key,
// and leave a copy under the new key.
func TestADefaultInAPrimaryKeyIsRefused(t *testing.T) {
	ddl := []string{"CREATE TABLE parent (id INTEGER PRIMARY KEY)", "INSERT INTO parent VALUES (0), (2)",
		"CREATE TABLE child (item INTEGER NOT NULL, p INTEGER NOT NULL DEFAULT 0 REFERENCES parent (id) ON DELETE SET DEFAULT, PRIMARY KEY (item, p))",
		"INSERT INTO child VALUES (7, 2)"}
	for _, e := range []*env{openPostgres(t, settings{}, ddl), onSQLite(t, withForeignKeys, ddl...)} {
		ctx, _ := e.global()
		_, err := e.db.ExecContext(ctx, "DELETE FROM parent WHERE id = 2")
		require.ErrorIs(t, err, sqlparse.ErrUnsupported)
		assert.Equal(t, "7|2\n", e.dump("SELECT item, p FROM child"))
	}
}

// Undoing the parent's change would cascade to some of the child rows, and the other child rows would then look as if
// another writer had changed them.
func TestRowsThatFollowAndRowsThatLoseTheirReference(t *testing.T) {
	ddl := []string{"CREATE TABLE parent (id INTEGER PRIMARY KEY, code VARCHAR(9) UNIQUE)", "INSERT INTO parent VALUES (1, 'a')",
		"CREATE TABLE child (id INTEGER PRIMARY KEY, owner VARCHAR(9), watcher VARCHAR(9), " +
			"FOREIGN KEY (owner) REFERENCES parent (code) ON UPDATE CASCADE, FOREIGN KEY (watcher) REFERENCES parent (code) ON UPDATE SET NULL)",
		"INSERT INTO child VALUES (1, 'a', NULL), (2, NULL, 'a')"}
	onEachDialect(t, withForeignKeys, ddl, func(t *testing.T, e *env) {
		const change = "UPDATE parent SET code = 'b' WHERE id = 1"
		before := e.dump("SELECT * FROM child ORDER BY id")
		ctx, x := e.global()
		e.exec(ctx, "UPDATE parent SET code = 'a' WHERE id = 1") // This changes no child row.
		_, err := e.db.ExecContext(ctx, change)
		require.ErrorIs(t, err, sqlparse.ErrUnsupported)
		e.exec(ctx, "UPDATE child SET watcher = NULL WHERE watcher = 'a'") // as the error advises
		e.exec(ctx, change)
		e.tc.rollback(x)
		assert.Equal(t, before, e.dump("SELECT * FROM child ORDER BY id"))
	})
}

// An ORM assigns all columns, including unchanged ones.
func TestOnlyOneOfTwoForeignKeysActs(t *testing.T) {
	ddl := []string{"CREATE TABLE parent (id INTEGER PRIMARY KEY, code VARCHAR(9) UNIQUE, mail VARCHAR(9) UNIQUE)", "INSERT INTO parent VALUES (1, 'a', 'm')",
		"CREATE TABLE child (id INTEGER PRIMARY KEY, owner VARCHAR(9), watcher VARCHAR(9), " +
			"FOREIGN KEY (owner) REFERENCES parent (code) ON UPDATE CASCADE, FOREIGN KEY (watcher) REFERENCES parent (mail) ON UPDATE SET NULL)",
		"INSERT INTO child VALUES (1, 'a', 'm')"}
	onEachDialect(t, withForeignKeys, ddl, func(t *testing.T, e *env) {
		for _, values := range []string{"code = 'b', mail = 'm'", "code = 'a', mail = 'n'"} {
			ctx, x := e.global()
			e.exec(ctx, "UPDATE parent SET "+values+" WHERE id = 1")
			e.tc.rollback(x)
			assert.Equal(t, "1|a|m\n", e.dump("SELECT * FROM child"), values)
		}
	})
}

// With deferred constraints, a child row may get its reference before the parent row exists. Undoing the parent first
// would fire the foreign key's action on the branch's own rows.
func TestAChildIsWrittenBeforeItsParent(t *testing.T) {
	const newAuthor = "INSERT INTO author VALUES (7, 'new', NULL)"
	programs := map[string][]string{
		"inserted":          {"INSERT INTO article VALUES (70, 7, NULL, 0)", newAuthor},
		"then updated":      {"INSERT INTO article VALUES (70, 7, NULL, 0)", "UPDATE article SET n = 1 WHERE id = 70", newAuthor},
		"moved":             {"UPDATE article SET author = 7 WHERE id = 10", newAuthor},
		"a cycle":           {"INSERT INTO article VALUES (70, 7, NULL, 0)", "INSERT INTO author VALUES (7, 'new', 70)"},
		"a grandchild":      {"INSERT INTO remark VALUES (700, 70)", "INSERT INTO article VALUES (70, 7, NULL, 0)", newAuthor},
		"a new name":        {"INSERT INTO article VALUES (70, 1, 'new', 0)", "UPDATE author SET name = 'new' WHERE id = 1"},
		"the former name":   {"INSERT INTO article VALUES (70, 1, 'old', 0)", "UPDATE author SET name = 'new' WHERE id = 1"},
		"a replaced parent": {"DELETE FROM author WHERE id = 1", "INSERT INTO article VALUES (70, 1, NULL, 0)", "INSERT INTO author VALUES (1, 'new', NULL)"},
	}
	for _, action := range []string{"SET NULL", "CASCADE"} {
		acts := " ON DELETE " + action + " ON UPDATE " + action + " DEFERRABLE"
		e := onPostgres(t, settings{},
			"CREATE TABLE author (id INT PRIMARY KEY, name TEXT UNIQUE, best INT)",
			"CREATE TABLE article (id INT PRIMARY KEY, author INT REFERENCES author"+acts+", signed TEXT REFERENCES author (name)"+acts+", n INT)",
			"CREATE TABLE remark (id INT PRIMARY KEY, article INT REFERENCES article"+acts+")",
			"ALTER TABLE author ADD FOREIGN KEY (best) REFERENCES article"+acts,
			"INSERT INTO author VALUES (1, 'old', NULL)", "INSERT INTO article VALUES (10, 1, NULL, 0)", "INSERT INTO remark VALUES (100, 10)")
		all := func() string {
			return e.dump("SELECT * FROM author ORDER BY id") + e.dump("SELECT * FROM article ORDER BY id") + e.dump("SELECT * FROM remark ORDER BY id")
		}
		before := all()
		for name, statements := range programs {
			t.Log(action, name)
			ctx, x := e.global()
			require.NoError(t, e.transact(ctx, append([]string{"SET CONSTRAINTS ALL DEFERRED"}, statements...)...))
			e.tc.rollback(x)
			require.Equal(t, before, all())
		}
	}
}
