package repairsql_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/go-sql-driver/mysql"
	_ "github.com/jackc/pgx/v5/stdlib"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	_ "modernc.org/sqlite"

	"github.com/qiao-tx/qiao/client"
	"github.com/qiao-tx/qiao/datasource"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/server/operator"
	"github.com/qiao-tx/qiao/server/servertest"
	"github.com/qiao-tx/qiao/tm"
)

// shop is a service with its database and coordinator.
type shop struct {
	*testing.T
	dialect schema.Dialect
	client  *client.Client
	api     *operator.Client
	config  datasource.Config
	// db takes part in global transactions, and plain does not. shell is the operator's session, which has unusual
	// settings.
	db, plain, shell *sql.DB
}

func onEachDatabase(t *testing.T, test func(*shop)) {
	for name, d := range map[string]struct {
		driver  string
		dialect schema.Dialect
		source  func(testing.TB) string
	}{
		"SQLite": {"sqlite", schema.SQLite, testenv.SQLite}, "PostgreSQL": {"pgx", schema.PostgreSQL, testenv.PostgreSQL},
		"MariaDB": {"mysql", schema.MySQL, testenv.MariaDB}, "MySQL": {"mysql", schema.MySQL, testenv.MySQL},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			dsn := d.source(t)
			s := &shop{T: t, dialect: d.dialect, api: &operator.Client{Server: servertest.Start(t)}}
			opened := func(db *sql.DB, err error) *sql.DB {
				require.NoError(t, err)
				t.Cleanup(func() { assert.NoError(t, db.Close()) })
				return db
			}
			s.plain, s.shell = opened(sql.Open(d.driver, dsn)), opened(sql.Open(d.driver, s.unusual(dsn)))
			require.NoError(t, datasource.CreateUndoTable(t.Context(), s.plain, d.dialect))
			var err error
			s.client, err = client.Open(t.Context(), client.Config{
				Addresses: []string{s.api.Server}, ApplicationID: "stock", Logger: slog.New(slog.NewTextHandler(t.Output(), nil)),
			})
			require.NoError(t, err)
			t.Cleanup(func() { assert.NoError(t, s.client.Close(context.Background())) })
			s.config = datasource.Config{Driver: d.driver, DSN: dsn}
			s.db = opened(datasource.Open(t.Context(), s.client.RM(), s.config))
			s.exec("CREATE TABLE stock (id INT PRIMARY KEY, n INT, note TEXT)", "INSERT INTO stock VALUES (1, 100, 'a'), (2, 100, 'a')")
			test(s)
		})
	}
}

func (s *shop) unusual(dsn string) string {
	switch s.dialect {
	case schema.PostgreSQL:
		return dsn + "&timezone=Asia/Tokyo&DateStyle=German&extra_float_digits=-5"
	case schema.MySQL:
		cfg, err := mysql.ParseDSN(dsn)
		require.NoError(s, err)
		cfg.MultiStatements = true
		cfg.Collation = "latin1_swedish_ci"
		cfg.Params = map[string]string{"time_zone": "'+09:00'", "sql_mode": "'ANSI,NO_BACKSLASH_ESCAPES'"}
		return cfg.FormatDSN()
	}
	return dsn
}

func (s *shop) exec(statements ...string) {
	s.Helper()
	for _, statement := range statements {
		_, err := s.plain.Exec(statement)
		require.NoError(s, err, statement)
	}
}

// rows returns a query's result as "a b, c d".
func (s *shop) rows(query string) string {
	rows, err := s.plain.Query(query)
	require.NoError(s, err)
	defer rows.Close()
	names, err := rows.Columns()
	require.NoError(s, err)
	var lines []string
	for rows.Next() {
		into := make([]any, len(names))
		line := make([]string, len(names))
		for i := range into {
			into[i] = new(sql.NullString)
		}
		require.NoError(s, rows.Scan(into...))
		for i, v := range into {
			line[i] = "NULL"
			if v.(*sql.NullString).Valid {
				line[i] = v.(*sql.NullString).String
			}
		}
		lines = append(lines, strings.Join(line, " "))
	}
	require.NoError(s, rows.Err())
	return strings.Join(lines, ", ")
}

func (s *shop) stock() string { return s.rows("SELECT * FROM stock ORDER BY id") }

// dirty causes a dirty rollback. It runs the statements in branch as one branch, runs other as another writer, and then
// rolls back. It returns the XID.
func (s *shop) dirty(other string, branch ...string) (x string) {
	err := s.client.TM().Run(s.Context(), tm.Options{Timeout: time.Hour}, func(ctx context.Context) error {
		x = xid.FromContext(ctx)
		tx, err := s.db.BeginTx(ctx, nil)
		require.NoError(s, err)
		for _, statement := range branch {
			_, err := tx.ExecContext(ctx, statement)
			require.NoError(s, err)
		}
		require.NoError(s, tx.Commit())
		s.exec(other)
		return errors.New("no money")
	})
	require.ErrorContains(s, err, "no money")
	// Run may return while the rollback is still being retried.
	status, err := s.client.TM().Wait(s.Context(), x)
	require.NoError(s, err)
	require.Equal(s, protocol.StatusRollbackFailed, status)
	return x
}

