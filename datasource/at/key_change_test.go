package at_test

import (
	"database/sql"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/datasource/at"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
	"github.com/qiao-tx/qiao/datasource/undo"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/rm"
)

func TestEverydayKeyChanges(t *testing.T) {
	checkEveryday(t, []everyday{
		{"UPDATE product SET id = 4711 WHERE id = 1", nil, ""},
		{"UPDATE product SET n = ?, id = ?, code = ? WHERE id = ?", []any{7, 4711, "new", 1}, ""},
		{"UPDATE product SET id = '8' WHERE code = 'b'", nil, ""},
		{"UPDATE product SET n = n + ?, id = id + ? WHERE n > ?", []any{1, 10, 1}, ""},
		{"UPDATE product AS p SET id = CASE WHEN p.id = 2 THEN 20 ELSE p.id END, n = 9", nil, ""},
		{"UPDATE product SET id = id - 1", nil, ""},
		{"UPDATE product SET id = id + 1 ORDER BY id DESC", nil, "MySQL MariaDB"},
		{"UPDATE product SET id = id * 10 / 2 + 1e1 ORDER BY n DESC LIMIT 3", nil, "MySQL MariaDB"},
		{"UPDATE product SET id = id * 10 / 2", nil, ""},
		{"UPDATE product SET id = id + 10 WHERE id > 99", nil, ""},
		{"UPDATE product SET id = (SELECT n FROM price WHERE price.code = product.code) WHERE id < 3", nil, ""},
		{"UPDATE product SET id = id + 10 WHERE id = 2 RETURNING id, code", nil, "SQLite PostgreSQL"},
		{"UPDATE product SET id = price.n + ? FROM price WHERE price.code = product.code AND price.n > ?", []any{1, 0}, "SQLite PostgreSQL"},
		{"UPDATE product p JOIN price q ON q.code = p.code AND q.n > ? SET p.id = q.n + ?", []any{0, 1}, "MySQL MariaDB"},
		{"UPDATE product p JOIN price q ON q.code = p.code SET id = 70, q.n = 0 WHERE p.id = 1", nil, "MySQL MariaDB"},
		{"UPDATE product SET id = floor(random()) + 9 WHERE id = 1", nil, "PostgreSQL"},
		{"UPDATE product SET (id, n) = (9, 9) WHERE id = 1", nil, "PostgreSQL"},
		{"UPDATE price SET code = upper(code)", nil, ""},
		{"UPDATE price SET code = ? WHERE code = ?", []any{"A", "a"}, ""},
		{"UPDATE price SET code = 'é', n = NULL WHERE n = 100", nil, ""},
		{"UPDATE items SET item = item + 10 WHERE amount > 2", nil, "MySQL MariaDB PostgreSQL"},
	}, "CREATE VIEW items AS SELECT id AS item, n AS amount FROM product")
}

var mirrors = []string{
	"CREATE TABLE mirror (id INT PRIMARY KEY, name VARCHAR(9) UNIQUE)",
	"CREATE TABLE note (id INT PRIMARY KEY, mirror INT, FOREIGN KEY (mirror) REFERENCES mirror (id) ON UPDATE CASCADE ON DELETE CASCADE)",
	"CREATE TABLE link (id INT PRIMARY KEY, mirror INT, FOREIGN KEY (mirror) REFERENCES mirror (id) ON UPDATE SET NULL)",
	"CREATE TABLE part (mirror INT, pos INT, n INT, PRIMARY KEY (mirror, pos), FOREIGN KEY (mirror) REFERENCES mirror (id) ON UPDATE CASCADE)",
	"CREATE TABLE piece (id INT PRIMARY KEY, mirror INT, pos INT, FOREIGN KEY (mirror, pos) REFERENCES part (mirror, pos) ON UPDATE CASCADE)",
	"INSERT INTO mirror VALUES (1, 'a'), (2, 'b')",
	"INSERT INTO note VALUES (10, 1), (20, 2)",
	"INSERT INTO link VALUES (10, 1), (20, 2)",
	"INSERT INTO part VALUES (1, 1, 11), (1, 2, 12), (2, 1, 21)",
	"INSERT INTO piece VALUES (10, 1, 2), (20, 2, 1)",
}

func (e *env) allMirrors() (all string) {
	for _, table := range []string{"mirror", "note", "link", "part", "piece"} {
		all += table + "\n" + e.dump("SELECT * FROM "+table+" ORDER BY 1, 2")
	}
	return all
}

// inOneTransaction runs statements, and returns their first error.
func (e *env) inOneTransaction(db *sql.DB, statements ...string) (x string, _ error) {
	ctx, x := e.global()
	tx, err := db.BeginTx(ctx, nil)
	require.NoError(e.t, err)
	defer tx.Rollback()
	for _, statement := range statements {
		if _, err := tx.Exec(statement); err != nil {
			return x, err
		}
	}
	return x, tx.Commit()
}

