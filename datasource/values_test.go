package datasource_test

import (
	"context"
	"database/sql"
	"flag"
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/go-sql-driver/mysql"
	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/qiao-tx/qiao/datasource"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/rm"
)

var (
	valueSeeds = flag.Int("value-seeds", 1, "how many seeds TestValuesAreExact runs with each driver setting")
	valueFirst = flag.Int("value-first", 1, "the first of these seeds")
)

// TestValuesAreExact checks the values that an application writes in a global transaction under AT or XA. After a
// commit, they must be exactly the values that the plain driver writes. After a rollback, they must be exactly the
// previous values. Random statements with random values run on one table through the data source, and on a twin table
// through the plain driver.
func TestValuesAreExact(t *testing.T) {
	parts := map[string]func(*testing.T){}
	add := func(name, driver string, columns []column, create func(*testing.T) string) {
		modes := []datasource.Mode{datasource.AT, datasource.XA}
		if driver == "sqlite" {
			modes = modes[:1]
		}
		parts[name] = func(t *testing.T) {
			dsn := create(t)
			for _, mode := range modes {
				testValues(t, driver, dsn, mode, columns)
			}
		}
	}
	// These settings concern the driver and not the server, so each is tested on only one server, unless the run has
	// more time.
	turns := map[string]string{" interpolated": "MySQL", " parseTime": "MySQL", " parseTime, interpolated": "MariaDB", " latin1": "MariaDB"}
	for _, server := range testenv.MySQLServers() {
		for name, set := range map[string]func(*mysql.Config){
			"":                         func(*mysql.Config) {},
			" interpolated":            func(c *mysql.Config) { c.InterpolateParams = true },
			" parseTime":               func(c *mysql.Config) { c.ParseTime = true },
			" parseTime, interpolated": func(c *mysql.Config) { c.ParseTime, c.InterpolateParams = true, true },
			" latin1": func(c *mysql.Config) {
				c.Params = map[string]string{"charset": "latin1", "time_zone": "'-03:30'"}
			},
		} {
			if turn := turns[name]; turn != "" && turn != server.Name && *valueSeeds == 1 {
				continue
			}
			add(server.Name+name, "mysql", mysqlColumns, func(t *testing.T) string {
				cfg, err := mysql.ParseDSN(server.Database(t))
				require.NoError(t, err)
				set(cfg)
				return cfg.FormatDSN()
			})
		}
	}
	for _, settings := range []string{"", "&default_query_exec_mode=simple_protocol", "&default_query_exec_mode=exec&TimeZone=America/New_York"} {
		add("PostgreSQL"+settings, "pgx", postgresColumns, func(t *testing.T) string { return testenv.PostgreSQL(t) + settings })
	}
	for _, settings := range []string{"", "&_time_format=sqlite"} {
		add("SQLite"+settings, "sqlite", sqliteColumns, func(t *testing.T) string {
			return filepath.Join(t.TempDir(), "a.db") + "?_pragma=busy_timeout(60000)&_pragma=journal_mode(wal)" + settings
		})
	}
	testenv.Together(t, parts)
}

func testValues(t *testing.T, driver, dsn string, mode datasource.Mode, columns []column) {
	t.Helper()
	plain, err := sql.Open(driver, dsn)
	require.NoError(t, err)
	defer func() { require.NoError(t, plain.Close()) }()
	dialect, err := datasource.DialectOf(driver)
	require.NoError(t, err)
	require.NoError(t, datasource.CreateUndoTable(t.Context(), plain, dialect))
	c := &coordinator{}
	db, err := datasource.Open(t.Context(), c, datasource.Config{Driver: driver, DSN: dsn, Mode: mode})
	require.NoError(t, err)
	defer func() { require.NoError(t, db.Close()) }()
	seed := *valueFirst
	defer func() {
		if t.Failed() {
			t.Logf("mode %d; again with -value-first %d -value-seeds 1", mode, seed)
		}
	}()
	for ; seed < *valueFirst+*valueSeeds; seed++ {
		story := exampleStory(columns, seed)
		w := &twins{T: t, dialect: dialect, mode: mode, db: db, plain: plain, c: c, scenario: story, table: fmt.Sprint("t", seed), twin: fmt.Sprint("twin", seed)}
		w.create()
		for _, commit := range []bool{false, true} {
			w.play(commit)
		}
		for _, table := range []string{w.table, w.twin} {
			w.exec("DROP TABLE " + table)
		}
	}
}

// drawing is locked while a scenario is generated. All databases share the generators, which are not safe for
// concurrent use.
var drawing sync.Mutex

func exampleStory(columns []column, seed int) scenario {
	drawing.Lock()
	defer drawing.Unlock()
	return rapid.Custom(func(t *rapid.T) scenario { return drawStory(t, columns) }).Example(seed)
}