// script requests the repair script. It declares the column n an amount, and all other numeric columns plain values.
func (s *shop) script() operator.Repair {
	options := operator.RepairOptions{Amounts: []string{"n"}}
	r, err := s.api.RepairSQL(s.Context(), operator.Filter{}, options)
	options.Values = r.Undecided
	if len(r.Undecided) > 0 {
		require.Empty(s, r.SQL)
		r, err = s.api.RepairSQL(s.Context(), operator.Filter{}, options)
	}
	require.NoError(s, err)
	return r
}

// run runs a script twice, to check that the second run has no further effect.
func (s *shop) run(r operator.Repair) {
	s.Helper()
	require.NotEmpty(s, r.SQL, "%+v", r)
	for range 2 {
		_, err := s.shell.Exec(r.SQL)
		require.NoError(s, err, r.SQL)
	}
}

func (s *shop) retry(x string) operator.Details {
	d, err := s.api.Act(s.Context(), x, operator.Action{Kind: operator.Retry, Reason: "repaired"})
	require.NoError(s, err)
	return d
}

func (s *shop) repair(x string) {
	s.Helper()
	r := s.script()
	s.run(r)
	d := s.retry(x)
	require.Equal(s, "Rollbacked", d.Status, "%s\n%s", d.Reason, r.SQL)
	s.run(r)
}

// awkward lists column types with values that are hard to write in SQL. Each entry has the type, and literals for the
// values before the branch, after the branch, and as found by the rollback.
var awkward = map[schema.Dialect][][4]string{
	schema.MySQL: {
		{"VARCHAR(80)", `'it''s; -- \\'`, `'桥🌉 ?'`, `'\\''; DROP TABLE stock;\n\0\r'`}, {"TEXT", "NULL", "''", "'NULL'"},
		{"CHAR(5) CHARACTER SET latin1", "'é'", "'É'", "'e'"}, {"BLOB", "X'00ff'", "X''", "X'275c'"},
		{"BIGINT UNSIGNED", "18446744073709551615", "18446744073709551614", "0"}, {"TINYINT(1)", "0", "1", "5"},
		{"DECIMAL(40,10)", "-0.1", "123456789012345678901234567890.1", "1"}, {"YEAR", "1999", "2000", "2001"},
		{"FLOAT", "0.1", "1.2345678", "3e38"}, {"DOUBLE", "0.1", "1e-300", "0.30000000000000004"},
		{"BIT(9)", "1", "257", "0"}, {"BIT(1)", "0", "1", "NULL"}, {"ENUM('2','1','a''b')", "'1'", "'2'", "'a''b'"},
		{"TIMESTAMP(6) NULL", "'2020-01-01 01:02:03.5'", "'2021-01-01'", "'2022-01-01 00:00:00.000001'"},
		{"DATETIME(3)", "'2020-01-01 01:02:03.5'", "'1000-01-01'", "'9999-12-31'"}, {"TIME(2)", "'-838:00:00'", "'10:00:00'", "'01:02:03.5'"},
		{"JSON", `'{"a": "\\""}'`, "'null'", `'[1.5, "é"]'`},
	},
	schema.PostgreSQL: {
		{"text", `'it''s; -- \'`, `'桥🌉 $1 :x'`, `E'\\''; DROP TABLE stock;\n\\q\r'`}, {"varchar(9)", "NULL", "''", "'NULL'"},
		{"char(5)", "'a'", "'A'", "' a'"}, {"bytea", `'\x00ff'`, "''", `'\x275c'`}, {"bool", "true", "false", "NULL"},
		{"numeric", "'NaN'", "1.10", "123456789012345678901234567890.1"}, {"int8", "-9223372036854775807", "0", "9007199254740993"},
		{"float4", "0.1", "'-Infinity'", "1.2345678"}, {"float8", "'NaN'", "1e-300", "0.30000000000000004"},
		{"timestamptz", "'2020-01-02 01:02:03.5+02'", "'infinity'", "'0044-03-15 BC'"}, {"date", "'2020-01-02'", "'2020-02-01'", "'2021-03-04'"},
		{"interval", "'1 day'", "'-1 month 3 seconds'", "'24 hours'"}, {"json", `'{"a":  "\""}'`, "'null'", "'[1.50]'"},
		{"jsonb", "'{}'", "'[]'", `'"é"'`}, {"text[]", `'{"a,b",NULL}'`, "'{}'", `'{"\\"}'`}, {"bit(3)", "'101'", "'000'", "'111'"},
		{"inet", "'10.0.0.1'", "'10.0.0.0/8'", "'::1'"},
	},
	schema.SQLite: {
		{"TEXT COLLATE NOCASE", `'it''s; -- \'`, `'桥🌉 ?'`, `'''; DROP TABLE stock;' || char(10) || '.quit'`}, {"TEXT", "NULL", "''", "'NULL'"},
		{"BLOB", "X'00ff'", "'text'", "1.0"}, {"REAL", "0.1", "-9e999", "0.30000000000000004"},
		{"INTEGER", "-9223372036854775808", "'x'", "9007199254740993"}, {"DATETIME", "'2020-01-02T03:04:05Z'", "5", "'2021-01-01'"},
	},
}