func TestAKeyChangeWithForeignKeys(t *testing.T) {
	onEachDatabase(t, withForeignKeys, mirrors, func(t *testing.T, e *env) {
		before := e.allMirrors()
		for _, statements := range [][]string{
			{"UPDATE mirror SET id = 4711 WHERE id = 1"},
			{"UPDATE mirror SET id = id + 10, name = upper(name)"},
			{"UPDATE mirror SET id = id - 1"},
			{"UPDATE part SET pos = pos + 5, mirror = 2 WHERE mirror = 1"},
			{"UPDATE mirror SET id = 3 WHERE id = 1", "UPDATE mirror SET id = 1 WHERE id = 3"},
			{"UPDATE mirror SET id = 3 WHERE id = 1", "UPDATE mirror SET id = 1 WHERE id = 2", "UPDATE mirror SET id = 2 WHERE id = 3"},
			{"UPDATE mirror SET id = 3 WHERE id = 1", "INSERT INTO mirror VALUES (1, 'c')", "INSERT INTO part VALUES (1, 1, 0), (3, 3, 0)", "UPDATE part SET n = 1"},
			{"INSERT INTO part VALUES (2, 2, 12)", "INSERT INTO note VALUES (30, 2)", "UPDATE mirror SET id = id - 1", "DELETE FROM note"},
		} {
			for _, together := range []bool{true, false} {
				e.run("UPDATE mirror SET name = name WHERE id = 2") // PostgreSQL then visits row 1 first.
				ctx, x := e.global()
				if together {
					var err error
					x, err = e.inOneTransaction(e.db, statements...)
					require.NoError(t, err, "%q", statements)
				} else {
					for _, statement := range statements {
						e.exec(ctx, statement)
					}
				}
				assert.NotEqual(t, before, e.allMirrors(), "%q", statements)
				e.tc.rollback(x)
				require.Equal(t, before, e.allMirrors(), "%q", statements)
			}
		}
	})
}

func TestAKeyChangeLocksBothKeys(t *testing.T) {
	onEachDialect(t, withForeignKeys, mirrors, func(t *testing.T, e *env) {
		before := e.allMirrors()
		for _, held := range []string{"mirror:1", "mirror:4711", "note:10", "part:1_2", "part:4711_2", "piece:10"} {
			e.tc.hold("another", e.id, held)
			x, err := e.inOneTransaction(e.db, "UPDATE mirror SET id = 4711 WHERE id = 1")
			assert.ErrorIs(t, err, rm.ErrLockConflict, held)
			e.tc.rollback(x)
			e.tc.release("another")
			require.Equal(t, before, e.allMirrors())
		}
	})
}

// Read as deletes and inserts, the entries give each key's committed row. Their extensions keep other readers from undoing
// them in that way.
func TestTheUndoRecordOfAKeyChange(t *testing.T) {
	e := onSQLite(t, withForeignKeys, mirrors...)
	ctx, _ := e.global()
	e.exec(ctx, "UPDATE mirror SET id = 7 WHERE id = 2")
	assert.Contains(t, e.dump("SELECT context FROM undo_log"), "serializer=qiao-v2&")
	record, err := undo.Codec{Dialect: schema.SQLite}.Decode([]byte(strings.TrimSpace(e.dump("SELECT rollback_info FROM undo_log"))))
	require.NoError(t, err)
	type summary struct {
		kind      sqlparse.Kind
		extension undo.Extension
		firstKey  any
	}
	entries := map[string][]summary{}
	for _, entry := range record.Entries {
		rows := append(entry.Before.Rows, entry.After.Rows...)
		table := strings.Trim(entry.Table, "\"`")
		entries[table] = append(entries[table], summary{entry.Kind, entry.Extension, rows[0][0].Value})
	}
	assert.Equal(t, []summary{{sqlparse.Delete, undo.OldKey, int64(2)}, {sqlparse.Insert, undo.NewKey, int64(7)}}, entries["mirror"])
	assert.Equal(t, []summary{{sqlparse.Delete, "", int64(2)}, {sqlparse.Insert, undo.CascadedKey, int64(7)}}, entries["part"])
}

