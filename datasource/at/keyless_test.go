package at_test

import (
	"database/sql"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/go-sql-driver/mysql"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/datasource/at"
	"github.com/qiao-tx/qiao/datasource/meta"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
)

var paid = []string{
	"CREATE TABLE paid (acct INT, amount DECIMAL(10,2), note VARCHAR(20) DEFAULT 'none')",
	"INSERT INTO paid VALUES (1, 1, 'a'), (1, 1, 'A'), (1, 1, 'a '), (1, 1, NULL), (1, 1, ''), (2, 1.01, 'none')",
}

func TestInsertsWithoutAKey(t *testing.T) {
	ddl := append([]string{"CREATE TABLE event (n INT, at TIMESTAMP DEFAULT CURRENT_TIMESTAMP, twice INT GENERATED ALWAYS AS (2 * n) STORED)"}, paid...)
	onEachServer(t, shortLockWaits, ddl, func(t *testing.T, e *env) {
		for _, note := range []any{"a", "A", "a ", "á", nil, ""} {
			e.requireUndone("paid", "INSERT INTO paid VALUES (1, 1, ?)", note)
		}
		e.requireUndone("paid", "INSERT INTO paid (acct, amount) VALUES (2, 1.005), (1 + 1, 1.01), (3, -0.5), (4, NULL), (4, NULL), (5, ?)", 0.1)
		e.requireUndone("paid", "INSERT INTO paid SELECT * FROM paid WHERE acct > ?", 0)
		e.requireUndone("event", "INSERT INTO event (n) VALUES (1), (1)")
		e.requireUndone("event", "INSERT INTO event (n, at) VALUES (1, CURRENT_TIMESTAMP), (2, ?)", time.Now())
		e.requireUndone("event", "INSERT INTO event (n) SELECT acct FROM paid")
		many := "INSERT INTO paid VALUES (1, 1, 'a')"
		for i := range 300 {
			many += fmt.Sprintf(", (%d, 1, 'A')", i%250)
		}
		e.requireUndone("paid", many)
		if e.dialect != schema.SQLite {
			e.run("ALTER TABLE event ALTER n SET DEFAULT 7")
			e.requireUndone("event", "INSERT INTO event (at) VALUES (DEFAULT)")
		}
		if e.dialect == schema.MySQL {
			e.run("CREATE TABLE counted (id INT AUTO_INCREMENT, n INT, KEY (id))")
			e.run("INSERT INTO counted (n) VALUES (1)")
			e.requireUndone("counted", "INSERT INTO counted (n) VALUES (1), (1)")
			e.requireUndone("counted", "INSERT INTO counted VALUES (1, 1)")
			e.requireUndone("paid", "INSERT INTO paid SET amount = RAND() * 100, note = LEFT(UUID(), 8) ON DUPLICATE KEY UPDATE acct = acct")
			e.requireUndone("paid", "INSERT IGNORE INTO paid VALUES ()")
		} else {
			e.requireUndone("paid", "INSERT INTO paid VALUES (1, 1, 'a') ON CONFLICT DO NOTHING RETURNING acct")
		}
		if e.dialect == schema.PostgreSQL {
			e.requireUndone("paid", "WITH made AS (INSERT INTO event (n) VALUES (1), (1) RETURNING n) INSERT INTO paid (acct) TABLE made")
			assert.Empty(t, e.sortedRows("event"))
		}
		if skip := map[string]string{"MariaDB": "IGNORE", "SQLite": "OR IGNORE"}[path.Base(t.Name())]; skip != "" {
			e.run("CREATE TABLE tagged (n INT UNIQUE)")
			e.run("INSERT INTO tagged VALUES (1)")
			e.requireUndone("tagged", "INSERT "+skip+" INTO tagged VALUES (1), (2), (2), (NULL)")
		}

		ctx, x := e.global()
		e.fails(ctx, meta.ErrNoPrimaryKey, "UPDATE paid SET acct = 2")
		e.fails(ctx, meta.ErrNoPrimaryKey, "DELETE FROM paid")
		e.exec(ctx, "INSERT INTO paid SELECT * FROM paid WHERE acct < 0")
		result, err := e.db.ExecContext(ctx, "INSERT INTO paid (acct) VALUES (7), (7)")
		require.NoError(t, err)
		n, _ := result.RowsAffected()
		assert.EqualValues(t, 2, n)
		if id, _ := result.LastInsertId(); e.dialect == schema.MySQL {
			assert.Zero(t, id)
		}
		assert.NotContains(t, e.dump("SELECT context FROM undo_log WHERE xid = ?", x), "jackson", "older readers must refuse it")
		other, _ := e.global()
		e.exec(other, "SELECT * FROM paid FOR UPDATE")
		e.exec(at.WithGlobalLocks(t.Context()), "DELETE FROM paid WHERE acct < 7")
		e.tc.commit(x)
		assert.Equal(t, "7|none\n7|none\n", e.dump("SELECT acct, note FROM paid"))
	})
}

