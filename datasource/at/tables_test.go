package at_test

import (
	"database/sql"
	"database/sql/driver"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/datasource/at"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
)

// onTable is a statement with its own table, which is called "item" in the SQL.
type onTable struct {
	ddl, rows string // rows is the text that follows VALUES.
	everyday
}

// checkTables runs each statement on two identical tables: on one without a global transaction, and on the other in a
// global transaction that it then rolls back.
func checkTables(t *testing.T, cases []onTable) {
	t.Helper()
	testenv.Together(t, partsOnEach(settings{}, nil, func(t *testing.T, e *env) {
		server := e.server()
		for i, c := range cases {
			if !c.isFor(server) {
				continue
			}
			item := fmt.Sprint("item", i)
			twin := fmt.Sprint("twin", i)
			for _, table := range []string{item, twin} {
				e.run("CREATE TABLE " + table + " " + c.ddl)
				if c.rows != "" {
					e.run("INSERT INTO " + table + " VALUES " + c.rows)
				}
			}
			rows := func(table string) string { return e.dump("SELECT * FROM " + table + " ORDER BY 1, 2") }
			on := func(table string) everyday {
				return everyday{text: strings.ReplaceAll(c.text, "item", table), args: c.args}
			}
			before := rows(item)
			want := answerOf(t, t.Context(), e.plain, on(twin))
			ctx, x := e.global()
			assert.Equal(t, want, answerOf(t, ctx, e.db, on(item)), c.text)
			assert.Equal(t, rows(twin), rows(item), c.text)
			e.tc.rollback(x)
			assert.Equal(t, before, rows(item), "%s, rolled back", c.text)
		}
	}))
}

// An upsert can conflict with a row through the default of a column that it omits, as in tables with soft deletes.
func TestUpsertsThatMeetRowsByADefault(t *testing.T) {
	key := "(id INTEGER PRIMARY KEY, mail VARCHAR(40) NOT NULL, n INTEGER, gone BIGINT NOT NULL DEFAULT 0, kind VARCHAR(9) NOT NULL DEFAULT 'it''s', UNIQUE (mail, gone, kind))"
	rows := "(1, 'ann', 1, 0, 'it''s'), (2, 'bob', 1, 77, 'it''s')"
	checkTables(t, []onTable{
		{key, rows, everyday{"INSERT INTO item (id, mail, n) VALUES (5, 'ann', 7), (6, 'bob', 8) ON DUPLICATE KEY UPDATE n = VALUES(n)", nil, "MySQL MariaDB"}},
		{key, rows, everyday{"REPLACE INTO item (id, mail, n) VALUES (5, 'ann', 7)", nil, "MySQL MariaDB SQLite"}},
		{key, rows, everyday{"INSERT IGNORE INTO item (id, mail, gone) VALUES (5, 'ann', DEFAULT), (6, 'bob', DEFAULT)", nil, "MySQL MariaDB"}},
		{key, rows, everyday{"INSERT INTO item (id, mail, n) VALUES (5, 'ann', 7), (6, 'bob', 8) ON CONFLICT (mail, gone, kind) DO UPDATE SET n = excluded.n", nil, "PostgreSQL SQLite"}},
		{"(id INTEGER PRIMARY KEY, code VARCHAR(9) DEFAULT 7 UNIQUE, n INTEGER)", "(1, '7', 1)", everyday{"INSERT INTO item (id, n) VALUES (2, 2) ON CONFLICT (code) DO UPDATE SET n = 9", nil, "PostgreSQL SQLite"}},
		{"(id INTEGER PRIMARY KEY, mail VARCHAR(9), gone BIT(1) NOT NULL DEFAULT b'0', UNIQUE (mail, gone))", "(1, 'ann', b'1'), (2, 'ann', b'0')", everyday{"REPLACE INTO item (id, mail) VALUES (3, 'ann'), (4, 'eve')", nil, "MySQL MariaDB"}},
		{"(page INTEGER, day DATE DEFAULT CURRENT_DATE, n INTEGER, PRIMARY KEY (page, day))", "(1, DEFAULT, 1)", everyday{"INSERT INTO item (page, n) VALUES (1, 1), (2, 1) ON CONFLICT (page, day) DO UPDATE SET n = item.n + 1", nil, "PostgreSQL"}},
		{"(id INTEGER PRIMARY KEY, tags INTEGER[] DEFAULT '{1}' UNIQUE)", "(1, DEFAULT)", everyday{"INSERT INTO item (id) VALUES (2) ON CONFLICT (tags) DO UPDATE SET tags = '{2}'", nil, "PostgreSQL"}},
		{"(id INTEGER PRIMARY KEY, code INTEGER NOT NULL DEFAULT 5 UNIQUE, n INTEGER)", "(1, 5, 1)", everyday{"REPLACE INTO item (code, n) VALUES (NULL, 2)", nil, "SQLite"}},
		{"(id INTEGER PRIMARY KEY, code INTEGER NOT NULL DEFAULT 5 UNIQUE, n INTEGER)", "(1, 5, 1)", everyday{"REPLACE INTO item (code, n) VALUES (?, 2)", []any{nil}, "SQLite"}},
		{"(id INTEGER PRIMARY KEY, code INTEGER DEFAULT 0.0 UNIQUE, n INTEGER)", "", everyday{"INSERT INTO item (id, n) VALUES (2, 2) ON CONFLICT (code) DO UPDATE SET n = 9", nil, "PostgreSQL SQLite"}},
	})
}

