package isolation

import (
	"context"
	"database/sql"
	"fmt"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/client"
	"github.com/qiao-tx/qiao/datasource"
	qiaopgx "github.com/qiao-tx/qiao/datasource/pgx"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/server/servertest"
	"github.com/qiao-tx/qiao/tm"
)

// insertRows returns an INSERT of n rows. In values, # stands for the row's number, counted from 0.
func insertRows(table string, n int, values string) string {
	rows := make([]string, n)
	for i := range rows {
		rows[i] = "(" + strings.ReplaceAll(values, "#", fmt.Sprint(i)) + ")"
	}
	return "INSERT INTO " + table + " VALUES " + strings.Join(rows, ", ")
}

// inEachBankAlone is like inEachBank with the default settings, for tests that measure the memory of the process.
func inEachBankAlone(t *testing.T, test func(t *testing.T, b *bank)) {
	for _, s := range servers {
		t.Run(s.name, func(t *testing.T) {
			b := openBank(t, testDatabase{s.name, s.driver, s.dsn(t)}, servertest.Start(t))
			b.useDefaults(t)
			test(t, b)
		})
	}
}

func memoryUse() (live, allocated int64) {
	var stats runtime.MemStats
	runtime.GC()
	runtime.ReadMemStats(&stats)
	return int64(stats.HeapAlloc), int64(stats.TotalAlloc)
}

func TestALargeValueThatOnlyFiltersIsProtectedButNotFetched(t *testing.T) {
	// Each expression makes a value from the text #.
	types := map[string][][2]string{
		"mysql": {
			{"LONGBLOB", "#"}, {"MEDIUMTEXT CHARACTER SET latin1", "#"}, {"JSON", "JSON_ARRAY(#)"},
			{"LINESTRING", "ST_GeomFromText(CONCAT('LINESTRING(', REPEAT('1 1,', 1 + CHAR_LENGTH(#) DIV 16), CRC32(#), ' 1)'))"},
		},
		"pgx":    {{"BYTEA", "convert_to(#, 'UTF8')"}, {"TEXT", "#"}, {"JSONB", "jsonb_build_array(#)"}, {"TEXT[]", "ARRAY[#]"}},
		"sqlite": {{"TEXT", "#"}},
	}
	inEachBankAlone(t, func(t *testing.T, b *bank) {
		for i, c := range types[b.driver] {
			t.Run(c[0], func(t *testing.T) { b.filterByLargeValue(t, fmt.Sprint("files", i), c[0], c[1]) })
		}
	})
}

func (b *bank) filterByLargeValue(t *testing.T, table, columnType, expression string) {
	set := func(letter string, length int) string {
		text := fmt.Sprintf("REPEAT('%s', %d)", letter, length)
		if b.driver == "sqlite" {
			text = "'" + strings.Repeat(letter, length) + "'"
		}
		return "UPDATE " + table + " SET data = " + strings.ReplaceAll(expression, "#", text) + " WHERE id = 1"
	}
	run(t.Context(), t, b.plain, "CREATE TABLE "+table+" (id INT PRIMARY KEY, n INT, data "+columnType+")")
	run(t.Context(), t, b.plain, "INSERT INTO "+table+" VALUES (1, 0, NULL)")
	filter := " FROM " + table + " WHERE data IS NOT NULL"
	for i, length := range []int{4, 5000} {
		for _, query := range []string{"SELECT id" + filter, "SELECT max(id)" + filter} {
			query += strings.Repeat(" AND id > 0", i) // A known query would queue for the row, and block the other writer.
			run(t.Context(), t, b.plain, set("é", length))
			ctx, end := b.begin(t)
			run(ctx, t, b.db, query)
			require.NoError(t, b.hold(t, "UPDATE "+table+" SET n = n + 1").Commit(t.Context()))
			run(ctx, t, b.db, strings.Replace(query, "max(id)", "data", 1)) // Both forms of the value agree.
			run(ctx, t, b.db, set("a", length))
			end()

			ctx, end = b.begin(t)
			run(ctx, t, b.db, query)
			run(t.Context(), t, b.plain, set("è", length))
			_, err := b.db.ExecContext(ctx, set("a", length))
			assert.ErrorContains(t, err, "column data ", "%s, length %d", query, length)
			end()
		}
	}

	const size = 2 << 20
	run(t.Context(), t, b.plain, set("a", size))
	ctx, end := b.begin(t)
	defer end()
	_, before := memoryUse()
	assert.Equal(t, "1", resultOf(b.db.QueryContext(ctx, "SELECT count(*)"+filter)))
	if b.driver != "sqlite" { // SQLite has no hash function.
		assert.Equal(t, "1", resultOf(b.db.QueryContext(ctx, "SELECT id"+filter)))
		assert.Equal(t, "1", resultOf(b.db.QueryContext(ctx, "SELECT max(id)"+filter)))
	}
	_, after := memoryUse()
	assert.Less(t, after-before, int64(size))
}

