package at_test

import (
	"strings"
	"testing"

	"github.com/go-sql-driver/mysql"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/datasource/at"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/protocol"
)

// createStampedTables creates three tables whose triggers write the current time into a row: item on UPDATE, birth on
// INSERT, and entry on both.
func createStampedTables(e *env) {
	e.run("CREATE TABLE item (id INTEGER NOT NULL PRIMARY KEY, v INTEGER, changed TIMESTAMP(6) NULL)")
	e.run("CREATE TABLE entry (id INTEGER NOT NULL PRIMARY KEY, v INTEGER, changed TIMESTAMP(6) NULL)")
	e.run("CREATE TABLE birth (id INTEGER NOT NULL PRIMARY KEY, v INTEGER, made TIMESTAMP(6) NULL)")
	old := "(1, 1, '2001-01-01 00:00:00'), (2, 2, '2002-02-02 00:00:00')"
	for _, table := range []string{"item", "entry", "birth"} {
		e.run("INSERT INTO " + table + " VALUES " + old)
	}
	if e.dialect == schema.MySQL {
		e.run("CREATE TRIGGER item_changed BEFORE UPDATE ON item FOR EACH ROW SET NEW.changed = NOW(6)")
		e.run("CREATE TRIGGER entry_changed BEFORE UPDATE ON entry FOR EACH ROW BEGIN SET NEW.changed = CURRENT_TIMESTAMP(6); END")
		e.run("CREATE TRIGGER entry_made BEFORE INSERT ON entry FOR EACH ROW BEGIN SET NEW.changed = SYSDATE(6); END")
		e.run("CREATE TRIGGER birth_made BEFORE INSERT ON birth FOR EACH ROW SET NEW.made = NOW(6)")
		return
	}
	e.run("CREATE FUNCTION touch() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN NEW.changed = clock_timestamp(); RETURN NEW; END $$")
	e.run("CREATE FUNCTION bear() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN NEW.made := now(); RETURN NEW; END $$")
	e.run("CREATE TRIGGER item_changed BEFORE UPDATE ON item FOR EACH ROW WHEN (OLD.* IS DISTINCT FROM NEW.*) EXECUTE FUNCTION touch()")
	e.run("CREATE TRIGGER entry_changed BEFORE INSERT OR UPDATE ON entry FOR EACH ROW EXECUTE FUNCTION touch()")
	e.run("CREATE TRIGGER birth_made BEFORE INSERT ON birth FOR EACH ROW EXECUTE FUNCTION bear()")
}

// onStamped runs a test on each database whose triggers can change the new row.
func onStamped(t *testing.T, s settings, test func(t *testing.T, e *env)) {
	t.Helper()
	parts := partsOnEach(s, nil, func(t *testing.T, e *env) {
		createStampedTables(e)
		test(t, e)
	})
	delete(parts, "SQLite")
	testenv.Together(t, parts)
}