// With NO_AUTO_VALUE_ON_ZERO, 0 is an ordinary key.
func TestUpsertsOfTheRowZero(t *testing.T) {
	onMySQL(t, session("SET sql_mode = 'NO_AUTO_VALUE_ON_ZERO'"), []string{
		"CREATE TABLE t (id INTEGER AUTO_INCREMENT PRIMARY KEY, n INTEGER)", "INSERT INTO t VALUES (1, 1)", "UPDATE t SET id = 0",
	}, func(t *testing.T, e *env) {
		for _, statement := range []string{"INSERT INTO t VALUES (0, 2) ON DUPLICATE KEY UPDATE n = 2", "REPLACE INTO t VALUES (0, 2)"} {
			ctx, x := e.global()
			e.exec(ctx, statement)
			assert.Equal(t, "0|2\n", e.dump("SELECT * FROM t"), statement)
			e.tc.rollback(x)
			assert.Equal(t, "0|1\n", e.dump("SELECT * FROM t"), statement)
		}
	})
}

// To save a list, ORMs send new and existing rows in one upsert. The database may generate only a part of the key.
func TestUpsertsWithAGeneratedPartOfTheKey(t *testing.T) {
	key := "(id INTEGER AUTO_INCREMENT, locale VARCHAR(9), n INTEGER, PRIMARY KEY (id, locale))"
	rows := "(1, 'en', 1), (2, 'en', 2)"
	checkTables(t, []onTable{
		{key, rows, everyday{"INSERT INTO item (locale, n, id) VALUES ('en', 7, 1), ('en', 8, DEFAULT), ('de', 9, DEFAULT) ON DUPLICATE KEY UPDATE id = id", nil, "MySQL MariaDB"}},
		{key, rows, everyday{"INSERT INTO item (n, id, locale) VALUES (?, ?, ?), (?, ?, ?) ON DUPLICATE KEY UPDATE n = VALUES(n)", []any{7, nil, "de", 8, 2, "en"}, "MySQL MariaDB"}},
	})
}