// awkwardTable creates a table with one row and a column for each entry of awkward. set(i) returns the UPDATE that
// gives each column its i-th value, for i from 1 to 3.
func (s *shop) awkwardTable() (table string, set func(int) string) {
	table, key := s.dialect.Quote("Order 'li`n\"e%s 桥"), s.dialect.Quote("select")
	var columns [4]string
	for i, c := range awkward[s.dialect] {
		name := s.dialect.Quote(fmt.Sprintf("c'`\"%%d; -- %d", i))
		columns[0] += name + " " + c[0] + ", "
		for v := 1; v <= 3; v++ {
			columns[v] += ", " + name + " = " + c[v]
		}
	}
	set = func(v int) string { return "UPDATE " + table + " SET " + columns[v][2:] }
	s.exec("CREATE TABLE "+table+" ("+key+" VARCHAR(20), k INT, "+columns[0]+"PRIMARY KEY ("+key+", k))",
		"INSERT INTO "+table+" ("+key+", k) VALUES ('o''é', -1)", set(1))
	return table, set
}

func TestAwkwardNamesTypesAndValues(t *testing.T) {
	onEachDatabase(t, func(s *shop) {
		table, set := s.awkwardTable()
		for _, other := range []string{set(3), "DELETE FROM " + table} {
			x := s.dirty(other, set(2))
			found := s.rows("SELECT * FROM " + table)
			s.repair(x)
			require.Equal(s, found, s.rows("SELECT * FROM "+table))
			require.Empty(s, s.rows("SELECT * FROM qiao_repair"))
		}
	})
}

const take = "UPDATE stock SET n = n - 1 WHERE id = 1"

func TestAmountsAddUpWheneverOthersWrite(t *testing.T) {
	onEachDatabase(t, func(s *shop) {
		const deliver = "UPDATE stock SET n = n + 50 WHERE id = 1"
		x := s.dirty(deliver, take)
		stale := s.script()
		s.exec(deliver) // before the first run
		s.run(stale)
		require.Equal(s, "1 199 a, 2 100 a", s.stock())
		require.Equal(s, "RollbackFailed", s.retry(x).Status)

		s.run(s.script())
		s.exec(deliver) // before the retry
		require.Equal(s, "RollbackFailed", s.retry(x).Status)

		last := s.script()
		s.run(last)
		require.Equal(s, "Rollbacked", s.retry(x).Status)
		s.exec("UPDATE stock SET n = 149 WHERE id = 1") // before the second run, and by chance to a value that a rollback has found
		s.run(last)
		s.run(stale)
		require.Equal(s, "1 299 a, 2 100 a", s.stock())
		require.Empty(s, s.rows("SELECT * FROM qiao_repair"))
	})
}

func TestAnAmountThatWasNull(t *testing.T) {
	onEachDatabase(t, func(s *shop) {
		s.exec("UPDATE stock SET n = NULL")
		x := s.dirty("UPDATE stock SET n = COALESCE(n, 0) + 50", "UPDATE stock SET n = 10 WHERE id = 1", "UPDATE stock SET note = 'b'")
		r, err := s.api.RepairSQL(s.Context(), operator.Filter{}, operator.RepairOptions{})
		require.NoError(s, err)
		assert.Equal(s, []string{"stock.n"}, r.Undecided)
		s.repair(x)
		require.Equal(s, "1 50 a, 2 50 a", s.stock())
	})
}

func TestAnAmountThatCannotBeAddedYieldsNoSQL(t *testing.T) {
	onEachDatabase(t, func(s *shop) {
		s.exec("CREATE TABLE purse (id INT PRIMARY KEY, n VARCHAR(9))", "INSERT INTO purse VALUES (1, '100'), (2, '$100')")
		stuck := []string{
			s.dirty("UPDATE purse SET n = '120' WHERE id = 1", "UPDATE purse SET n = '70' WHERE id = 1"),
			s.dirty("UPDATE purse SET n = '$120' WHERE id = 2", "UPDATE purse SET n = '$70' WHERE id = 2"),
			s.dirty("UPDATE stock SET n = 50", "UPDATE stock SET n = NULL"),
		}
		r := s.script()
		require.Empty(s, r.SQL)
		require.ElementsMatch(s, stuck, r.Manual)
	})
}