func TestAKeyChangeMeetsAnotherWriter(t *testing.T) {
	onEachDialect(t, withForeignKeys, mirrors, func(t *testing.T, e *env) {
		before := e.allMirrors()
		for _, c := range []struct {
			change, repair string
			status         protocol.BranchStatus
		}{
			{"UPDATE mirror SET name = 'x' WHERE id = 7", "UPDATE mirror SET name = 'c' WHERE id = 7", protocol.BranchPhaseTwoRollbackFailedUnretryable},
			{"INSERT INTO mirror VALUES (3, 'x')", "DELETE FROM mirror WHERE id = 3", protocol.BranchPhaseTwoRollbackFailedUnretryable},
			{"DELETE FROM mirror WHERE id = 7", "INSERT INTO mirror VALUES (7, 'c')", protocol.BranchPhaseTwoRollbackFailedUnretryable},
			{"INSERT INTO link VALUES (70, 7)", "DELETE FROM link WHERE id = 70", protocol.BranchPhaseTwoRollbackFailedRetryable},
		} {
			e.run("INSERT INTO mirror VALUES (3, 'c')")
			ctx, x := e.global()
			e.exec(ctx, "UPDATE mirror SET id = 7 WHERE id = 3")
			e.run(c.change)
			changed := e.allMirrors()
			status, _ := e.connector.Resource().Rollback(t.Context(), e.tc.branchesOf(x)[0])
			assert.Equal(t, c.status, status, c.change)
			assert.Equal(t, changed, e.allMirrors(), c.change)
			e.run(c.repair)
			e.tc.rollback(x)
			assert.Equal(t, "3|c\n", e.dump("SELECT * FROM mirror WHERE id > 2"))
			e.run("DELETE FROM mirror WHERE id = 3")
			require.Equal(t, before, e.allMirrors())
		}
	})
}

func TestKeyChangesOfATree(t *testing.T) {
	ddl := []string{
		"CREATE TABLE node (id INT PRIMARY KEY, parent INT REFERENCES node (id) ON UPDATE CASCADE ON DELETE CASCADE)",
		"INSERT INTO node VALUES (1, 1), (2, 1), (3, 2), (4, 3)",
	}
	for _, e := range []*env{onPostgres(t, settings{}, ddl...), onSQLite(t, withForeignKeys, ddl...)} {
		before := e.dump("SELECT * FROM node ORDER BY id")
		for _, statement := range []string{"UPDATE node SET id = id + 10", "UPDATE node SET id = id + 10 WHERE id IN (2, 3)", "UPDATE node SET id = 9, parent = 1 WHERE id = 3"} {
			ctx, x := e.global()
			e.exec(ctx, statement)
			e.tc.rollback(x)
			require.Equal(t, before, e.dump("SELECT * FROM node ORDER BY id"), statement)
		}
	}
}

func TestPostgresAKeyChangeMovesARowToAnotherPartition(t *testing.T) {
	e := onPostgres(t, settings{}, "CREATE TABLE sale (id INT PRIMARY KEY, n INT) PARTITION BY RANGE (id)",
		"CREATE TABLE low PARTITION OF sale FOR VALUES FROM (0) TO (10)", "CREATE TABLE high PARTITION OF sale DEFAULT", "INSERT INTO sale VALUES (1, 1), (2, 2)")
	ctx, x := e.global()
	e.exec(ctx, "UPDATE sale SET id = id * 7")
	assert.Equal(t, "14|2\n", e.dump("SELECT * FROM high"))
	e.tc.rollback(x)
	assert.Equal(t, "1|1\n2|2\n", e.dump("SELECT * FROM low ORDER BY id"))

	e.run("CREATE TABLE gone (id INT)")
	e.run("CREATE FUNCTION remember() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN INSERT INTO gone VALUES (old.id); RETURN old; END $$")
	e.run("CREATE TRIGGER remembered AFTER DELETE ON sale FOR EACH ROW EXECUTE FUNCTION remember()")
	ctx, _ = e.global()
	_, err := e.db.ExecContext(ctx, "UPDATE sale SET id = 70 WHERE id = 1")
	assert.ErrorContains(t, err, "remembered")
	assert.Empty(t, e.dump("SELECT * FROM gone"))
}

func TestKeysThatCannotBeKnown(t *testing.T) {
	onEachDatabase(t, settings{}, nil, func(t *testing.T, e *env) {
		e.createProducts()
		e.restockFor("")
		before := e.rows()
		for _, s := range []everyday{
			{text: "UPDATE product SET id = 100 + FLOOR(RAND() * 1e9)", on: "MySQL MariaDB"},
			{text: "UPDATE product SET n = n + 10, id = n", on: "MySQL MariaDB"},
			{text: "UPDATE IGNORE product SET id = id + 1", on: "MySQL MariaDB"},
			{text: "UPDATE product p, price q SET p.id = q.n WHERE p.id = 1", on: "MySQL MariaDB"},
			{text: "UPDATE product SET id = price.n FROM price WHERE id = 1", on: "SQLite PostgreSQL"},
			{text: "UPDATE product SET id = random() * 1e9", on: "SQLite PostgreSQL"},
		} {
			if !s.isFor(e.server()) {
				continue
			}
			ctx, _ := e.global()
			tx, err := e.db.BeginTx(ctx, nil)
			require.NoError(t, err)
			_, err = tx.Exec(s.text)
			assert.ErrorIs(t, err, at.ErrPrimaryKeyChanged, s.text)
			require.NoError(t, tx.Commit(), "the refusal comes before the statement")
			require.Equal(t, before, e.rows(), s.text)
		}
	})
}