// If a key is case-insensitive, an upsert may write the key of the row that it updates in a different case. It must not
// give a row a different key.
func TestUpsertsThatWriteAKey(t *testing.T) {
	onEachDatabase(t, settings{}, nil, func(t *testing.T, e *env) {
		key := "VARCHAR(9) COLLATE utf8mb4_general_ci"
		update := " ON DUPLICATE KEY UPDATE k = VALUES(k), v = VALUES(v)"
		switch e.dialect {
		case schema.SQLite:
			key = "TEXT COLLATE NOCASE"
			update = " ON CONFLICT (k) DO UPDATE SET k = excluded.k, v = excluded.v"
		case schema.PostgreSQL:
			e.run("CREATE EXTENSION citext")
			key = "citext"
			update = " ON CONFLICT (k) DO UPDATE SET k = excluded.k, v = excluded.v"
		}
		e.run("CREATE TABLE t (k " + key + " PRIMARY KEY, v INTEGER UNIQUE)")
		e.run("INSERT INTO t VALUES ('Ann', 1), ('Bob', 2)")
		ctx, x := e.global()
		e.exec(ctx, "INSERT INTO t VALUES ('ANN', 3), ('eve', 4)"+update)
		assert.Equal(t, "ANN|3\nBob|2\neve|4\n", e.dump("SELECT * FROM t ORDER BY lower(k)"))
		e.tc.rollback(x)
		assert.Equal(t, "Ann|1\nBob|2\n", e.dump("SELECT * FROM t ORDER BY k"))
		if e.dialect != schema.SQLite {
			return
		}
		for _, returning := range []string{"", " RETURNING k"} {
			_, err := e.db.ExecContext(ctx, "INSERT INTO t VALUES ('eve', 1) ON CONFLICT (v) DO UPDATE SET k = excluded.k"+returning)
			require.ErrorIs(t, err, at.ErrPrimaryKeyChanged)
		}
		assert.Equal(t, "Ann|1\nBob|2\n", e.dump("SELECT * FROM t ORDER BY k"))
	})
}

// A migration may change a default while programs run. If AT used the old default, a rollback would leave a new row
// behind, or delete another writer's row.
func TestDefaultsThatChangeMeanwhile(t *testing.T) {
	onMySQL(t, settings{}, []string{
		"CREATE TABLE member (id INTEGER AUTO_INCREMENT PRIMARY KEY, mail VARCHAR(9), gone INTEGER NOT NULL DEFAULT 0, n INTEGER, UNIQUE (mail, gone))",
		"CREATE TABLE owned (id INTEGER, tenant INTEGER NOT NULL DEFAULT 0, n INTEGER, PRIMARY KEY (id, tenant))",
		"INSERT INTO member VALUES (1, 'ann', 0, 1)", "INSERT INTO owned VALUES (1, 0, 1)",
	}, func(t *testing.T, e *env) {
		all := func() string { return e.dump("SELECT * FROM member") + e.dump("SELECT * FROM owned") }
		before := all()
		for _, id := range []string{"2", "1"} { // The first round caches the table definitions.
			ctx, x := e.global()
			e.exec(ctx, "INSERT INTO member (mail, n) VALUES ('ann', 1) ON DUPLICATE KEY UPDATE n = 1")
			e.exec(ctx, "INSERT INTO owned (id, n) VALUES ("+id+", 7)")
			e.tc.rollback(x)
			require.Equal(t, before, all())
			e.run("ALTER TABLE member ALTER gone SET DEFAULT 5")
			e.run("ALTER TABLE owned ALTER tenant SET DEFAULT 5")
		}
	})
}