func TestLaterWritesDoNotKeepAnAmountOut(t *testing.T) {
	onEachDatabase(t, func(s *shop) {
		s.exec("ALTER TABLE stock ADD updated_at TIMESTAMP NULL", "DELETE FROM stock WHERE id = 2")
		for _, c := range []struct {
			beforeRetry      bool
			also, want, left string
		}{
			{false, "", "149 b", ""}, {true, "", "149 b", ""},
			{false, ", note = 'c'", "149 c", "stock id=1: amounts are applied, but not note"},
		} {
			s.exec("UPDATE stock SET n = 100, note = 'a', updated_at = '2020-01-01'")
			x := s.dirty("UPDATE stock SET n = n + 50, note = 'b', updated_at = '2022-01-01'", "UPDATE stock SET n = n - 1, updated_at = '2021-01-01'")
			sale, r := "UPDATE stock SET n = n - 1, updated_at = '2023-01-01'"+c.also, s.script()
			if s.run(r); c.beforeRetry {
				s.exec(sale)
				require.Equal(s, "RollbackFailed", s.retry(x).Status)
				s.repair(x)
			} else {
				require.Equal(s, "Rollbacked", s.retry(x).Status)
				s.exec(sale)
			}
			s.run(r)
			require.Equal(s, c.want, s.rows("SELECT n, note FROM stock WHERE updated_at = '2023-01-01'"))
			require.Equal(s, c.left, s.rows("SELECT changed_row FROM qiao_repair"))
		}
	})
}

func TestAValueThatChangedAgainStays(t *testing.T) {
	onEachDatabase(t, func(s *shop) {
		x := s.dirty("UPDATE stock SET note = 'b' WHERE id = 1", take)
		r := s.script()
		for _, again := range []string{"B", "b "} { // These are equal to "b" under some collations.
			s.exec("UPDATE stock SET note = '" + again + "' WHERE id = 1")
			s.run(r)
			require.Equal(s, "1 99 "+again+", 2 100 a", s.stock())
		}
		s.retry(x)
		r = s.script()
		s.run(r)
		s.retry(x)
		s.exec("UPDATE stock SET note = 'A' WHERE id = 1")
		s.run(r)
		require.Equal(s, "1 100 A, 2 100 a", s.stock())
		require.Equal(s, x+" stock id=1", s.rows("SELECT xid, changed_row FROM qiao_repair"))
	})
}

func TestOneScriptCoversAllStatementsOfABranch(t *testing.T) {
	onEachDatabase(t, func(s *shop) {
		s.repair(s.dirty("UPDATE stock SET n = n - 7, note = 'z'",
			"UPDATE stock SET note = 'b'", take, "UPDATE stock SET note = 'c' WHERE id = 1", "INSERT INTO stock VALUES (3, 1, 'new')"))
		require.Equal(s, "1 93 z, 2 93 z", s.stock())
		s.repair(s.dirty("INSERT INTO stock VALUES (2, 5, 'again')", "DELETE FROM stock WHERE id = 2"))
		require.Equal(s, "1 93 z, 2 5 again", s.stock())
		require.Equal(s, "stock id=3", s.rows("SELECT changed_row FROM qiao_repair"), "the update of a row that is gone")
	})
}

func TestManyRowsTakeSeveralScripts(t *testing.T) {
	onEachDatabase(t, func(s *shop) {
		insert := "INSERT INTO stock VALUES (0, 100, 'a')"
		for id := 3; id < 80; id++ {
			insert += fmt.Sprintf(", (%d, 100, 'a')", id)
		}
		s.exec(insert)
		x := s.dirty("UPDATE stock SET n = n + 50", "UPDATE stock SET n = n - 1")
		r := s.script()
		require.True(s, r.More)
		s.run(r)
		s.retry(x)
		s.repair(x)
		require.Equal(s, "150", s.rows("SELECT DISTINCT n FROM stock"))
	})
}

func TestACutValueYieldsNoSQL(t *testing.T) {
	onEachDatabase(t, func(s *shop) {
		x := s.dirty("UPDATE stock SET note = '"+strings.Repeat("桥", 4000)+"'", take)
		r := s.script()
		require.Empty(s, r.SQL)
		require.Equal(s, []string{x}, r.Manual)
		require.True(s, s.retry(x).Differences.Rows[0].Columns[0].Found.Cut)
	})
}