// AT searches for a row that an INSERT has skipped. That must also work for a table that has no key to select.
func TestSkippedInsertWithoutAKey(t *testing.T) {
	e := onPostgres(t, settings{}, "CREATE TABLE tagged (n INT UNIQUE)", "INSERT INTO tagged VALUES (1)")
	for _, conflict := range []string{"DO NOTHING", "(n) DO NOTHING RETURNING n"} {
		ctx, x := e.global()
		tx, err := e.db.BeginTx(ctx, nil)
		require.NoError(t, err)
		for _, due := range []struct{ value, inserted int64 }{{1, 0}, {2, 1}, {1, 0}, {2, 0}} {
			result, err := tx.Exec("INSERT INTO tagged VALUES ($1) ON CONFLICT "+conflict, due.value)
			require.NoError(t, err, conflict)
			n, _ := result.RowsAffected()
			assert.Equal(t, due.inserted, n, conflict)
		}
		require.NoError(t, tx.Commit())
		e.tc.rollback(x)
		assert.Equal(t, "1\n", e.dump("SELECT n FROM tagged"))
	}
}

func TestEqualRowsOfConcurrentTransactions(t *testing.T) {
	onEachServer(t, settings{}, paid[:1], func(t *testing.T, e *env) {
		const insert = "INSERT INTO paid (acct) VALUES (1), (1)"
		var uncommitted *sql.Tx
		if e.dialect != schema.SQLite { // A locking scan would wait for this uncommitted insert.
			var err error
			uncommitted, err = e.plain.Begin()
			require.NoError(t, err)
			_, err = uncommitted.Exec(insert)
			require.NoError(t, err)
		}
		var open []string
		for range 6 {
			ctx, x := e.global()
			e.exec(ctx, insert)
			open = append(open, x)
		}
		if uncommitted != nil {
			require.NoError(t, uncommitted.Rollback())
		}
		var wg sync.WaitGroup
		for _, x := range open[1:] {
			wg.Go(func() {
				_, err := e.connector.Resource().Rollback(t.Context(), e.tc.branchesOf(x)[0])
				assert.NoError(t, err)
			})
		}
		wg.Wait()
		assert.Len(t, e.sortedRows("paid"), 2)
	})
}

func TestRowsWithoutAKeyThatOthersChange(t *testing.T) {
	onEachServer(t, settings{}, paid[:1], func(t *testing.T, e *env) {
		ctx, x := e.global()
		e.exec(ctx, "INSERT INTO paid (acct) VALUES (1), (2), (3)")
		stops := func(evidence string) {
			before := e.dump("SELECT COUNT(*) FROM paid")
			_, err := e.connector.Resource().Rollback(t.Context(), e.tc.branchesOf(x)[0])
			require.ErrorIs(t, err, at.ErrDirty)
			require.ErrorContains(t, err, evidence)
			require.Equal(t, before, e.dump("SELECT COUNT(*) FROM paid"))
		}
		e.run("UPDATE paid SET note = 'NONE' WHERE acct = 2")
		stops(`acct="2" amount=NULL note="none": expected 1 with these values, found 0`)
		e.run("UPDATE paid SET note = 'none'")
		e.run("ALTER TABLE paid ADD shop INT")
		e.run("INSERT INTO paid (acct, shop) VALUES (1, 9)")
		stops("differ in newer columns")
		e.run("UPDATE paid SET shop = 9")
		e.tc.rollback(x)
		assert.Equal(t, "1\n", e.dump("SELECT acct FROM paid"))
	})
}