// A trigger that only writes the current time into a changed row does not prevent a rollback, whatever the sequence of
// changes to undo.
func TestRowsThatTriggersStampAreRestored(t *testing.T) {
	onStamped(t, settings{}, func(t *testing.T, e *env) {
		for name, statements := range map[string][]string{
			"one update":                     {"UPDATE item SET v = 5 WHERE id = 1"},
			"two updates":                    {"UPDATE item SET v = 5 WHERE id = 1", "UPDATE item SET v = v + 1"},
			"updates to and fro":             {"UPDATE item SET v = 5", "UPDATE item SET v = id"},
			"an update without effect":       {"UPDATE item SET v = v", "UPDATE item SET v = 7 WHERE id = 1"},
			"an update of the time":          {"UPDATE item SET changed = '2003-03-03 00:00:00'", "UPDATE item SET v = 8"},
			"an update, then a delete":       {"UPDATE item SET v = 5", "UPDATE item SET v = 6", "DELETE FROM item WHERE id = 1"},
			"an insert":                      {"INSERT INTO item (id, v) VALUES (3, 3)"},
			"an insert, changed and deleted": {"INSERT INTO item (id, v) VALUES (3, 3)", "UPDATE item SET v = 4", "UPDATE item SET v = 5", "DELETE FROM item WHERE id = 3"},
			"a row deleted and made anew":    {"DELETE FROM item WHERE id = 1", "INSERT INTO item (id, v) VALUES (1, 9)", "UPDATE item SET v = 10"},
		} {
			for _, table := range []string{"item", "entry"} {
				for _, one := range []bool{false, true} {
					t.Run(name+" "+table, func(t *testing.T) {
						e.in(t)
						all := "SELECT id, v FROM " + table + " ORDER BY id"
						ctx, x := e.global()
						if one { // Run all statements in one local transaction.
							tx, err := e.db.BeginTx(ctx, nil)
							require.NoError(t, err)
							for _, s := range statements {
								_, err := tx.Exec(strings.ReplaceAll(s, "item", table))
								require.NoError(t, err, s)
							}
							require.NoError(t, tx.Commit())
						} else {
							for _, s := range statements {
								e.exec(ctx, strings.ReplaceAll(s, "item", table))
							}
						}
						e.tc.rollback(x)
						assert.Equal(t, "1|1\n2|2\n", e.dump(all))
						assert.Equal(t, "0", e.undoRows())
						e.tc.forget()
					})
				}
			}
		}
		e.in(t)
	})
}

// The check for dirty rows ignores the timestamp columns that triggers write, and compares all other columns.
func TestDirtyRowsThatTriggersStamp(t *testing.T) {
	onStamped(t, settings{}, func(t *testing.T, e *env) {
		ctx, x := e.global()
		e.exec(ctx, "UPDATE item SET v = 5 WHERE id = 1")
		branch := e.tc.branchesOf(x)[0]
		e.run("UPDATE item SET v = 6 WHERE id = 1")
		status, err := e.connector.Resource().Rollback(t.Context(), branch)
		assert.Equal(t, protocol.BranchPhaseTwoRollbackFailedUnretryable, status)
		require.ErrorIs(t, err, at.ErrDirty)
		require.ErrorContains(t, err, "row id=1, column v: expected 5, found 6")
		assert.NotContains(t, err.Error(), "changed before", "the time is no evidence")

		e.run("UPDATE item SET v = 5 WHERE id = 1") // Now only the timestamp differs.
		for range 2 {
			status, err = e.connector.Resource().Rollback(t.Context(), branch)
			require.NoError(t, err)
			assert.Equal(t, protocol.BranchPhaseTwoRollbacked, status)
			assert.Equal(t, "1|1\n2|2\n", e.dump("SELECT id, v FROM item ORDER BY id"))
		}
	})
}

// The check for dirty rows also ignores a column with ON UPDATE CURRENT_TIMESTAMP. A rollback restores that column's
// old value.
func TestDirtyRowsThatTellTheirTime(t *testing.T) {
	ddl := []string{
		"CREATE TABLE item (id INTEGER PRIMARY KEY, v INTEGER, changed TIMESTAMP(6) NULL ON UPDATE CURRENT_TIMESTAMP(6))",
		"INSERT INTO item VALUES (1, 1, '2001-01-01 00:00:00')",
	}
	onMySQL(t, settings{}, ddl, func(t *testing.T, e *env) {
		before := e.dump("SELECT * FROM item")
		ctx, x := e.global()
		e.exec(ctx, "UPDATE item SET v = 5")
		branch := e.tc.branchesOf(x)[0]
		e.run("UPDATE item SET v = 6")
		_, err := e.connector.Resource().Rollback(t.Context(), branch)
		require.ErrorIs(t, err, at.ErrDirty)
		assert.NotContains(t, err.Error(), "changed before", "the time is no evidence")

		e.run("UPDATE item SET v = 5")
		status, err := e.connector.Resource().Rollback(t.Context(), branch)
		require.NoError(t, err)
		assert.Equal(t, protocol.BranchPhaseTwoRollbacked, status)
		assert.Equal(t, before, e.dump("SELECT * FROM item"))
	})
}