func TestKeyChangesOfEachType(t *testing.T) {
	onEachDatabase(t, settings{}, nil, func(t *testing.T, e *env) {
		cases := [][3]string{ // the type, the key and its new value
			{"DECIMAL(6, 2)", "1.5", "k + 1"},
			{"CHAR(5)", "'ab'", "upper(k)"},
			{"DATE", "'2020-01-01'", "'2021-02-03'"},
		}
		switch e.dialect {
		case schema.MySQL:
			cases = append(cases, [][3]string{
				{"DATETIME", "'2020-01-01 10:00:00'", "k + INTERVAL 1 DAY"},
				{"TIMESTAMP", "'2020-01-01 10:00:00'", "k + INTERVAL 1 DAY"},
				{"BINARY(2)", "x'00ff'", "REVERSE(k)"},
				{"BIGINT UNSIGNED", "18446744073709551615", "k - 7"},
			}...)
		case schema.PostgreSQL:
			cases = append(cases, [][3]string{
				{"TIMESTAMPTZ", "'2020-01-01 10:00:00+02'", "k + INTERVAL '1 day'"},
				{"UUID", "'00000000-0000-0000-0000-000000000001'", "md5(k::text)::uuid"},
				{"BYTEA", `'\x00ff'`, "k || k"},
			}...)
		}
		for i, c := range cases {
			table := "typed" + strconv.Itoa(i)
			e.run("CREATE TABLE " + table + " (a INT, k " + c[0] + " NOT NULL, n INT, PRIMARY KEY (a, k))")
			e.run("INSERT INTO " + table + " VALUES (1, " + c[1] + ", 1), (2, " + c[1] + ", 2)")
			before := e.dump("SELECT * FROM " + table + " ORDER BY n")
			ctx, x := e.global()
			_, err := e.db.ExecContext(ctx, "UPDATE "+table+" SET k = "+c[2]+", a = a + 10")
			assert.NoError(t, err, c[0])
			e.tc.rollback(x)
			assert.Equal(t, before, e.dump("SELECT * FROM "+table+" ORDER BY n"), c[0])
		}
	})
}

// A table that the user cannot see may refer to the key, and a rollback would not restore its references.
func TestAKeyChangeBesideHiddenTables(t *testing.T) {
	onMySQL(t, settings{}, []string{mirrors[0], mirrors[2], mirrors[5], mirrors[7], "ALTER TABLE mirror DROP INDEX name"}, func(t *testing.T, e *env) {
		narrow := e.asUser("GRANT ALL ON undo_log TO USER", "GRANT ALL ON mirror TO USER")
		ctx, x := narrow.global()
		narrow.exec(ctx, "UPDATE mirror SET id = 1, name = 'x' WHERE id = 1")
		narrow.refuses(ctx, "UPDATE mirror SET id = 7 WHERE id = 1", "SELECT on the whole database")
		narrow.tc.rollback(x)
		assert.Equal(t, "10|1\n20|2\n", e.dump("SELECT * FROM link ORDER BY id"))
	})
}

func TestAKeyChangeBesideTriggers(t *testing.T) {
	ddl := append(slices.Clone(stock), "CREATE TABLE gone (id INT)", "CREATE TRIGGER remembered AFTER DELETE ON stock FOR EACH ROW INSERT INTO gone VALUES (old.id)",
		"CREATE TRIGGER derived BEFORE UPDATE ON stock FOR EACH ROW SET new.n = new.id * 10")
	onMySQL(t, settings{}, ddl, func(t *testing.T, e *env) {
		before := e.dump(allStock)
		ctx, x := e.global()
		e.exec(ctx, "UPDATE stock SET id = id + 10")
		assert.Equal(t, "110\n", e.dump("SELECT n FROM stock WHERE id = 11"))
		e.tc.rollback(x)
		assert.Equal(t, before, e.dump(allStock))
		assert.Empty(t, e.dump("SELECT * FROM gone"))

		e.run("CREATE TRIGGER counted BEFORE UPDATE ON stock FOR EACH ROW SET new.note = CONCAT(old.note, '!')")
		ctx, _ = e.global()
		e.refuses(ctx, "UPDATE stock SET id = 7 WHERE id = 1", "counted")
		assert.Equal(t, before, e.dump(allStock))
	})
}