// The rollback of each value must leave the other values alone, even if the column treats them as equal or cannot
// compare them.
func TestRowsWithoutAKeyAreComparedExactly(t *testing.T) {
	columns := map[schema.Dialect]map[string][]string{
		schema.PostgreSQL: {
			"NUMERIC": {"1.0", "1.00", "'NaN'"}, "FLOAT8": {"0", "'-0'", "'NaN'", "0.1"}, "INTERVAL": {"'1 day'", "'24 hours'"},
			"JSON": {"'[1]'", "'[ 1]'"}, "POINT": {"'(1,2)'", "'(1,3)'"}, "TIMESTAMPTZ": {"now()"}, "CHAR(3)": {"'a'"},
			"BYTEA": {"''", "'a'"}, "TEXT[]": {"'{a}'", "'{NULL}'"}, `TEXT COLLATE "POSIX"`: {"'a'"}, "TIMETZ": {"'10:00+01'"},
		},
		schema.SQLite: {
			"": {"1", "1.0", "'1'", "x'31'", "x''", "''"}, "TEXT COLLATE NOCASE": {"'a'", "'A'", "1"}, "REAL": {"1", "0.1", "'2'"},
			"DATETIME": {"'2020-01-02 03:04:05'", "1.0"},
		},
		schema.MySQL: {
			"VARCHAR(3) CHARSET latin1": {"'é'", "'e'", "'E'"},
			"FLOAT":                     {"1", "1.0000001"}, "DOUBLE(6,2)": {"1.005", "1.01"}, "POINT": {"POINT(1, 2)", "POINT(1, 3)"},
			"JSON": {"'[1]'", "'[1.0]'", "JSON_OBJECT('b', 1, 'a', 0.1)"}, "BIT(9) DEFAULT 5": {"DEFAULT", "b'11'"},
			"ENUM('A','b') NOT NULL": {"'b'", "'a'"}, "VARBINARY(3) DEFAULT ''": {"DEFAULT", "x'00'"}, "DATETIME(3) DEFAULT NOW(3)": {"DEFAULT"},
		},
	}
	onEachServer(t, settings{}, nil, func(t *testing.T, e *env) {
		for i, declared := range slices.Sorted(maps.Keys(columns[e.dialect])) {
			table := fmt.Sprint("t", i)
			values := columns[e.dialect][declared]
			e.run("CREATE TABLE " + table + " (v " + declared + ")")
			all := "INSERT INTO " + table + " VALUES (" + strings.Join(values, "), (") + ")"
			e.requireUndone(table, all)
			e.run(all)
			for _, v := range values {
				e.requireUndone(table, "INSERT INTO "+table+" VALUES ("+v+")")
			}
		}
	})
}