// A migration may add a unique index while programs run. If AT missed the index, it would mistake a conflicting row for
// a new row, and a rollback would delete it.
func TestUniqueIndexesThatAreAddedMeanwhile(t *testing.T) {
	onEachDatabase(t, settings{}, nil, func(t *testing.T, e *env) {
		key := map[schema.Dialect]string{schema.MySQL: "INTEGER AUTO_INCREMENT PRIMARY KEY", schema.SQLite: "INTEGER PRIMARY KEY", schema.PostgreSQL: "SERIAL PRIMARY KEY"}[e.dialect]
		for i, s := range []everyday{
			{"INSERT INTO item (mail, n) VALUES ('ann', 7) ON DUPLICATE KEY UPDATE n = VALUES(n)", nil, "MySQL MariaDB"},
			{"INSERT INTO item (mail, n) VALUES ('ann', 1), ('bob', 7) ON DUPLICATE KEY UPDATE n = VALUES(n)", nil, "MySQL MariaDB"},
			{"INSERT INTO item (mail, n) VALUES ('ann', 7) ON DUPLICATE KEY UPDATE n = VALUES(n) RETURNING id", nil, "MariaDB"},
			{"INSERT IGNORE INTO item (mail, n) VALUES ('ann', 7), ('eve', 7)", nil, "MySQL MariaDB"},
			{"REPLACE INTO item (mail, n) VALUES ('ann', 7)", nil, "MySQL MariaDB SQLite"},
			{"INSERT INTO item (mail, n) VALUES ('ann', 7) ON CONFLICT DO NOTHING", nil, "PostgreSQL SQLite"},
			{"INSERT INTO item (mail, n) VALUES ('ann', 7) ON CONFLICT (mail) DO UPDATE SET n = excluded.n", nil, "PostgreSQL SQLite"},
		} {
			if !s.isFor(e.server()) {
				continue
			}
			item := fmt.Sprint("item", i)
			e.run("CREATE TABLE " + item + " (id " + key + ", mail VARCHAR(9), n INTEGER)")
			e.run("INSERT INTO " + item + " (mail, n) VALUES ('ann', 1), ('bob', 2), ('zoe', 3)")
			ctx, x := e.global()
			e.exec(ctx, "UPDATE "+item+" SET n = 9") // This caches the table's definition.
			e.tc.rollback(x)
			e.run("CREATE UNIQUE INDEX mail_of_" + item + " ON " + item + " (mail)")
			before := e.dump("SELECT * FROM " + item + " ORDER BY id")
			ctx, x = e.global()
			e.exec(ctx, strings.Replace(s.text, "item", item, 1))
			e.tc.rollback(x)
			require.Equal(t, before, e.dump("SELECT * FROM "+item+" ORDER BY id"), s.text)
		}
	})
}

// A SQLite migration may be rolled back, corrected and run again. Both runs give the schema the same version number.
func TestASchemaThatWasTakenBack(t *testing.T) {
	e := onSQLite(t, settings{config: func(c *at.Config) { c.GlobalLocks = true }}, "CREATE TABLE item (id INTEGER PRIMARY KEY, n INTEGER)", "INSERT INTO item VALUES (1, 1)")
	for i, texts := range [][]string{
		{"CREATE INDEX by_n ON item (n)", "UPDATE item SET n = 2"},
		{"SAVEPOINT before", "CREATE INDEX by_n ON item (n)", "UPDATE item SET n = 2", "ROLLBACK TO before"},
	} {
		tx, err := e.db.Begin()
		require.NoError(t, err)
		for _, text := range texts {
			_, err := tx.Exec(text)
			require.NoError(t, err)
		}
		if i == 0 {
			require.NoError(t, tx.Rollback())
		} else {
			require.NoError(t, tx.Commit())
		}
		column := fmt.Sprint("note", i)
		e.run("ALTER TABLE item ADD COLUMN " + column + " TEXT")
		e.run("UPDATE item SET " + column + " = 'x'")
		before := e.dump("SELECT * FROM item")
		ctx, x := e.global()
		e.exec(ctx, "DELETE FROM item")
		e.tc.rollback(x)
		require.Equal(t, before, e.dump("SELECT * FROM item"))
	}
}

