package at_test

import (
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/datasource/sqlparse"
)

// If a statement would make the database change rows that no image shows, AT refuses it before it runs.
func TestChangesThatNoImageShowsAreRefused(t *testing.T) {
	shared := []string{
		"CREATE TABLE owner (id INTEGER NOT NULL PRIMARY KEY)",
		"CREATE TABLE plain (id INTEGER NOT NULL PRIMARY KEY)",
		"CREATE TABLE referrer (id INTEGER NOT NULL PRIMARY KEY, plain INTEGER, FOREIGN KEY (plain) REFERENCES plain (id))",
		"CREATE TABLE audited (id INTEGER NOT NULL PRIMARY KEY, v INTEGER, owner INTEGER, FOREIGN KEY (owner) REFERENCES owner (id) ON DELETE CASCADE)", "CREATE TABLE trail (v INTEGER)",
		"INSERT INTO owner VALUES (1)", "INSERT INTO plain VALUES (1)", "INSERT INTO audited VALUES (1, 1, 1)",
	}
	allowed := []string{"INSERT INTO owner VALUES (2)", "DELETE FROM owner WHERE id = 2", "DELETE FROM plain"}
	refused := map[string]string{
		"DELETE FROM owner":                     "trigger watch",
		"INSERT INTO audited VALUES (2, 2, 1)":  "trigger watch",
		"DELETE FROM audited":                   "trigger watch",
		"UPDATE audited SET v = 2 WHERE id = 1": "trigger watch",
	}
	check := func(t *testing.T, e *env, allowed []string, refused map[string]string) {
		ctx, x := e.global()
		for statement, reason := range refused {
			_, err := e.db.ExecContext(ctx, statement)
			require.ErrorIs(t, err, sqlparse.ErrUnsupported, statement)
			assert.ErrorContains(t, err, reason)
		}
		assert.Empty(t, e.tc.branchesOf(x))
		for _, statement := range allowed {
			e.exec(ctx, statement)
		}
		e.tc.rollback(x)
		assert.Equal(t, "1|1|1\n", e.dump("SELECT * FROM audited"))
	}
	onMySQL(t, settings{}, append(slices.Clone(shared), "CREATE TABLE untold (id INT PRIMARY KEY) ENGINE = MyISAM",
		"CREATE TRIGGER watch AFTER DELETE ON audited FOR EACH ROW INSERT INTO trail VALUES (OLD.v)"), func(t *testing.T, e *env) {
		here := map[string]string{"INSERT INTO untold VALUES (1)": "MyISAM has no transactions"}
		maps.Copy(here, refused)
		delete(here, "UPDATE audited SET v = 2 WHERE id = 1") // No trigger fires on UPDATE here.
		check(t, e, append(slices.Clone(allowed), "UPDATE audited SET v = 2 WHERE id = 1"), here)
	})
	t.Run("SQLite", func(t *testing.T) {
		e := onSQLite(t, settings{dsnSuffix: "&_pragma=foreign_keys(1)"}, append(slices.Clone(shared),
			"CREATE TRIGGER watch AFTER UPDATE ON audited BEGIN INSERT INTO trail VALUES (1); END",
			"CREATE TRIGGER watch_too AFTER DELETE ON audited BEGIN INSERT INTO trail VALUES (1); END",
			"CREATE TABLE replacing (id INTEGER PRIMARY KEY, v UNIQUE ON CONFLICT REPLACE)")...)
		here := map[string]string{"INSERT INTO replacing VALUES (1, 1)": "ON CONFLICT REPLACE"}
		maps.Copy(here, refused)
		check(t, e, allowed, here)
	})
	t.Run("SQLite without foreign keys", func(t *testing.T) {
		e := onSQLite(t, settings{}, shared...)
		check(t, e, []string{"DELETE FROM owner"}, nil)
	})
}

// While pt-online-schema-change rebuilds a table, its triggers copy each change into the new table.
func TestATableThatIsRebuiltByTriggers(t *testing.T) {
	onMySQL(t, settings{}, []string{
		"CREATE TABLE item (id INT PRIMARY KEY, n INT)", "INSERT INTO item VALUES (1, 1), (2, 2)", "CREATE TABLE _item_new LIKE item", "INSERT INTO _item_new SELECT * FROM item",
		"CREATE TRIGGER pt_osc_shop_item_del AFTER DELETE ON item FOR EACH ROW DELETE IGNORE FROM _item_new WHERE _item_new.id <=> OLD.id",
		"CREATE TRIGGER pt_osc_shop_item_ins AFTER INSERT ON item FOR EACH ROW REPLACE INTO _item_new (id, n) VALUES (NEW.id, NEW.n)",
		"CREATE TRIGGER pt_osc_shop_item_upd AFTER UPDATE ON item FOR EACH ROW BEGIN DELETE IGNORE FROM _item_new WHERE !(OLD.id <=> NEW.id) AND _item_new.id <=> OLD.id; REPLACE INTO _item_new (id, n) VALUES (NEW.id, NEW.n); END",
	}, func(t *testing.T, e *env) {
		ctx, x := e.global()
		e.exec(ctx, "UPDATE item SET n = 7 WHERE id = 1")
		e.exec(ctx, "DELETE FROM item WHERE id = 2")
		e.exec(ctx, "INSERT INTO item VALUES (3, 3)")
		require.Equal(t, "1|7\n3|3\n", e.dump("SELECT * FROM _item_new ORDER BY id"))
		e.tc.rollback(x)
		for _, table := range []string{"item", "_item_new"} {
			require.Equal(t, "1|1\n2|2\n", e.dump("SELECT * FROM "+table+" ORDER BY id"))
		}
	})
}

// A table in another database may have a foreign key to this database. A DELETE would cascade to its rows, and no image
// would show them.
func TestCascadesIntoOtherDatabases(t *testing.T) {
	onMySQL(t, settings{}, []string{"CREATE TABLE parent (id INT PRIMARY KEY)", "INSERT INTO parent VALUES (1)"}, func(t *testing.T, e *env) {
		here := strings.TrimSpace(e.dump("SELECT DATABASE()"))
		other := here + "_other"
		e.run("CREATE DATABASE " + other)
		t.Cleanup(func() { e.run("DROP DATABASE " + other) })
		e.run("CREATE TABLE " + other + ".child (id INT PRIMARY KEY, parent INT, FOREIGN KEY (parent) REFERENCES " + here + ".parent (id) ON DELETE CASCADE)")
		e.run("INSERT INTO " + other + ".child VALUES (1, 1)")
		ctx, _ := e.global()
		_, err := e.db.ExecContext(ctx, "DELETE FROM parent")
		require.ErrorIs(t, err, sqlparse.ErrUnsupported)
		require.ErrorContains(t, err, "rows of table "+other+".child refer to rows of table parent")
		assert.Equal(t, "1\n", e.dump("SELECT id FROM "+other+".child"))
	})
}