// MySQL does not return the inserted row, so AT computes how each column converts a value. With -long, the test tries
// every value in every column and in each mode. AT may refuse the values that are listed for other columns.
func TestValuesThatMySQLConverts(t *testing.T) {
	moment := time.Date(2020, 12, 31, 23, 59, 59, 999_600_000, time.UTC)
	columns := map[string][]any{
		"INT": {2.5, -3.5, "2.5", " 7", true, "1e2", -0.2, "010"}, "BIGINT UNSIGNED": {uint64(1 << 63), 1e15}, "TINYINT(1)": {false, 5},
		"DECIMAL(6,2)": {1.005, "-1.005", 0.1, 3, []byte("1.5")}, "FLOAT": {0.1, "1234567.891", 16777217}, "DOUBLE": {1e-7, 1e300}, "FLOAT(7,2)": {1.005, -2.675},
		"CHAR(4)": {"a ", 12, ""}, "VARCHAR(4)": {"é     ", "a\t\t\t\t\t", 1.5, []byte("é"), "😀"}, "TEXT CHARSET latin1": {"é", moment},
		"BINARY(4)": {"a", []byte{0xff}}, "BLOB": {[]byte{}, []byte(nil), 1}, "BIT(1)": {true}, "BIT(12)": {300, []byte{1, 2}},
		"DATE": {moment, "2020-1-2", "2020-01-02 23:59:59.5"}, "TIME(1)": {"10:00:00.25", "-1 2:3"}, "YEAR": {2024, "1999", 0},
		"DATETIME": {moment, "20200102030405"}, "TIMESTAMP(3) NULL": {moment, nil}, "JSON": {`{"b": 1.10, "a": "é"}`},
		"ENUM('A','it''s','1')": {"a", "it's", 1, "1"}, "SET('a','B')": {"b,a", ""},
	}
	modes := map[string]string{"prepared": "parseTime=true&loc=Asia%2FShanghai&time_zone='%2B03:00'"}
	var others []any
	if *long {
		modes["interpolated"], modes["lenient"] = "interpolateParams=true", "sql_mode=''"
		others = append(slices.Concat(slices.Collect(maps.Values(columns))...), time.Time{}, "2020-01-02T03:04:05+02:00", "2020-02-30")
	}
	for name, database := range map[string]func(testing.TB) string{"8": testenv.MySQL, "5.7": testenv.OldestMySQL} {
		for mode, options := range modes {
			t.Run(name+"/"+mode, func(t *testing.T) {
				dsn, _, _ := strings.Cut(database(t), "?")
				e := openMySQL(t, testenv.WithParameters(dsn, options), settings{}, nil)
				for i, declared := range slices.Sorted(maps.Keys(columns)) {
					table := fmt.Sprint("t", i)
					e.run("CREATE TABLE " + table + " (v " + declared + ") CHARSET utf8mb4")
					for j, v := range slices.Concat(columns[declared], others) {
						ctx, x := e.global()
						_, err := e.db.ExecContext(ctx, "INSERT INTO "+table+" VALUES (?)", v)
						listedForOtherColumn := j >= len(columns[declared])
						switch {
						case err == nil:
							_, err = e.connector.Resource().Rollback(ctx, e.tc.branchesOf(x)[0])
						case listedForOtherColumn:
							err = nil // This value may be refused.
						}
						if left := e.sortedRows(table); err != nil || len(left) > 0 {
							t.Errorf("%s, %T %#[2]v: %q left: %v", declared, v, left, err)
							e.run("DELETE FROM " + table)
						}
					}
				}
			})
		}
	}
}

func TestInsertsWithoutAKeyThatMySQLCannotDescribe(t *testing.T) {
	e := openMySQL(t, testenv.MySQL(t), settings{dsn: func(c *mysql.Config) { c.Params = map[string]string{"sql_mode": "''"} }}, []string{
		paid[0], "CREATE TABLE rounded (f FLOAT DEFAULT 1234567.8)", "CREATE TABLE tagged (n INT UNIQUE)", "CREATE TABLE timed (at DATETIME)",
		"CREATE TRIGGER timed BEFORE INSERT ON timed FOR EACH ROW SET NEW.at = NOW()",
	})
	for _, rest := range []string{
		"paid (amount) VALUES (1e20)", "paid (acct) VALUES ('x')", "paid (acct) VALUES (0x31)", "paid (acct, amount) VALUES (1, acct)",
		"rounded VALUES ()", "tagged VALUES (1) ON DUPLICATE KEY UPDATE n = 2", "timed VALUES (NULL)",
	} {
		ctx, _ := e.global()
		_, err := e.db.ExecContext(ctx, "INSERT INTO "+rest)
		assert.ErrorContains(t, err, "primary key", rest)
		assert.Empty(t, e.sortedRows(strings.Fields(rest)[0]), rest)
	}
}