// A migration may add a timestamp trigger while running services have the table's old definition cached.
func TestTriggersThatAreNewerThanTheKnownTable(t *testing.T) {
	parts := partsOnEach(settings{}, nil, func(t *testing.T, e *env) {
		e.run("CREATE TABLE item (id INTEGER NOT NULL PRIMARY KEY, v INTEGER, changed TIMESTAMP(6) NULL)")
		e.run("INSERT INTO item (id, v) VALUES (1, 1)")
		ctx, x := e.global()
		e.exec(ctx, "UPDATE item SET v = 2")
		if e.dialect == schema.MySQL {
			e.run("CREATE TRIGGER late BEFORE UPDATE ON item FOR EACH ROW SET NEW.changed = NOW(6)")
		} else {
			e.run("CREATE FUNCTION touch() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN NEW.changed = clock_timestamp(); RETURN NEW; END $$")
			e.run("CREATE TRIGGER late BEFORE UPDATE ON item FOR EACH ROW EXECUTE FUNCTION touch()")
		}
		e.exec(ctx, "UPDATE item SET v = 3")
		e.exec(ctx, "UPDATE item SET v = 4")
		e.tc.rollback(x)
		assert.Equal(t, "1|1\n", e.dump("SELECT id, v FROM item"))
	})
	delete(parts, "SQLite")
	testenv.Together(t, parts)
}

// Two global transactions change a row one after the other.
func TestTransactionsInTurnOnAStampedRow(t *testing.T) {
	onStamped(t, settings{}, func(t *testing.T, e *env) {
		first, x := e.global()
		e.exec(first, "UPDATE item SET v = 5")
		e.tc.rollback(x)
		second, y := e.global()
		e.exec(second, "UPDATE item SET v = 6")
		e.tc.commit(y)
		third, z := e.global()
		e.exec(third, "UPDATE item SET v = 7")
		e.exec(third, "UPDATE item SET v = 8")
		e.tc.rollback(z)
		assert.Equal(t, "1|6\n2|6\n", e.dump("SELECT id, v FROM item ORDER BY id"))
	})
}

// The rollback of a DELETE restores the row's old timestamp. If a trigger would overwrite the timestamp of the restored
// row, AT refuses the DELETE.
func TestDeletesFromStampedTables(t *testing.T) {
	onStamped(t, settings{}, func(t *testing.T, e *env) {
		all := e.dump("SELECT * FROM item ORDER BY id") + e.dump("SELECT * FROM birth ORDER BY id")
		ctx, x := e.global()
		e.exec(ctx, "DELETE FROM item")
		_, err := e.db.ExecContext(ctx, "DELETE FROM birth")
		require.ErrorIs(t, err, sqlparse.ErrUnsupported)
		require.ErrorContains(t, err, "the trigger birth_made would replace the value of the column made")
		e.exec(ctx, "INSERT INTO birth (id, v) VALUES (3, 3)")
		e.exec(ctx, "UPDATE birth SET v = 5")
		e.tc.rollback(x)
		assert.Equal(t, all, e.dump("SELECT * FROM item ORDER BY id")+e.dump("SELECT * FROM birth ORDER BY id"))
	})
}