const longRows, longRowBytes = 4000, 4000

// readLongResult reads all rows, and checks that they are not in memory at the first one. It calls halfway between a
// row's Next and its Scan.
func readLongResult(t *testing.T, rows interface {
	Next() bool
	Scan(...any) error
	Err() error
}, liveBefore int64, halfway func(),
) {
	t.Helper()
	live, _ := memoryUse()
	assert.Less(t, live-liveBefore, int64(longRows*longRowBytes/2))
	count := 0
	for ; rows.Next(); count++ {
		if count == longRows/2 {
			halfway()
		}
		var name, padding string
		require.NoError(t, rows.Scan(&name, &padding))
		require.Equal(t, fmt.Sprint("row ", count), name)
	}
	require.NoError(t, rows.Err())
	assert.Equal(t, longRows, count)
}

func TestALongResultStreams(t *testing.T) {
	inEachBankAlone(t, func(t *testing.T, b *bank) {
		run(t.Context(), t, b.plain, "CREATE TABLE items (id INT PRIMARY KEY, name VARCHAR(20))")
		run(t.Context(), t, b.plain, insertRows("items", longRows, "#, 'row #'"))
		query := "SELECT name, '" + strings.Repeat("x", longRowBytes) + "' AS padding FROM items ORDER BY id"
		const write = "UPDATE account SET version = version + 1 WHERE id = 1"
		ctx, end := b.begin(t)
		defer end()
		read := func(query func() (*sql.Rows, error), halfway func()) {
			live, _ := memoryUse()
			rows, err := query()
			require.NoError(t, err)
			defer rows.Close()
			readLongResult(t, rows, live, halfway)
		}

		tx, err := b.db.BeginTx(ctx, nil)
		require.NoError(t, err)
		defer tx.Rollback()
		for range 2 { // Only the first run has hidden columns.
			read(func() (*sql.Rows, error) { return tx.QueryContext(ctx, query) }, func() { run(ctx, t, tx, write) })
		}
		prepared, err := tx.PrepareContext(ctx, query)
		require.NoError(t, err)
		read(func() (*sql.Rows, error) { return prepared.QueryContext(ctx) }, func() { require.NoError(t, prepared.Close()) })
		require.NoError(t, tx.QueryRowContext(ctx, query).Scan(new(string), new(string)))
		require.NoError(t, tx.Commit())
		assert.Equal(t, "2", resultOf(b.plain.Query("SELECT version FROM account WHERE id = 1")))

		if b.driver != "sqlite" {
			read(func() (*sql.Rows, error) { return b.db.QueryContext(ctx, query) }, func() { run(ctx, t, b.db, write) })
		}
		if b.driver == "pgx" {
			b.streamNatively(ctx, t, query, write)
		}
	})
}

func (b *bank) streamNatively(ctx context.Context, t *testing.T, query, write string) {
	pool, err := qiaopgx.Open(t.Context(), newRM(t, b.nodes[0]), datasource.Config{DSN: b.dsn})
	require.NoError(t, err)
	t.Cleanup(pool.Close)
	tx, err := pool.Begin(ctx)
	require.NoError(t, err)
	defer tx.Rollback(ctx)
	writeInTx := func() {
		_, err := tx.Exec(ctx, write)
		require.NoError(t, err)
	}
	for _, halfway := range []func(){writeInTx, func() {}, func() { require.NoError(t, tx.Commit(ctx)) }} {
		live, _ := memoryUse()
		rows, err := tx.Query(ctx, query)
		require.NoError(t, err)
		readLongResult(t, rows, live, halfway)
		assert.EqualValues(t, longRows, rows.CommandTag().RowsAffected())
	}

	const failsLate = "SELECT repeat('x', 4000) || 1 / (id - 3000) FROM items"
	assert.ErrorContains(t, pool.QueryRow(ctx, failsLate).Scan(new(string)), "division by zero")
	assert.Contains(t, resultOf(b.db.QueryContext(ctx, failsLate)), "division by zero")
}

