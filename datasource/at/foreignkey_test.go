package at_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/go-sql-driver/mysql"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
	"github.com/qiao-tx/qiao/datasource/wrap"
	"github.com/qiao-tx/qiao/rm"
)

// relation is a test case with a table "parent", and a table "child" that refers to it.
type relation struct {
	name string
	// on names the databases that support the relation. Empty means all databases.
	on     string
	ddl    []string
	delete []string
}

// numbers lists n rows for VALUES.
func numbers(n int, row string) string {
	rows := make([]string, n)
	for i := range rows {
		rows[i] = strings.ReplaceAll(row, "N", fmt.Sprint(i))
	}
	return strings.Join(rows, ", ")
}

var relations = []relation{
	{"several columns in another order", "", []string{
		"CREATE TABLE parent (a INTEGER NOT NULL, b VARCHAR(9) NOT NULL, PRIMARY KEY (a, b))",
		"CREATE TABLE child (id INTEGER NOT NULL PRIMARY KEY, pb VARCHAR(9), pa INTEGER, FOREIGN KEY (pa, pb) REFERENCES parent (a, b) ON DELETE CASCADE)",
		"INSERT INTO parent VALUES (1, 'x'), (1, 'y')", "INSERT INTO child VALUES (1, 'x', 1), (2, 'y', 1), (3, NULL, 1)"},
		[]string{"DELETE FROM parent WHERE b = 'x'", "DELETE FROM parent"}},
	{"another case", "MySQL", []string{
		"CREATE TABLE parent (a VARCHAR(9) COLLATE utf8mb4_general_ci PRIMARY KEY)",
		"CREATE TABLE child (id INTEGER PRIMARY KEY, p VARCHAR(9) COLLATE utf8mb4_general_ci, FOREIGN KEY (p) REFERENCES parent (a) ON DELETE CASCADE)",
		"INSERT INTO parent VALUES ('ann'), ('bob')", "INSERT INTO child VALUES (1, 'ANN'), (2, 'Bob')"},
		[]string{"DELETE FROM parent WHERE a = 'ann'"}},
	{"another collation", "SQLite", []string{
		"CREATE TABLE parent (a VARCHAR(9) COLLATE NOCASE NOT NULL PRIMARY KEY)",
		"CREATE TABLE child (id INTEGER PRIMARY KEY, p VARCHAR(9), FOREIGN KEY (p) REFERENCES parent (a) ON DELETE CASCADE)",
		"INSERT INTO parent VALUES ('ann'), ('bob')", "INSERT INTO child VALUES (1, 'ANN'), (2, 'Bob')"},
		[]string{"DELETE FROM parent WHERE a = 'ann'"}},
	{"defaults", "PostgreSQL SQLite", []string{
		"CREATE TABLE parent (a INTEGER NOT NULL PRIMARY KEY)",
		"CREATE TABLE child (id INTEGER NOT NULL PRIMARY KEY, p INTEGER DEFAULT 1, FOREIGN KEY (p) REFERENCES parent (a) ON DELETE SET DEFAULT)",
		"INSERT INTO parent VALUES (1), (2)", "INSERT INTO child VALUES (1, 1), (2, 2)"},
		[]string{"DELETE FROM parent WHERE a = 2"}},
	{"numbers and moments", "", []string{
		"CREATE TABLE parent (a DECIMAL(10,2) NOT NULL PRIMARY KEY, d TIMESTAMP NOT NULL UNIQUE)",
		"CREATE TABLE child (id INTEGER NOT NULL PRIMARY KEY, p DECIMAL(10,2), d TIMESTAMP NULL, FOREIGN KEY (p) REFERENCES parent (a) ON DELETE CASCADE, " +
			"FOREIGN KEY (d) REFERENCES parent (d) ON DELETE SET NULL ON UPDATE CASCADE)",
		"INSERT INTO parent VALUES (1.50, '2020-01-01 00:00:00'), (2, '2021-01-01 00:00:00')",
		"INSERT INTO child VALUES (1, 1.5, '2020-01-01 00:00:00'), (2, NULL, '2020-01-01 00:00:00')"},
		[]string{"DELETE FROM parent WHERE a = 1.5", "UPDATE parent SET d = '2022-02-02 00:00:00' WHERE a = 1.5"}},
	{"a computed column", "", []string{
		"CREATE TABLE parent (id INTEGER NOT NULL PRIMARY KEY, a INTEGER, twice INTEGER GENERATED ALWAYS AS (a * 2) STORED, UNIQUE (twice))",
		"CREATE TABLE child (id INTEGER NOT NULL PRIMARY KEY, p INTEGER, FOREIGN KEY (p) REFERENCES parent (twice) ON UPDATE SET NULL)",
		"INSERT INTO parent (id, a) VALUES (1, 5), (2, 6)", "INSERT INTO child VALUES (1, 10), (2, 12)"},
		[]string{"UPDATE parent SET a = 7 WHERE id = 1"}},
	{"generated columns, checked at COMMIT", "PostgreSQL", []string{
		"CREATE TABLE parent (a UUID PRIMARY KEY)",
		"CREATE TABLE child (id INT GENERATED ALWAYS AS IDENTITY PRIMARY KEY, twice INT GENERATED ALWAYS AS (n * 2) STORED, n INT, " +
			"p UUID REFERENCES parent (a) ON DELETE CASCADE DEFERRABLE INITIALLY DEFERRED)",
		"INSERT INTO parent VALUES ('00000000-0000-0000-0000-00000000000a')", "INSERT INTO child (n, p) VALUES (1, '00000000-0000-0000-0000-00000000000a'), (2, NULL)"},
		[]string{"DELETE FROM parent"}},
	{"partitions that refer", "PostgreSQL", []string{
		"CREATE TABLE parent (a INTEGER NOT NULL PRIMARY KEY)",
		"CREATE TABLE child (id INT PRIMARY KEY, p INTEGER REFERENCES parent (a) ON DELETE CASCADE) PARTITION BY RANGE (id)",
		"CREATE TABLE few PARTITION OF child FOR VALUES FROM (0) TO (2)", "CREATE TABLE rest PARTITION OF child DEFAULT",
		"INSERT INTO parent VALUES (1), (2)", "INSERT INTO child VALUES (1, 1), (2, 2), (3, 1)"},
		[]string{"DELETE FROM parent WHERE a = 2", "DELETE FROM parent"}},
	{"partitions that are referred to", "PostgreSQL", []string{
		"CREATE TABLE parent (a INTEGER NOT NULL PRIMARY KEY) PARTITION BY RANGE (a)",
		"CREATE TABLE few PARTITION OF parent FOR VALUES FROM (0) TO (2)", "CREATE TABLE rest PARTITION OF parent DEFAULT",
		"CREATE TABLE child (id INT PRIMARY KEY, p INTEGER REFERENCES parent (a) ON DELETE CASCADE)",
		"INSERT INTO parent VALUES (1), (2)", "INSERT INTO child VALUES (1, 1), (2, 2), (3, 1)"},
		[]string{"DELETE FROM parent WHERE a = 2", "DELETE FROM parent", "DELETE FROM few"}},
	{"thousands", "", []string{
		"CREATE TABLE parent (a INTEGER NOT NULL PRIMARY KEY)",
		"CREATE TABLE child (id INTEGER NOT NULL PRIMARY KEY, p INTEGER, FOREIGN KEY (p) REFERENCES parent (a) ON DELETE CASCADE)",
		"CREATE INDEX child_p ON child (p)",
		"INSERT INTO parent VALUES " + numbers(1000, "(N)"), "INSERT INTO child VALUES " + numbers(1000, "(N, N)")},
		[]string{"DELETE FROM parent WHERE a > 10"}},
}