// twins are two tables with the same columns and rows.
type twins struct {
	*testing.T
	dialect   schema.Dialect
	mode      datasource.Mode
	db, plain *sql.DB
	c         *coordinator
	scenario  scenario
	// table is changed in global transactions, and twin is changed through the plain driver.
	table, twin string
}

// statement is a write with its arguments. Its text has %s for the table and ? for each argument.
type statement struct {
	text string
	args []any
}

// on returns the statement's SQL for a table, in the database's dialect.
func (s statement) on(d schema.Dialect, table string) string {
	text := strings.Replace(s.text, "%s", table, 1)
	if d == datasource.PostgreSQL {
		for n := 1; strings.Contains(text, "?"); n++ {
			text = strings.Replace(text, "?", fmt.Sprint("$", n), 1)
		}
	}
	return text
}

// scenario describes a randomly generated table, and the statements that run on it.
type scenario struct {
	key     column
	columns []column
	before  []statement
	// local holds the statements of each local transaction of the global transaction.
	local [][]statement
}

func drawStory(t *rapid.T, columns []column) scenario {
	s := scenario{columns: columns, key: rapid.SampledFrom(slices.DeleteFunc(slices.Clone(columns), func(c column) bool { return c.key == "" })).Draw(t, "key")}
	keys := rapid.SliceOfN(s.key.values.Filter(isUsableKey), 16, 16).Draw(t, "keys")
	for _, key := range keys[:10] {
		s.before = append(s.before, s.insert(t, key))
	}
	for range 2 {
		var local []statement
		for range 8 {
			key := rapid.SampledFrom(keys).Draw(t, "key")
			switch rapid.IntRange(0, 5).Draw(t, "kind") {
			case 0:
				local = append(local, statement{"DELETE FROM %s WHERE k = ?", []any{key}})
			case 1, 2:
				local = append(local, s.insert(t, key))
			default:
				set, args := s.drawColumns(t)
				local = append(local, statement{"UPDATE %s SET " + strings.Join(set, " = ?, ") + " = ? WHERE k = ?", append(args, key)})
			}
		}
		s.local = append(s.local, local)
	}
	return s
}

// isUsableKey reports whether a value can be a primary key under AT, which refuses values that cannot be part of a lock
// key.
func isUsableKey(key any) bool {
	switch key := key.(type) {
	case string:
		return strings.TrimSpace(key) != "" && !strings.ContainsAny(key, ",;")
	case sql.NullString:
		return key.Valid && isUsableKey(key.String)
	case []byte:
		return len(key) > 0
	}
	return true
}

// drawColumns picks random columns, most often all of them, and generates a value or NULL for each.
func (s *scenario) drawColumns(t *rapid.T) (columns []string, args []any) {
	all := rapid.Bool().Draw(t, "all")
	for i, c := range s.columns {
		if i > 0 && !all && rapid.Bool().Draw(t, "leave out") {
			continue
		}
		columns = append(columns, c.name)
		args = append(args, rapid.OneOf(c.values, c.values, c.values, c.values, rapid.Just[any](nil)).Draw(t, c.name))
	}
	return columns, args
}

func (s *scenario) insert(t *rapid.T, key any) statement {
	columns, args := s.drawColumns(t)
	return statement{"INSERT INTO %s (k, " + strings.Join(columns, ", ") + ") VALUES (?" + strings.Repeat(", ?", len(columns)) + ")", append([]any{key}, args...)}
}

func (w *twins) exec(text string) {
	w.Helper()
	_, err := w.plain.ExecContext(w.Context(), text)
	require.NoError(w, err, text)
}

// create creates both tables, and inserts the scenario's initial rows into w.table.
func (w *twins) create() {
	w.Helper()
	declared := []string{"k " + w.scenario.key.key + " NOT NULL PRIMARY KEY"}
	for _, c := range w.scenario.columns {
		declared = append(declared, c.name+" "+c.declared)
	}
	for _, table := range []string{w.table, w.twin} {
		w.exec("CREATE TABLE " + table + " (" + strings.Join(declared, ", ") + ")")
	}
	filled := 0
	for _, s := range w.scenario.before {
		_, err := w.plain.ExecContext(w.Context(), s.on(w.dialect, w.table), s.args...)
		if err == nil {
			filled++
		} else {
			w.Logf("left out: %v", err)
		}
	}
	require.NotZero(w, filled, "the values do not suit the columns")
}