// A column may round the value that a program supplies. The upsert then conflicts with the row that has the rounded
// value.
func TestUpsertsThatMeetRowsByARoundedValue(t *testing.T) {
	at := time.Date(2024, 3, 5, 6, 7, 8, 765_432_000, time.UTC)
	moments := func(precise string) string {
		return "(id INTEGER, moment " + precise + ", n INTEGER, PRIMARY KEY (id, moment))"
	}
	price := "(id INTEGER PRIMARY KEY, price DECIMAL(9, 2) UNIQUE, n INTEGER)"
	upsert := " ON DUPLICATE KEY UPDATE n = VALUES(n)"
	conflict := " ON CONFLICT (id, moment) DO UPDATE SET n = excluded.n"
	insert := "INSERT INTO item VALUES (?, ?, ?)"
	checkTables(t, []onTable{
		{moments("DATETIME(3)"), "(1, '2024-03-05 06:07:08.765', 1)", everyday{insert + upsert, []any{1, at, 7}, "MySQL MariaDB"}},
		{moments("DATETIME"), "(1, '2024-03-05 06:07:09', 1)", everyday{insert + upsert, []any{1, at, 7}, "MySQL"}},
		{moments("TIMESTAMP(3)"), "(1, '2024-03-05 06:07:08.765', 1)", everyday{insert + conflict, []any{1, at, 7}, "PostgreSQL"}},
		{price, "(1, 1.35, 1)", everyday{insert + upsert, []any{2, 1.3456, 7}, "MySQL MariaDB"}},
		{price, "(1, 1.35, 1)", everyday{insert + " ON CONFLICT (price) DO UPDATE SET n = excluded.n", []any{2, 1.3456, 7}, "PostgreSQL"}},
	})
}

// The primary key of a partitioned table includes the partitioning column.
func TestKeysWithMoreThanANumber(t *testing.T) {
	day := time.Date(2024, 3, 5, 0, 0, 0, 0, time.UTC)
	byDay := "(id INTEGER, day DATE, n INTEGER, PRIMARY KEY (id, day))"
	checkTables(t, []onTable{
		{"(id INTEGER AUTO_INCREMENT, part INTEGER DEFAULT (1 + 1), n INTEGER, PRIMARY KEY (id, part))", "", everyday{"INSERT INTO item (n) VALUES (1), (2)", nil, "MySQL MariaDB"}},
		{"(id INTEGER, tenant INTEGER NOT NULL DEFAULT 7, n INTEGER, PRIMARY KEY (id, tenant))", "", everyday{"INSERT INTO item (id, n) VALUES (1, 2)", nil, ""}},
		{byDay, "(1, '2024-03-05', 1)", everyday{"UPDATE item SET id = ?, day = ?, n = ? WHERE id = ?", []any{1, day, 7, 1}, "MySQL MariaDB PostgreSQL"}},
		{"(id INTEGER PRIMARY KEY, n INTEGER)", "", everyday{"INSERT INTO item VALUES (?, ?)", []any{5.0, 1}, "MySQL MariaDB"}}, // decoded from JSON
		{"(id INTEGER PRIMARY KEY DEFAULT 5, n INTEGER)", "(5, 1)", everyday{"INSERT INTO item (n) VALUES (2)", nil, "SQLite"}}, // SQLite ignores this default.
		{"(id UUID PRIMARY KEY, n INTEGER)", "('a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11', 1)", everyday{"UPDATE item SET id = ?, n = 7", []any{"A0EEBC99-9c0b-4ef8-bb6d-6bb9bd380a11"}, "PostgreSQL"}},
		{"(code CHAR(8) PRIMARY KEY, n INTEGER)", "('a', 1)", everyday{"UPDATE item SET code = ?, n = ? WHERE code = ?", []any{"a", 7, "a"}, ""}},
	})
}