func TestForeignKeysOfEveryKind(t *testing.T) {
	onEachDatabase(t, settings{dsnSuffix: "&_pragma=foreign_keys(1)"}, nil, func(t *testing.T, e *env) {
		for _, r := range relations {
			if r.on != "" && !strings.Contains(r.on, e.dialect.String()) {
				continue
			}
			e = e.reopen(settings{asWritten: true}) // Start with an empty schema cache.
			for _, statement := range r.ddl {
				e.run(statement)
			}
			all := func() string {
				order := " ORDER BY 1, 2 -- " + r.name // Each case needs a distinct text, because its tables differ.
				return e.dump("SELECT p.*, 1 FROM parent AS p"+order) + e.dump("SELECT * FROM child"+order)
			}
			before := all()
			for _, statement := range r.delete {
				ctx, x := e.global()
				e.exec(ctx, statement)
				assert.NotEqual(t, before, all(), "%s: %s", r.name, statement)
				e.tc.rollback(x)
				require.Equal(t, before, all(), "%s: %s", r.name, statement)
			}
			e.run("DROP TABLE child")
			e.run("DROP TABLE parent")
		}
	})
}

// sql_select_limit caps the number of rows that a query returns. AT must still capture all rows that a foreign key
// deletes.
func TestARollbackRestoresMoreRowsThanQueriesMayGive(t *testing.T) {
	ddl := []string{
		"CREATE TABLE parent (id INT PRIMARY KEY)",
		"CREATE TABLE child (id INT PRIMARY KEY, p INT, old BOOLEAN DEFAULT FALSE, FOREIGN KEY (p) REFERENCES parent (id) ON DELETE CASCADE)",
		"INSERT INTO parent VALUES (1)", "INSERT INTO child (id, p) VALUES " + numbers(20, "(N, 1)"),
	}
	limited := func(c *mysql.Config) { c.Params = map[string]string{"sql_select_limit": "2"} }
	onMySQL(t, settings{dsn: limited}, ddl, func(t *testing.T, e *env) {
		for _, statement := range []string{
			"DELETE FROM parent WHERE id = 1", "UPDATE child SET old = TRUE WHERE id < UNIX_TIMESTAMP()",
			"UPDATE child JOIN parent ON parent.id = child.p SET old = TRUE",
			"INSERT INTO child (id, p) VALUES " + numbers(20, "(N, 1)") + " ON DUPLICATE KEY UPDATE old = TRUE",
		} {
			ctx, x := e.global()
			e.exec(ctx, statement)
			require.Equal(t, "0\n", e.dump("SELECT COUNT(*) FROM child WHERE NOT old"), statement)
			e.tc.rollback(x)
			require.Equal(t, "20\n", e.dump("SELECT COUNT(*) FROM child WHERE NOT old"), statement)
		}
	})
}