// The user needs no privilege to write a column that a trigger sets. On MySQL, the user needs the TRIGGER privilege to
// see the trigger.
func TestStampedColumnsThatTheUserMayNotWrite(t *testing.T) {
	onStamped(t, settings{}, func(t *testing.T, e *env) {
		undoLog := "GRANT SELECT, INSERT, UPDATE, DELETE ON undo_log TO USER"
		item := "GRANT SELECT, INSERT, DELETE, UPDATE (v) ON item TO USER"
		if e.dialect == schema.PostgreSQL {
			undoLog += "; GRANT USAGE ON ALL SEQUENCES IN SCHEMA public TO USER"
		} else {
			item = strings.Replace(item, "SELECT", "SELECT, TRIGGER", 1)
		}
		grants := []string{undoLog, item}
		if e.dialect == schema.MySQL { // A DELETE needs a view of all foreign keys.
			grants = append(grants, "GRANT REFERENCES ON * TO USER")
		}
		limited := e.asUser(grants...)
		ctx, x := limited.global()
		limited.exec(ctx, "UPDATE item SET v = 5")
		limited.exec(ctx, "UPDATE item SET v = 6")
		limited.exec(ctx, "DELETE FROM item WHERE id = 1")
		limited.tc.rollback(x)
		assert.Equal(t, "1|1\n2|2\n", e.dump("SELECT id, v FROM item ORDER BY id"))
	})
}

// A trigger can change a row even if the statement assigns its old values, and that affects the count of changed rows.
func TestCountsOfStampedRows(t *testing.T) {
	for _, found := range []bool{false, true} {
		s := settings{dsn: func(c *mysql.Config) { c.ClientFoundRows = found }}
		onMySQL(t, s, nil, func(t *testing.T, e *env) {
			createStampedTables(e)
			e.run("CREATE TRIGGER birth_day BEFORE UPDATE ON birth FOR EACH ROW SET NEW.made = CURDATE()") // This value rarely changes.
			e.run("UPDATE birth SET v = v")
			for _, statement := range []string{
				"UPDATE birth SET v = v",
				"UPDATE birth SET v = 2",
				"UPDATE birth JOIN entry ON entry.id = birth.id SET birth.v = 2",
				"INSERT INTO birth (id, v) VALUES (2, 2), (3, 3) ON DUPLICATE KEY UPDATE v = VALUES(v)",
				"INSERT INTO birth (id, v) VALUES (1, 2) ON DUPLICATE KEY UPDATE v = VALUES(v)",
				"INSERT IGNORE INTO birth (id, v) VALUES (2, 3), (3, 3)",
				"INSERT INTO birth (id, v) SELECT id + 1, 7 FROM entry ON DUPLICATE KEY UPDATE v = 7",
				"REPLACE INTO birth (id, v) VALUES (2, 2), (3, 3)",
				"UPDATE IGNORE birth SET v = 2",
				"DELETE birth FROM birth JOIN entry ON entry.id = birth.id",
			} {
				ctx, x := e.global()
				e.exec(ctx, statement)
				e.exec(ctx, strings.ReplaceAll(statement, "birth", "item"))
				e.tc.rollback(x)
				for _, table := range []string{"birth", "item"} {
					assert.Equal(t, "1|1\n2|2\n", e.dump("SELECT id, v FROM "+table+" ORDER BY id"), statement)
				}
				assert.Equal(t, "0", e.undoRows())
			}
		})
	}
}

func TestPostgresStatementsOnStampedTables(t *testing.T) {
	e := openPostgres(t, settings{}, nil)
	createStampedTables(e)
	for _, statement := range []string{
		"INSERT INTO entry (id, v) VALUES (2, 5), (3, 3) ON CONFLICT (id) DO UPDATE SET v = excluded.v",
		"INSERT INTO entry (id, v) SELECT id + 1, 7 FROM item ON CONFLICT (id) DO UPDATE SET v = excluded.v",
		"INSERT INTO entry (id, v) VALUES (2, 5), (3, 3) ON CONFLICT DO NOTHING",
		"UPDATE entry SET v = item.v + 1 FROM item WHERE item.id = entry.id",
		"WITH gone AS (DELETE FROM item RETURNING *) UPDATE entry SET v = gone.v + 1 FROM gone WHERE gone.id = entry.id",
	} {
		ctx, x := e.global()
		e.exec(ctx, statement)
		e.exec(ctx, statement)
		e.tc.rollback(x)
		for _, table := range []string{"item", "entry"} {
			assert.Equal(t, "1|1\n2|2\n", e.dump("SELECT id, v FROM "+table+" ORDER BY id"), statement)
		}
	}
}