func TestTablesThatNeedNoKeyOrHaveUnusualColumns(t *testing.T) {
	computed := "(id INTEGER PRIMARY KEY, n INTEGER, twice INTEGER GENERATED ALWAYS AS (n * 2) STORED UNIQUE)"
	checkTables(t, []onTable{
		{"(n INTEGER, code INTEGER)", "(1, 2)", everyday{"SELECT n FROM item FOR UPDATE", nil, "MySQL MariaDB PostgreSQL"}},
		{computed, "(1, 1, DEFAULT)", everyday{"INSERT INTO item (id, n) VALUES (2, 1) ON CONFLICT (twice) DO UPDATE SET n = 7", nil, "PostgreSQL"}},
		{"(id INTEGER PRIMARY KEY, place PG_LSN, way JSONPATH, parts INT4MULTIRANGE)", "(1, '0/5', '$.a', '{[1,2)}')", everyday{"DELETE FROM item", nil, "PostgreSQL"}},
		{"(id INTEGER PRIMARY KEY, n INTEGER)", "(1, 1)", everyday{"INSERT INTO item VALUES (1, 7) ON DUPLICATE KEY UPDATE n = VALUE(n)", nil, "MariaDB"}},
	})
}

// A migration may drop an unused column while programs run.
func TestColumnsThatAreDroppedMeanwhile(t *testing.T) {
	onEachDatabase(t, settings{}, nil, func(t *testing.T, e *env) {
		for i, statement := range []string{
			"INSERT INTO item (id, n) VALUES (9, 9)",
			"UPDATE item SET n = n + 1",
			"DELETE FROM item WHERE id < 3",
			"INSERT INTO item (id, n) VALUES (1, 7), (9, 9) ON CONFLICT (id) DO UPDATE SET n = excluded.n",
		} {
			if e.dialect == schema.MySQL {
				statement = strings.Replace(statement, "ON CONFLICT (id) DO UPDATE SET n = excluded.n", "ON DUPLICATE KEY UPDATE n = VALUES(n)", 1)
			}
			for _, explicit := range []bool{false, true} {
				item := fmt.Sprintf("item%d%t", i, explicit)
				statement := strings.Replace(statement, "item", item, 1)
				all := "SELECT id, n FROM " + item + " ORDER BY id"
				e.run("CREATE TABLE " + item + " (id INTEGER PRIMARY KEY, n INTEGER, old INTEGER)")
				e.run("INSERT INTO " + item + " VALUES (1, 1, 1), (2, 2, 2), (3, 3, 3)")
				if e.dialect == schema.PostgreSQL { // Undo records include a POINT column only if it was changed.
					e.run("ALTER TABLE " + item + " ADD COLUMN place POINT")
				}
				before := e.dump(all)
				ctx, x := e.global()
				e.exec(ctx, statement)
				e.run("ALTER TABLE " + item + " DROP COLUMN old")
				e.tc.rollback(x)
				require.Equal(t, before, e.dump(all), "%s, rolled back after the migration", statement)

				e.run("ALTER TABLE " + item + " ADD COLUMN old INTEGER")
				ctx, x = e.global()
				e.exec(ctx, statement)
				e.tc.rollback(x)
				e.run("ALTER TABLE " + item + " DROP COLUMN old")
				ctx, x = e.global()
				if explicit && e.dialect != schema.PostgreSQL { // On PostgreSQL, a failed attempt would abort the transaction.
					tx, err := e.db.BeginTx(ctx, nil)
					require.NoError(t, err)
					_, err = tx.ExecContext(ctx, statement)
					require.NoError(t, err, statement)
					require.NoError(t, tx.Commit())
				} else {
					e.exec(ctx, statement)
				}
				require.NotEqual(t, before, e.dump(all), statement)
				e.tc.rollback(x)
				require.Equal(t, before, e.dump(all), "%s, rolled back", statement)
			}
		}
	})
}