// If a cascade changes a row's primary key, the row is locked under its new key too.
func TestForeignKeysThatChangePrimaryKeys(t *testing.T) {
	ddl := []string{
		"CREATE TABLE parent (id INT PRIMARY KEY, code VARCHAR(9) NOT NULL UNIQUE)",
		"CREATE TABLE child (code VARCHAR(9) NOT NULL, line INT NOT NULL, n INT, PRIMARY KEY (code, line), FOREIGN KEY (code) REFERENCES parent (code) ON UPDATE CASCADE)",
		"CREATE TABLE grandchild (code VARCHAR(9) NOT NULL, line INT NOT NULL, part INT NOT NULL, n INT, PRIMARY KEY (code, line, part), FOREIGN KEY (code, line) REFERENCES child (code, line) ON UPDATE CASCADE)",
		"INSERT INTO parent VALUES (1, 'a'), (2, 'z')", "INSERT INTO child VALUES ('a', 1, 10), ('a', 2, 20), ('z', 1, 30)",
		"INSERT INTO grandchild VALUES ('a', 1, 1, 10), ('a', 1, 2, 20), ('z', 1, 1, 30)",
	}
	s := settings{config: shortLockWaits.config, dsnSuffix: "&_pragma=foreign_keys(1)"}
	onEachDatabase(t, s, ddl, func(t *testing.T, e *env) {
		e.run("CREATE VIEW shown AS SELECT id, code FROM parent")
		change := "UPDATE parent SET code = 'b' WHERE id = 1"
		upsert := "INSERT INTO parent VALUES (1, 'b') ON CONFLICT (id) DO UPDATE SET code = 'b'"
		if _, err := e.plain.Exec(change); wrap.MySQLNumber(err) == 1452 {
			return // MySQL 9.6.0 does not cascade through these keys.
		}
		e.run("UPDATE parent SET code = 'a' WHERE id = 1")
		statements := []string{change, "UPDATE shown SET code = 'b' WHERE id = 1", upsert}
		switch e.dialect {
		case schema.MySQL:
			statements[2] = "INSERT INTO parent VALUES (1, 'b') ON DUPLICATE KEY UPDATE code = 'b'"
			statements = append(statements, "UPDATE parent AS p JOIN parent AS q ON p.id = q.id SET p.code = 'b' WHERE q.code = 'a'")
			ctx, _ := e.global()
			_, err := e.db.ExecContext(ctx, "UPDATE child AS c STRAIGHT_JOIN parent AS p ON p.code = c.code SET p.code = 'b', c.n = 11 WHERE p.id = 1")
			require.ErrorIs(t, err, sqlparse.ErrUnsupported) // it could not be rolled back
		case schema.SQLite: // SQLite's views are not updatable.
			statements = []string{change, upsert}
		}
		for _, statement := range statements {
			e.run("UPDATE child SET n = 30 WHERE code = 'z'")
			ctx, x := e.global()
			e.exec(ctx, statement)
			other, y := e.global()
			for _, table := range []string{"child", "grandchild"} {
				_, err := e.db.ExecContext(other, "UPDATE "+table+" SET n = 11 WHERE code = 'b' AND line = 1")
				require.ErrorIs(t, err, rm.ErrLockConflict, "%s: %s", statement, table)
			}
			e.exec(other, "UPDATE child SET n = 31 WHERE code = 'z'")
			e.tc.commit(y)
			e.exec(ctx, "UPDATE child SET n = 21 WHERE code = 'b' AND line = 2")
			e.tc.rollback(x)
			require.Equal(t, "a|1|10\na|2|20\nz|1|31\n", e.dump("SELECT code, line, n FROM child ORDER BY code, line"), statement)
			require.Equal(t, "a|1|10\na|2|20\nz|1|30\n", e.dump("SELECT code, part, n FROM grandchild ORDER BY code, part"), statement)
		}
	})
}