// play runs the scenario in a global transaction, and then commits it or rolls it back.
func (w *twins) play(commit bool) {
	w.Helper()
	w.exec("DELETE FROM " + w.twin)
	w.exec("INSERT INTO " + w.twin + " SELECT * FROM " + w.table)
	want := w.rows(w.table)
	require.Equal(w, want, w.rows(w.twin))
	x := fmt.Sprintf("127.0.0.1:8091:%d", rand.Int64()) // random, because all tests share the server, where the names of XA branches must be unique
	ctx := xid.NewContext(w.Context(), x)
	first := len(w.c.branches)
	defer func() {
		if w.Failed() && w.mode == datasource.XA { // a prepared branch would keep the database from being dropped
			for i, r := range w.c.branches[first:] {
				_, _ = w.c.resources[0].Rollback(context.Background(), branch(x, first+i, r))
			}
		}
	}()
	local := w.scenario.local
	if w.mode == datasource.XA { // a second local transaction would wait for the rows of the first
		local = [][]statement{slices.Concat(local...)}
	}
	for _, statements := range local {
		w.local(ctx, statements)
	}
	if commit {
		want = w.rows(w.twin)
	}
	for i, r := range slices.Backward(w.c.branches) {
		if i < first {
			break
		}
		w.end(branch(x, i, r), commit)
	}
	require.Equal(w, want, w.rows(w.table), "committed: %v", commit)
	var left int
	require.NoError(w, w.plain.QueryRowContext(w.Context(), "SELECT COUNT(*) FROM undo_log").Scan(&left))
	require.Zero(w, left, "undo records")
}

// local runs the statements on the twin table through the plain driver. It then runs the statements that succeeded on
// w.table, in one local transaction.
func (w *twins) local(ctx context.Context, statements []statement) {
	w.Helper()
	statements = slices.DeleteFunc(slices.Clone(statements), func(s statement) bool {
		_, err := w.plain.ExecContext(w.Context(), s.on(w.dialect, w.twin), s.args...)
		return err != nil // for example, a duplicate key
	})
	tx, err := w.db.BeginTx(ctx, nil)
	require.NoError(w, err)
	defer func() { _ = tx.Rollback() }() // it has ended, or the test has failed
	for _, s := range statements {
		_, err := tx.ExecContext(ctx, s.on(w.dialect, w.table), s.args...)
		require.NoError(w, err, "%s (k %s; first argument %#v, last %#v)", s.text, w.scenario.key.key, s.args[0], s.args[len(s.args)-1])
	}
	require.Equal(w, w.read(w.plain, "SELECT * FROM "+w.twin+" ORDER BY k"), w.read(tx, "SELECT * FROM "+w.table+" ORDER BY k"))
	require.NoError(w, tx.Commit())
}

// branch returns the i-th branch as the coordinator would describe it in a phase-two request.
func branch(x string, i int, r rm.Registration) rm.Branch {
	return rm.Branch{XID: x, ID: int64(i + 1), Type: r.Type, ResourceID: r.ResourceID, ApplicationData: r.ApplicationData}
}

func (w *twins) end(b rm.Branch, commit bool) {
	w.Helper()
	resource := w.c.resources[0]
	want := protocol.BranchPhaseTwoRollbacked
	phaseTwo := resource.Rollback
	if commit {
		phaseTwo = resource.Commit
		want = protocol.BranchPhaseTwoCommitted
	}
	status, err := phaseTwo(w.Context(), b)
	require.NoError(w, err)
	require.Equal(w, want, status)
}

// rows returns the rows of a table, formatted so that no two different values look the same.
func (w *twins) rows(table string) []string {
	w.Helper()
	var shown []string
	for _, c := range append([]column{{name: "k", shown: w.scenario.key.shown}}, w.scenario.columns...) {
		expression := strings.ReplaceAll(strings.ReplaceAll(c.shown, "%[1]s", c.name), "%s", c.name)
		switch w.dialect {
		case datasource.PostgreSQL:
			expression = "(" + expression + ")::text"
		case datasource.MySQL:
			expression = "CONCAT(" + expression + ")"
		}
		shown = append(shown, expression+" AS "+c.name)
	}
	rows := w.read(w.plain, "SELECT "+strings.Join(shown, ", ")+" FROM "+table)
	slices.Sort(rows)
	return rows
}

// read returns the result of a query as an application sees it: the values of each row, with their types.
func (w *twins) read(from interface {
	QueryContext(context.Context, string, ...any) (*sql.Rows, error)
}, query string) (all []string) {
	w.Helper()
	rows, err := from.QueryContext(w.Context(), query)
	require.NoError(w, err, query)
	defer rows.Close()
	names, err := rows.Columns()
	require.NoError(w, err)
	for rows.Next() {
		values := make([]any, len(names))
		into := make([]any, len(names))
		for i := range values {
			into[i] = &values[i]
		}
		require.NoError(w, rows.Scan(into...))
		var line strings.Builder
		for i, v := range values {
			fmt.Fprintf(&line, "%s=%T %v\n", names[i], v, v)
		}
		all = append(all, line.String())
	}
	require.NoError(w, rows.Err())
	return all
}