// A program may migrate through the data source itself, as ORMs do. This test recreates a table, and adds a trigger.
func TestMigrationsThroughTheDataSource(t *testing.T) {
	onEachDatabase(t, settings{}, []string{"CREATE TABLE item (id INTEGER PRIMARY KEY, n INTEGER)"}, func(t *testing.T, e *env) {
		for _, columns := range []string{"id INTEGER PRIMARY KEY, n INTEGER, old INTEGER", "id INTEGER PRIMARY KEY, n INTEGER", "id INTEGER PRIMARY KEY, n INTEGER"} {
			e.exec(t.Context(), "DROP TABLE item")
			e.exec(t.Context(), "CREATE TABLE item ("+columns+")")
			ctx, x := e.global()
			tx, err := e.db.BeginTx(ctx, nil)
			require.NoError(t, err)
			for _, statement := range []string{"INSERT INTO item (id, n) VALUES (1, 1)", "UPDATE item SET n = 2"} {
				_, err := tx.ExecContext(ctx, statement)
				require.NoError(t, err, statement)
			}
			require.NoError(t, tx.Commit())
			e.tc.rollback(x)
			require.Equal(t, "0\n", e.dump("SELECT COUNT(*) FROM item"))
		}
		if e.dialect == schema.PostgreSQL {
			e.run("CREATE FUNCTION watch() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN DELETE FROM item; RETURN NEW; END $$")
		}
		tx, err := e.db.Begin()
		require.NoError(t, err)
		_, err = tx.Exec("CREATE TRIGGER watch " + map[schema.Dialect]string{
			schema.MySQL:      "BEFORE UPDATE ON item FOR EACH ROW SET NEW.n = @n",
			schema.PostgreSQL: "BEFORE UPDATE ON item FOR EACH ROW EXECUTE FUNCTION watch()",
			schema.SQLite:     "AFTER UPDATE ON item BEGIN DELETE FROM item; END",
		}[e.dialect])
		require.NoError(t, err)
		ctx, x := e.global()
		if e.dialect == schema.PostgreSQL { // Other sessions still see the table without the trigger.
			var n int
			require.ErrorIs(t, e.db.QueryRowContext(ctx, "SELECT n FROM item FOR UPDATE").Scan(&n), sql.ErrNoRows)
		}
		require.NoError(t, tx.Commit())
		_, err = e.db.ExecContext(ctx, "UPDATE item SET n = 2")
		require.ErrorContains(t, err, "trigger watch")
		e.tc.rollback(x)
	})
}

// ORMs check the type of a driver's error without unwrapping it.
func TestErrorsOfTheDriverKeepTheirTypes(t *testing.T) {
	onEachDatabase(t, settings{}, []string{"CREATE TABLE item (id INTEGER PRIMARY KEY, n INTEGER UNIQUE)", "INSERT INTO item VALUES (1, 1), (2, 2)"}, func(t *testing.T, e *env) {
		for _, s := range []everyday{
			{"INSERT INTO item (id, n) VALUES (3, ?)", []any{1}, "MySQL MariaDB PostgreSQL SQLite"},
			{"UPDATE item SET n = ? WHERE id = 2", []any{1}, "MySQL MariaDB PostgreSQL SQLite"},
			{"INSERT INTO item (id, n) VALUES (3, ?) RETURNING id", []any{1}, "MariaDB PostgreSQL SQLite"},
			{"INSERT INTO item (id, n) VALUES (3, 1) RETURNING id", nil, "MariaDB PostgreSQL SQLite"},
		} {
			if !s.isFor(e.server()) {
				continue
			}
			_, want := e.plain.Exec(s.text, s.args...)
			require.Error(t, want)
			ctx, x := e.global()
			_, err := e.db.ExecContext(ctx, s.text, s.args...)
			require.IsType(t, want, err, s.text)
			var id int
			require.IsType(t, want, e.db.QueryRowContext(ctx, s.text, s.args...).Scan(&id), s.text)
			e.tc.rollback(x)
		}
	})
}

// A migration may change a column's type while programs run.
func TestColumnsThatGetAnotherTypeMeanwhile(t *testing.T) {
	onEachDatabase(t, settings{}, []string{"CREATE TABLE item (id INTEGER PRIMARY KEY, n INTEGER, code INTEGER)", "INSERT INTO item VALUES (1, 1, 1)"}, func(t *testing.T, e *env) {
		for range 2 {
			before := e.dump("SELECT id, n, CAST(code AS CHAR(1)) FROM item")
			ctx, x := e.global()
			e.exec(ctx, "UPDATE item SET n = n + 1")
			e.tc.rollback(x)
			require.Equal(t, before, e.dump("SELECT id, n, CAST(code AS CHAR(1)) FROM item"))
			e.run("ALTER TABLE item DROP COLUMN code")
			e.run("ALTER TABLE item ADD COLUMN code VARCHAR(9) DEFAULT 'x'")
		}
	})
}