// A row may be changed both by a cascade and by the statement itself, whichever table the statement names first.
func TestAnUpdateOfTablesThatReferToEachOther(t *testing.T) {
	ddl := []string{
		"CREATE TABLE parent (id INT PRIMARY KEY, code VARCHAR(9) UNIQUE)",
		"CREATE TABLE child (id INT PRIMARY KEY, code VARCHAR(9), n INT, FOREIGN KEY (code) REFERENCES parent (code) ON UPDATE CASCADE)",
		"CREATE TABLE loose (id INT PRIMARY KEY, code VARCHAR(9), n INT, FOREIGN KEY (code) REFERENCES parent (code) ON UPDATE SET NULL)",
		"INSERT INTO parent VALUES (1, 'a'), (2, 'z')", "INSERT INTO child VALUES (1, 'a', 10), (2, 'a', 20), (3, 'z', 30)", "INSERT INTO loose SELECT * FROM child",
	}
	onMySQL(t, settings{}, ddl, func(t *testing.T, e *env) {
		all := func() string {
			return e.dump("SELECT * FROM parent ORDER BY id") + e.dump("SELECT * FROM child ORDER BY id") + e.dump("SELECT * FROM loose ORDER BY id")
		}
		before := all()
		for _, tables := range []string{"child AS c STRAIGHT_JOIN parent AS p", "parent AS p STRAIGHT_JOIN child AS c", "loose AS c STRAIGHT_JOIN parent AS p", "parent AS p STRAIGHT_JOIN loose AS c"} {
			ctx, x := e.global()
			e.exec(ctx, "UPDATE "+tables+" ON p.code = c.code SET p.code = 'b', c.n = 11 WHERE p.id = 1")
			require.NotEqual(t, before, all(), tables)
			e.tc.rollback(x)
			require.Equal(t, before, all(), tables)
		}
	})
}

// Many programs enable SQLite's foreign keys with a PRAGMA statement, which affects only one connection.
func TestSQLiteConnectionsWithForeignKeysOfTheirOwn(t *testing.T) {
	e := onSQLite(t, settings{},
		"CREATE TABLE parent (id INTEGER PRIMARY KEY, n INTEGER)", "CREATE TABLE child (id INTEGER PRIMARY KEY, parent INTEGER REFERENCES parent ON DELETE CASCADE)",
		"INSERT INTO parent VALUES (1, 1), (2, 2)", "INSERT INTO child VALUES (1, 1), (2, 2)")
	all := func() string { return e.dump("SELECT * FROM parent") + e.dump("SELECT * FROM child") }
	before := all()
	ctx, x := e.global()
	for _, enforced := range []string{"off", "on"} { // Both connections share the cached table definitions.
		conn, err := e.db.Conn(t.Context())
		require.NoError(t, err)
		defer conn.Close()
		_, err = conn.ExecContext(t.Context(), "PRAGMA foreign_keys = "+enforced)
		require.NoError(t, err)
		_, err = conn.ExecContext(ctx, "DELETE FROM parent WHERE id = ?", map[string]int{"off": 1, "on": 2}[enforced])
		require.NoError(t, err)
	}
	require.Equal(t, "1|1\n", all(), "one child is deleted")
	e.tc.rollback(x)
	require.Equal(t, before, all())
}
