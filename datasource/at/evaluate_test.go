package at_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
)

// An INSERT may compute its primary keys with SQL expressions.
func TestKeysThatTheDatabaseComputes(t *testing.T) {
	onEachDatabase(t, settings{}, nil, func(t *testing.T, e *env) {
		binary := map[schema.Dialect]string{schema.MySQL: "BINARY(16)", schema.SQLite: "BLOB", schema.PostgreSQL: "BYTEA"}[e.dialect]
		e.run("CREATE TABLE token (id " + binary + " NOT NULL PRIMARY KEY, name VARCHAR(40) UNIQUE, n INTEGER)")
		e.run("CREATE TABLE named (name VARCHAR(40) NOT NULL, n INTEGER NOT NULL, v INTEGER, PRIMARY KEY (name, n))")
		all := "SELECT 1, CAST(name AS CHAR(40)), n FROM token UNION ALL SELECT 2, CAST(name AS CHAR(40)), n FROM named ORDER BY 1, 2, 3"
		e.run("INSERT INTO named VALUES ('ann', 5, 5)")
		before := e.dump(all)
		statements := map[schema.Dialect][]string{
			schema.MySQL: {
				"INSERT INTO token VALUES (UNHEX('00ff0102030405060708090a0b0c0d0e'), 'a', ?), (UNHEX(REPLACE(UUID(), '-', '')), 'b', 2)",
				"INSERT INTO token SET id = UNHEX(LEFT(SHA2('x', 256), 32)), name = ?",
				"INSERT INTO token (name, n, id) VALUES (CONCAT('张', ?), 1 + 1, RANDOM_BYTES(16)), ('c', 3, X'00') ON DUPLICATE KEY UPDATE n = 3",
				"INSERT INTO named (n, name, v) VALUES (2 + 3, LOWER('ANN'), ?) ON DUPLICATE KEY UPDATE v = 9, v = v + 1",
				"REPLACE INTO named (n, name, v) VALUES ((SELECT MAX(n) + 1 FROM named AS x), UPPER('ann'), ?)",
				"INSERT INTO named (name, n, v) VALUES (UUID(), 1, ?)", // MariaDB has a separate type for UUIDs.
			},
			schema.SQLite: {
				"INSERT INTO token VALUES (randomblob(16), 'a', ?), (x'00ff', 'b', 2)",
				"INSERT INTO token (name, n, id) VALUES ('it''s ' || ?, 1 + 1, randomblob(16)), ('c', 3, x'00') ON CONFLICT (name) DO UPDATE SET n = 3",
				"INSERT INTO named (n, name, v) VALUES (2 + 3, lower('ANN'), ?) ON CONFLICT DO UPDATE SET v = 10",
				"REPLACE INTO named (n, name, v) VALUES ((SELECT MAX(n) + 1 FROM named), upper('ann'), ?)",
			},
			schema.PostgreSQL: {
				"INSERT INTO token VALUES (decode('00ff', 'hex'), 'a', ?), (decode(md5('x'), 'hex'), 'b', 2)",
				"INSERT INTO named (n, name, v) VALUES (2 + 3, lower('ANN'), ?) ON CONFLICT (name, n) DO UPDATE SET v = 10",
			},
		}[e.dialect]
		for _, statement := range statements {
			if e.server() == "MariaDB" && statement[len("INSERT INTO token ("):][:4] == "name" {
				continue // older versions have no RANDOM_BYTES
			}
			ctx, x := e.global()
			_, err := e.db.ExecContext(ctx, statement, 7)
			require.NoError(t, err, statement)
			require.NotEqual(t, before+e.dump("SELECT v FROM named"), e.dump(all)+"5\n", statement)
			e.tc.rollback(x)
			require.Equal(t, before, e.dump(all), statement)
			require.Equal(t, "5\n", e.dump("SELECT v FROM named"), statement)
		}
		if e.dialect == schema.MySQL { // the expression names another column
			ctx, _ := e.global()
			_, err := e.db.ExecContext(ctx, "INSERT INTO named (n, name) VALUES (1, n + 1)")
			require.ErrorIs(t, err, sqlparse.ErrUnsupported)
		}
	})
}

// Rows that IGNORE leaves unchanged are not included in the images.
func TestUpdatesAndDeletesThatSkipRows(t *testing.T) {
	check := func(t *testing.T, e *env, statements ...string) {
		e.run("CREATE TABLE parent (id INT PRIMARY KEY, code INT UNIQUE)")
		e.run("CREATE TABLE child (id INT PRIMARY KEY, parent INT, FOREIGN KEY (parent) REFERENCES parent (id))")
		e.run("INSERT INTO parent VALUES (1, 1), (2, 2), (3, 3), (4, 4)")
		e.run("INSERT INTO child VALUES (1, 2)")
		all := "SELECT * FROM parent ORDER BY id"
		before := e.dump(all)
		for _, statement := range statements {
			ctx, x := e.global()
			e.exec(ctx, statement)
			require.NotEqual(t, before, e.dump(all), statement)
			require.Contains(t, e.dump(all), "2|2\n", statement)
			e.tc.rollback(x)
			require.Equal(t, before, e.dump(all), statement)
			require.Equal(t, "0", e.undoRows())
		}
	}
	onMySQL(t, settings{}, nil, func(t *testing.T, e *env) {
		check(t, e, "UPDATE IGNORE parent SET code = 7 WHERE id <> 2", "UPDATE IGNORE parent SET code = id + 1 WHERE id IN (2, 4)", "DELETE IGNORE FROM parent",
			"DELETE IGNORE FROM parent ORDER BY id LIMIT 3", "DELETE IGNORE parent FROM parent JOIN parent AS p ON p.id = parent.id", "UPDATE IGNORE parent JOIN child ON child.id < parent.id - 1 SET code = 9")
	})
	t.Run("SQLite", func(t *testing.T) {
		check(t, onSQLite(t, settings{}), "UPDATE OR IGNORE parent SET code = 7 WHERE id <> 2", "UPDATE OR IGNORE parent SET code = id + 1 WHERE id IN (2, 4)")
	})
}

// A BIT column stores the bits of a number, but for a text it stores the bits of the characters.
func TestComputedBits(t *testing.T) {
	ddl := []string{"CREATE TABLE flags (mask BIT(8) PRIMARY KEY, n INT)"}
	onMySQL(t, settings{}, ddl, func(t *testing.T, e *env) {
		ctx, x := e.global()
		_, err := e.db.ExecContext(ctx, "INSERT INTO flags VALUES (1 + 1, 1)")
		require.ErrorIs(t, err, sqlparse.ErrUnsupported)
		e.exec(ctx, "INSERT INTO flags VALUES (b'10', 1), (?, 1)", []byte{3})
		require.Equal(t, "2\n3\n", e.dump("SELECT mask + 0 FROM flags ORDER BY mask"))
		e.tc.rollback(x)
		require.Empty(t, e.dump("SELECT * FROM flags"))
	})
}
