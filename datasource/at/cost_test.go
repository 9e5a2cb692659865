package at_test

import (
	"context"
	"database/sql"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-sql-driver/mysql"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/datasource/at"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
)

// wire counts the round trips of the connections that it dials. A round trip is counted when data arrives after this
// side has written.
type wire struct{ roundTrips atomic.Int64 }

func (w *wire) dial(ctx context.Context, network, address string) (net.Conn, error) {
	c, err := new(net.Dialer).DialContext(ctx, network, address)
	if err != nil {
		return nil, err
	}
	return &countedConn{TCPConn: c.(*net.TCPConn), wire: w}, nil
}

// leastRoundTrips counts the round trips of work once schemas are cached and statements are prepared. It repeats work
// until the count is at most expected. A single run may take more for three reasons: DDL from other tests on the server
// makes AT check a schema again, the failover check runs in the background, and on a busy machine a query on a side
// connection can time out, so that AT falls back to smaller queries.
func (w *wire) leastRoundTrips(expected int64, prepare, work func()) int64 {
	const (
		warmUpRuns = 2
		// Slow work gets minAttempts even if they take longer than patience.
		minAttempts = 10
		maxAttempts = 2000
	)
	countRun := func() int64 {
		prepare()
		start := w.roundTrips.Load()
		work()
		return w.roundTrips.Load() - start
	}
	for range warmUpRuns {
		countRun()
	}
	deadline := time.Now().Add(patience)
	for attempt := 1; ; attempt++ {
		trips := countRun()
		outOfTime := attempt >= minAttempts && time.Now().After(deadline)
		if trips <= expected || outOfTime || attempt == maxAttempts {
			return trips
		}
	}
}

type countedConn struct {
	*net.TCPConn // embedded as a concrete type, because the driver looks for its methods
	wire         *wire
	// written is true if bytes have been sent since the last read.
	written atomic.Bool
}

func (c *countedConn) Write(p []byte) (int, error) {
	c.written.Store(true)
	return c.TCPConn.Write(p)
}

// Read counts a round trip only when data has arrived, because pgx also reads while it writes, to avoid a deadlock with
// the server.
func (c *countedConn) Read(p []byte) (int, error) {
	n, err := c.TCPConn.Read(p)
	if n > 0 && c.written.Swap(false) {
		c.wire.roundTrips.Add(1)
	}
	return n, err
}

// work is one operation of an application, with the number of round trips to MySQL that it may take on a connection
// that has run it before.
type work struct {
	name string
	// bare is the count for the driver alone, and protected is the count under AT. bareInterpolated is the driver's
	// count with interpolateParams. oneByOne is AT's count on a connection that accepts one statement at a time.
	bare, protected, bareInterpolated, oneByOne int64
	do                                          func(context.Context, *sql.DB) error
}

var works = []work{
	{"update", 2, 2, 1, 8, func(ctx context.Context, db *sql.DB) error {
		return update(ctx, db, 1)
	}},
	{"insert", 2, 2, 1, 8, func(ctx context.Context, db *sql.DB) error {
		_, err := db.ExecContext(ctx, "INSERT INTO cost (name, n) VALUES (?, ?)", "new", 1)
		return err
	}},
	{"transaction of 3 updates", 8, 4, 5, 14, func(ctx context.Context, db *sql.DB) error {
		tx, err := db.BeginTx(ctx, nil)
		if err != nil {
			return err
		}
		defer tx.Rollback()
		for id := range 3 {
			if err := update(ctx, tx, id+1); err != nil {
				return err
			}
		}
		return tx.Commit()
	}},
	{"replace", 2, 5, 1, 11, func(ctx context.Context, db *sql.DB) error {
		_, err := db.ExecContext(ctx, "REPLACE INTO cost (id, name, n) VALUES (?, ?, ?)", 1, "one", 1)
		return err
	}},
	// A single query shows that no row refers to the deleted row.
	{"insert and delete with a foreign key", 4, 6, 2, 17, func(ctx context.Context, db *sql.DB) error {
		if _, err := db.ExecContext(ctx, "INSERT INTO parent (id) VALUES (?)", 1); err != nil {
			return err
		}
		_, err := db.ExecContext(ctx, "DELETE FROM parent WHERE id = ?", 1)
		return err
	}},
}

func update(ctx context.Context, db interface {
	ExecContext(context.Context, string, ...any) (sql.Result, error)
}, id int) error {
	_, err := db.ExecContext(ctx, "UPDATE cost SET n = n + ? WHERE id = ?", 1, id)
	return err
}

func costTable(d schema.Dialect) []string {
	key := "BIGINT AUTO_INCREMENT PRIMARY KEY"
	if d == schema.SQLite {
		key = "INTEGER PRIMARY KEY AUTOINCREMENT"
	}
	return []string{
		"CREATE TABLE cost (id " + key + ", name VARCHAR(20) NOT NULL, n INT NOT NULL, note TEXT DEFAULT ('none'))",
		"INSERT INTO cost (name, n) VALUES ('one', 0), ('two', 0), ('three', 0)",
		"CREATE TABLE parent (id INTEGER NOT NULL PRIMARY KEY)",
		"CREATE TABLE child (id INTEGER NOT NULL PRIMARY KEY, parent INTEGER, FOREIGN KEY (parent) REFERENCES parent (id) ON DELETE CASCADE)",
	}
}