// A rollback must notice a column's new type, although phase two has cached the old type.
func TestARollbackLearnsTheTypeOfAColumn(t *testing.T) {
	e := onPostgres(t, settings{}, "CREATE TABLE item (id INTEGER PRIMARY KEY, n INTEGER)", "INSERT INTO item VALUES (1, 1)")
	ctx, x := e.global()
	e.exec(ctx, "DELETE FROM item")
	e.tc.rollback(x)
	e.run("ALTER TABLE item ALTER COLUMN n TYPE NUMERIC(9, 3)")
	ctx, x = e.global()
	e.exec(ctx, "DELETE FROM item")
	e.tc.rollback(x)
	require.Equal(t, "1|1.000\n", e.dump("SELECT * FROM item"))
}

// The rows that a statement changes may be newer than the snapshot of its local transaction.
func TestStatementsSeeRowsThatAreNewerThanTheirSnapshot(t *testing.T) {
	onMySQL(t, settings{}, []string{
		"CREATE TABLE parent (id INTEGER PRIMARY KEY, n INTEGER)",
		"CREATE TABLE child (id INTEGER PRIMARY KEY, parent INTEGER, FOREIGN KEY (parent) REFERENCES parent (id) ON DELETE CASCADE)",
		"INSERT INTO parent VALUES (1, 1), (2, 2)",
	}, func(t *testing.T, e *env) {
		all := func() string { return e.dump("SELECT * FROM parent") + e.dump("SELECT * FROM child") }
		for _, statement := range []string{
			"DELETE FROM parent WHERE id = 1",
			"REPLACE INTO parent VALUES (1, 7)",
			"INSERT INTO parent VALUES (1, 7) ON DUPLICATE KEY UPDATE n = VALUES(n)",
			"INSERT INTO parent VALUES (1, 7), (2, 7) ON DUPLICATE KEY UPDATE n = VALUES(n)",
		} {
			ctx, x := e.global()
			tx, err := e.db.BeginTx(ctx, nil)
			require.NoError(t, err)
			var n int
			require.NoError(t, tx.QueryRowContext(ctx, "SELECT COUNT(*) FROM parent, child").Scan(&n))
			e.run("UPDATE parent SET n = n + 10")
			e.run("INSERT INTO child VALUES (1, 1)")
			before := all()
			_, err = tx.ExecContext(ctx, statement)
			require.NoError(t, err, statement)
			require.NoError(t, tx.Commit())
			e.tc.rollback(x)
			assert.Equal(t, before, all(), "%s, rolled back", statement)
			e.run("DELETE FROM child")
		}
	})
}

// A migration may finish between AT's schema check and the statement. The statement's snapshot is then older than the
// schema.
func TestAMigrationBehindTheSnapshot(t *testing.T) {
	onMySQL(t, settings{wrap: func(c driver.Connector) driver.Connector { return &faulty{Connector: c} }}, stock, func(t *testing.T, e *env) {
		var once sync.Once
		e.inner.(*faulty).preparing = func(query string) {
			if strings.HasPrefix(query, "EXPLAIN DELETE FROM `stock`") {
				once.Do(func() { e.run("ALTER TABLE stock ADD COLUMN more INT") })
			}
		}
		ctx, x := e.global()
		e.exec(ctx, "UPDATE stock SET n = 0 WHERE id = 1")
		e.tc.rollback(x)
		assert.Equal(t, "10\n", e.dump("SELECT n FROM stock WHERE id = 1"))
	})
}