func TestAWideResultIsCheckedToItsLastRow(t *testing.T) {
	t.Parallel()
	b := openBank(t, testDatabase{"SQLite", "sqlite", testenv.SQLite(t)}, servertest.Start(t))
	w := b.useDefaults(t)
	var columns string
	for i := range 900 {
		columns += fmt.Sprintf(", c%d INT DEFAULT 1", i)
	}
	run(t.Context(), t, b.plain, "CREATE TABLE wide (id INT PRIMARY KEY"+columns+")")
	run(t.Context(), t, b.plain, insertRows("wide (id)", 500, "#"))
	ctx, end := b.begin(t)
	defer end()
	run(ctx, t, b.db, "SELECT * FROM wide ORDER BY id")
	run(t.Context(), t, b.plain, "UPDATE wide SET c899 = 2")
	for _, id := range []int{0, 250, 499} {
		_, err := b.db.ExecContext(ctx, "UPDATE wide SET c899 = 3 WHERE id = ?", id)
		assert.ErrorContains(t, err, "column c899 ")
	}
	assert.Empty(t, w.take())
}

func TestHiddenColumnsAndQueriesDoNotShow(t *testing.T) {
	inEachBank(t, func(t *testing.T, b *bank) {
		b.useDefaults(t)
		ctx, end := b.begin(t)
		defer end()
		conn, err := b.db.Conn(ctx)
		require.NoError(t, err)
		defer conn.Close()
		for _, query := range []string{"SELECT name FROM owner ORDER BY 2", "SELECT * FROM owner ORDER BY id, 3 DESC", "SELECT * FROM owner ORDER BY 2 DESC, 9 + id"} {
			assert.Contains(t, resultOf(conn.QueryContext(ctx, query)), resultOf(b.plain.Query(query)))
		}
		if b.driver != "mysql" {
			return
		}
		for query, want := range map[string]string{
			"SELECT DISTINCT owner FROM account": "3", "SELECT id FROM account WHERE id = 1 AND n = 0": "0", "SELECT id FROM account": "5",
			"SELECT DISTINCT a.id, b.owner FROM account a, account b": "15",
		} {
			resultOf(conn.QueryContext(ctx, query))
			assert.Equal(t, want, resultOf(conn.QueryContext(ctx, "SELECT FOUND_ROWS()")), query)
		}
	})
}

// BenchmarkCheckedQuery reads 500 rows of 10 columns, in turn with the plain driver and in a new global transaction. It
// reports the median times and their ratio. The coordinator runs in the same process.
func BenchmarkCheckedQuery(b *testing.B) {
	for _, s := range servers {
		b.Run(s.name, func(b *testing.B) {
			p := testDatabase{s.name, s.driver, s.dsn(b)}
			p.create(b, "CREATE TABLE items (id BIGINT PRIMARY KEY, shop INT, stock INT, sold BIGINT, version INT, price DECIMAL(10,2), "+
				"name VARCHAR(40), code VARCHAR(20), state VARCHAR(10), added DATE)",
				insertRows("items", 500, "1#, 7, #, #000, 1, #.50, 'the product number #', 'P-#', 'open', '2020-01-02'"))
			plain, err := sql.Open(p.driver, p.dsn)
			require.NoError(b, err)
			defer plain.Close()
			c, err := client.Open(b.Context(), client.Config{Addresses: []string{servertest.Start(b)}, ApplicationID: "reader"})
			require.NoError(b, err)
			defer c.Close(b.Context())
			checked, err := datasource.Open(b.Context(), c.RM(), datasource.Config{Driver: p.driver, DSN: p.dsn})
			require.NoError(b, err)
			defer checked.Close()

			var plainTimes, checkedTimes []float64
			for b.Loop() {
				tx, err := c.TM().Begin(b.Context(), tm.Options{Name: "list"})
				require.NoError(b, err)
				ctx, cancel := tx.Bind(b.Context())
				plainTimes = append(plainTimes, microsToList(b.Context(), b, plain))
				checkedTimes = append(checkedTimes, microsToList(ctx, b, checked))
				require.NoError(b, tx.Commit(b.Context()))
				cancel()
			}
			slices.Sort(plainTimes)
			slices.Sort(checkedTimes)
			b.ReportMetric(plainTimes[b.N/2], "plain-µs")
			b.ReportMetric(checkedTimes[b.N/2], "checked-µs")
			b.ReportMetric(checkedTimes[b.N/2]/plainTimes[b.N/2], "times-plain")
		})
	}
}

func microsToList(ctx context.Context, b *testing.B, db *sql.DB) float64 {
	var number int64
	var text string
	began := time.Now()
	rows, err := db.QueryContext(ctx, "SELECT * FROM items")
	require.NoError(b, err)
	defer rows.Close()
	for rows.Next() {
		if err := rows.Scan(&number, &number, &number, &number, &number, &text, &text, &text, &text, &text); err != nil {
			b.Fatal(err)
		}
	}
	require.NoError(b, rows.Err())
	return float64(time.Since(began).Microseconds())
}