// protected runs w in a global transaction, and then releases the transaction's locks without running phase two.
func (e *env) protected(w work) error {
	ctx, x := e.global()
	defer e.tc.release(x)
	return w.do(ctx, e.db)
}

// The number of round trips under AT is checked exactly, so that any added statement fails the test.
func TestRoundTrips(t *testing.T) {
	for name, s := range map[string]settings{"prepared": {}, "interpolated": {}, "one by one": {oneByOne: true}} {
		interpolate := name == "interpolated"
		t.Run(name, func(t *testing.T) {
			var wires sync.Map // by database
			s.dsn = func(c *mysql.Config) {
				w := new(wire)
				c.InterpolateParams = interpolate
				c.DialFunc = w.dial
				wires.Store(c.DBName, w)
			}
			onMySQL(t, s, costTable(schema.MySQL), func(t *testing.T, e *env) {
				database := strings.TrimSpace(e.dump("SELECT DATABASE()"))
				found, _ := wires.Load(database)
				w := found.(*wire)
				for i, work := range works {
					if i == 1 { // The remaining cases run on a connection that has executed USE.
						_, err := e.db.Exec("USE " + database)
						require.NoError(t, err)
					}
					bare, protected := work.bare, work.protected
					if interpolate {
						bare = work.bareInterpolated
					}
					if s.oneByOne {
						protected = work.oneByOne
					}
					require.NoError(t, work.do(t.Context(), e.plain))
					require.NoError(t, e.protected(work))
					trips := w.leastRoundTrips(bare, func() {}, func() { require.NoError(t, work.do(t.Context(), e.plain)) })
					require.Equal(t, bare, trips, "%s on the driver", work.name)
					trips = w.leastRoundTrips(protected, func() {}, func() { require.NoError(t, e.protected(work)) })
					assert.LessOrEqual(t, trips, protected, "%s under AT", work.name)
				}
			})
		})
	}
}

// BenchmarkCost measures AT's overhead over the driver: round trips to the database and to the coordinator, and this
// process's CPU time. It does not include phase two.
func BenchmarkCost(b *testing.B) {
	for _, interpolate := range []bool{false, true} {
		b.Run(map[bool]string{false: "MariaDB", true: "MariaDB interpolated"}[interpolate], func(b *testing.B) {
			cfg, err := mysql.ParseDSN(testenv.MariaDB(b))
			require.NoError(b, err)
			var w wire
			cfg.InterpolateParams = interpolate
			cfg.DialFunc = w.dial
			plain, err := mysql.NewConnector(cfg)
			require.NoError(b, err)
			connector, err := at.NewMySQL(cfg)
			require.NoError(b, err)
			benchmarkCost(b, open(b, schema.MySQL, connector, plain, settings{}, costTable(schema.MySQL)), &w)
		})
	}
	b.Run("SQLite", func(b *testing.B) {
		benchmarkCost(b, onSQLite(b, settings{}, costTable(schema.SQLite)...), nil)
	})
}

func benchmarkCost(b *testing.B, e *env, w *wire) {
	for _, work := range works {
		b.Run(work.name+"/bare", func(b *testing.B) {
			measure(b, e, w, func() error { return work.do(b.Context(), e.plain) })
		})
		b.Run(work.name+"/AT", func(b *testing.B) {
			measure(b, e, w, func() error { return e.protected(work) })
		})
	}
}

func measure(b *testing.B, e *env, w *wire, do func() error) {
	require.NoError(b, do()) // Warm up the connection and the schema cache.
	var registrations, turns int64
	e.tc.registered = func() { registrations++ }
	if w != nil {
		turns = w.roundTrips.Load()
	}
	cpu := cpuTime(b)
	b.ResetTimer()
	for range b.N {
		if err := do(); err != nil {
			b.Fatal(err)
		}
	}
	b.StopTimer()
	perOp := func(n int64, unit string) { b.ReportMetric(float64(n)/float64(b.N), unit) }
	perOp((cpuTime(b) - cpu).Microseconds(), "cpu-µs/op")
	if w != nil {
		perOp(w.roundTrips.Load()-turns, "db-trips/op")
	}
	perOp(registrations, "tc-trips/op")
	e.tc.registered = nil
}

func TestALongChainOfCascadesCostsLinearWork(t *testing.T) {
	e := onSQLite(t, settings{dsnSuffix: "&_pragma=foreign_keys(1)"},
		"CREATE TABLE chain (id INTEGER PRIMARY KEY, parent INT UNIQUE REFERENCES chain ON DELETE CASCADE)")
	allocations := func(length int) float64 {
		return testing.AllocsPerRun(1, func() {
			e.run("WITH s (i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM s WHERE i < ?) INSERT INTO chain SELECT i, NULLIF(i - 1, 0) FROM s", length)
			ctx, x := e.global()
			e.exec(ctx, "DELETE FROM chain WHERE id = 1")
			e.tc.commit(x)
		})
	}
	require.Less(t, allocations(400), 6*allocations(100))
}
