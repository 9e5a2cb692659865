package qiaopgx_test

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/datasource"
	"github.com/qiao-tx/qiao/rm"
)

// withOrders adds n orders, each with a line and a note.
func (s *shop) withOrders(n int) *shop {
	s.ok(s.plain.Exec(s.Context(), `
		CREATE TABLE orders (id int PRIMARY KEY, ref text UNIQUE, total int NOT NULL CHECK (total >= 0));
		CREATE TABLE line (id int PRIMARY KEY, order_id int REFERENCES orders ON DELETE CASCADE, n int);
		CREATE TABLE note (id int PRIMARY KEY, line_id int REFERENCES line ON DELETE SET NULL, n int);
		CREATE TABLE log (n int)`))
	s.tables = []string{"orders", "line", "note", "log"}
	s.refill = fmt.Sprintf(`DELETE FROM log; DELETE FROM note; DELETE FROM line; DELETE FROM orders;
		INSERT INTO orders SELECT i, 'r' || i, 10 FROM generate_series(1, %d) i;
		INSERT INTO line SELECT id, id, 1 FROM orders; INSERT INTO note SELECT * FROM line`, n)
	s.reset()
	return s
}

// batchStatements are statements with two integer arguments. The first argument selects the row.
var batchStatements = []string{
	"UPDATE orders SET total = total + $2 WHERE id = $1",
	"UPDATE orders SET total = total - $2 WHERE id = $1 AND total >= $2 RETURNING *",
	"UPDATE orders SET total = $2 WHERE ref = 'r' || $1::int",
	"UPDATE orders SET ref = 's' || $2::int WHERE id = $1 RETURNING ref",
	"INSERT INTO orders VALUES ($1::int + 1000, NULL, $2) RETURNING id",
	"INSERT INTO orders (id, total) VALUES ($1, $2) ON CONFLICT (id) DO UPDATE SET total = excluded.total WHERE orders.total <> 3 RETURNING *",
	"INSERT INTO line VALUES ($1, $2, 7) ON CONFLICT DO NOTHING",
	"UPDATE line SET n = n + $2 WHERE order_id = $1",
	"SELECT total + $2 FROM orders WHERE id = $1",
	"DELETE FROM note WHERE id = $1 AND n <= $2 RETURNING n",
	"INSERT INTO note (id, n) VALUES ($1, $2) ON CONFLICT (id) DO UPDATE SET n = note.n + 1",
	"INSERT INTO log VALUES ($1), ($2)",
}

const (
	deleteOrder = "DELETE FROM orders WHERE id = $1 AND $2 > 0 RETURNING total"
	lockOrder   = "SELECT total + $2 FROM orders WHERE id = $1 FOR UPDATE"
)

// places holds the ways to send a batch: on the pool, directly in a transaction, and in a nested transaction.
var places = map[string]func(context.Context, querier, func(querier) error) error{
	"pool": func(_ context.Context, db querier, send func(querier) error) error { return send(db) },
	"first": func(ctx context.Context, db querier, send func(querier) error) error {
		return pgx.BeginFunc(ctx, db, func(tx pgx.Tx) error { return send(tx) })
	},
	"later": func(ctx context.Context, db querier, send func(querier) error) (err error) {
		outer := pgx.BeginFunc(ctx, db, func(tx pgx.Tx) error {
			err = pgx.BeginFunc(ctx, tx, func(tx pgx.Tx) error { return send(tx) })
			return errOf(tx.Exec(ctx, take, 3))
		})
		return errors.Join(outer, err)
	},
}

func TestRandomBatchesAreLikePgx(t *testing.T) {
	s := newShop(t, datasource.Config{}, nil).withOrders(12)
	statements := append([]string{deleteOrder, lockOrder, "DELETE FROM line WHERE id IN ($1, $2)",
		"UPDATE line SET n = 0 WHERE order_id = 12 / ($1::int - $2::int)"}, batchStatements...)
	for range 6 {
		for name, place := range places {
			seed := rand.Uint64()
			s.likePgx(fmt.Sprint(name, ", seed ", seed), func(ctx context.Context, db querier, see func(...any)) {
				var b pgx.Batch
				for r := rand.New(rand.NewPCG(seed, 0)); b.Len() < 16; {
					sql := statements[r.IntN(len(statements))]
					for range 1 + r.IntN(3) {
						b.Queue(sql, 1+r.IntN(14), 1+r.IntN(12)).Query(func(rows pgx.Rows) error {
							values, err := pgx.CollectRows(rows, pgx.RowToMap)
							if err == nil {
								see(sql, values, rows.CommandTag())
							}
							return err
						})
					}
				}
				see(place(ctx, db, func(db querier) error { return db.SendBatch(ctx, &b).Close() }))
			})
		}
	}
}

// countedConn counts the writes to a connection. pgx makes one write for each round trip.
type countedConn struct {
	net.Conn
	writes atomic.Int64
}

func (c *countedConn) Write(p []byte) (int, error) {
	c.writes.Add(1)
	return c.Conn.Write(p)
}

type coordinator interface {
	rm.Coordinator
	rm.LockReserver
}

// countedCoordinator counts all lock requests, and separately the lock requests that may wait.
type countedCoordinator struct {
	coordinator
	requests, waits atomic.Int64
	// reserveFirst simulates a node on which registrations would bypass the lock queue, so that rows must be reserved
	// first.
	reserveFirst atomic.Bool
}

func (c *countedCoordinator) Reservations() (supported, bypassed bool) {
	return true, c.reserveFirst.Load()
}

func (c *countedCoordinator) Unwrap() rm.Coordinator { return c.coordinator }

func (c *countedCoordinator) ReserveLocks(ctx context.Context, r rm.Reservation) error {
	c.requests.Add(1)
	if r.Wait > 0 {
		c.waits.Add(1)
	}
	return c.coordinator.ReserveLocks(ctx, r)
}

func (c *countedCoordinator) RegisterBranch(ctx context.Context, r rm.Registration) (int64, error) {
	c.requests.Add(1)
	return c.coordinator.RegisterBranch(ctx, r)
}

func sendAll(ctx context.Context, rows int, statements ...string) func(querier) error {
	return func(db querier) error {
		var b pgx.Batch
		for i := 1; i <= rows; i++ {
			for _, sql := range statements {
				b.Queue(sql, i, i)
			}
		}
		return db.SendBatch(ctx, &b).Close()
	}
}

func TestBatchRoundTrips(t *testing.T) {
	var conn *countedConn
	s := newShop(t, datasource.Config{MaxConns: 1}, func(c *pgxpool.Config) {
		c.ShouldPing = func(context.Context, pgxpool.ShouldPingParams) bool { return false }
		c.ConnConfig.AfterNetConnect = func(_ context.Context, _ *pgconn.Config, c net.Conn) (net.Conn, error) {
			return &countedConn{Conn: c}, nil
		}
	}).withOrders(40)
	require.NoError(t, pgx.BeginFunc(t.Context(), s.pool, func(tx pgx.Tx) error {
		conn = tx.Conn().PgConn().Conn().(*countedConn)
		return nil
	}))
	writes := slices.DeleteFunc(slices.Clone(batchStatements), func(sql string) bool { return strings.HasPrefix(sql, "SELECT") })
	for _, c := range []struct {
		statements []string
		// most is the maximum number of round trips for each place. It includes BEGIN, COMMIT and the place's other
		// statements.
		most map[string]int64
		// allowsDirty lets queries join a segment. A protected query runs by itself.
		allowsDirty bool
	}{
		{statements: batchStatements[:1], most: map[string]int64{"pool": 3, "first": 3, "later": 9}},
		{statements: writes, most: map[string]int64{"pool": 3, "first": 4, "later": 12}},
		{statements: batchStatements, most: map[string]int64{"pool": 3, "first": 4, "later": 12}, allowsDirty: true},
		{statements: []string{deleteOrder}, most: map[string]int64{"pool": 10, "first": 10, "later": 20}},
	} {
		for name, place := range places {
			var trips, requests int64 = math.MaxInt64, 0
			for run := 0; run < 4 && trips > c.most[name]; run++ { // the first runs also prepare statements
				s.reset()
				require.NoError(t, s.global(func(ctx context.Context) error {
					if c.allowsDirty {
						ctx = datasource.AllowDirty(ctx)
					}
					conn.writes.Store(0)
					s.counted.requests.Store(0)
					defer func() { trips, requests = conn.writes.Load(), s.counted.requests.Load() }()
					return place(ctx, s.pool, sendAll(ctx, 40, c.statements...))
				}))
			}
			t.Logf("%s, %d statements: %d round trips, and %d to the coordinator", name, 40*len(c.statements), trips, requests)
			assert.LessOrEqual(t, trips, c.most[name], name)
			assert.LessOrEqual(t, requests, int64(4), name)
		}
	}
}

func TestBatchOnThePoolReservesOnce(t *testing.T) {
	s := newShop(t, datasource.Config{}, nil).withOrders(5)
	s.counted.reserveFirst.Store(true)
	require.NoError(t, s.global(func(ctx context.Context) error { return sendAll(ctx, 5, batchStatements[0], deleteOrder)(s.pool) }))
	assert.EqualValues(t, 2, s.counted.requests.Load(), "also if its statements run one by one")
}

func TestConcurrentBatches(t *testing.T) {
	s := newShop(t, datasource.Config{MaxConns: 8}, nil).withOrders(3)
	var running sync.WaitGroup
	for _, place := range places {
		for _, outcome := range []error{nil, errRollBack} {
			running.Go(func() {
				for range 4 {
					assert.ErrorIs(t, s.global(func(ctx context.Context) error {
						return cmp.Or(place(ctx, s.pool, sendAll(ctx, 3, batchStatements[0], "UPDATE line SET n = n + $2 WHERE order_id = $1")), outcome)
					}), outcome)
				}
			})
		}
	}
	running.Wait()
	assert.Equal(t, "{{22,13},{34,25},{46,37}}", s.text("SELECT array_agg(ARRAY[total, n] ORDER BY id) FROM orders JOIN line USING (id)"))
}

func TestBatchesShareCounters(t *testing.T) {
	s := newShop(t, datasource.Config{Counters: "item.stock"}, nil)
	for name, place := range places {
		s.reset()
		debit := func(ctx context.Context) error {
			return place(ctx, s.pool, sendAll(ctx, 2, "UPDATE item SET stock = stock - $2 WHERE id = $1 AND stock >= $2"))
		}
		require.ErrorIs(t, s.global(func(ctx context.Context) error { return cmp.Or(debit(ctx), s.global(debit), errRollBack) }), errRollBack, name)
		assert.Equal(t, "{99,98}", s.text("SELECT array_agg(stock ORDER BY id) FROM item WHERE id < 3"), name)
	}
}

func TestQueryTracerSeesBatch(t *testing.T) {
	var traced tracer
	s := newShop(t, datasource.Config{}, func(c *pgxpool.Config) { c.ConnConfig.Tracer = &traced })
	require.NoError(t, s.global(func(ctx context.Context) error { return sendAll(ctx, 2, take+" AND $2 > 0")(s.pool) }))
	_, seen := traced.seen.Load(take)
	assert.True(t, seen)
}

func TestBatchQueuesForItsRows(t *testing.T) {
	s := newShop(t, datasource.Config{}, nil).withOrders(3)
	for name, place := range places {
		for _, sql := range []string{batchStatements[0], "UPDATE orders SET total = total + $2 WHERE ref = 'r' || $1::int"} {
			s.reset()
			s.counted.waits.Store(0)
			done := make(chan error, 1)
			require.ErrorIs(t, s.global(func(ctx context.Context) error {
				s.ok(s.pool.Exec(ctx, sql, 2, 100))
				go func() {
					done <- s.global(func(ctx context.Context) error { return place(ctx, s.pool, sendAll(ctx, 3, sql)) })
				}()
				require.Eventually(t, func() bool { return s.counted.waits.Load() > 0 }, patience, time.Millisecond)
				s.ok(s.pool.Exec(ctx, sql, 3, 100)) // the waiting batch must not block the lock holder on this row
				return errRollBack
			}), errRollBack, name)
			require.NoError(t, <-done, name)
			assert.Equal(t, "{11,12,13}", s.text("SELECT array_agg(total ORDER BY id) FROM orders"), name)
		}
	}
}

func TestBatchReleasesUnmatchedRows(t *testing.T) {
	s := newShop(t, datasource.Config{}, nil).withOrders(3)
	for _, place := range places {
		require.NoError(t, s.global(func(ctx context.Context) error {
			return place(ctx, s.pool, func(db querier) error {
				require.NoError(t, sendAll(ctx, 3, "UPDATE orders SET total = 0 WHERE id = $1 AND $2 < 3")(db))
				return s.global(func(ctx context.Context) error {
					return pgx.BeginFunc(ctx, s.pool, func(tx pgx.Tx) error { return errOf(tx.Exec(ctx, batchStatements[0], 3, 1)) })
				})
			})
		}))
	}
}

func TestBatchMeetsRowThatItsImageLacks(t *testing.T) {
	s := newShop(t, datasource.Config{}, nil).withOrders(2)
	const totals = "SELECT array_agg(total ORDER BY id) FROM orders"
	for name, place := range places {
		s.reset()
		other, err := s.plain.Begin(t.Context())
		require.NoError(t, err)
		s.ok(other.Exec(t.Context(), "INSERT INTO orders VALUES (3, NULL, 50)"))
		require.ErrorIs(t, s.global(func(ctx context.Context) error {
			done := make(chan error, 1)
			go func() {
				done <- place(ctx, s.pool, sendAll(ctx, 4,
					"INSERT INTO orders (id, total) VALUES ($1, $2) ON CONFLICT (id) DO UPDATE SET total = orders.total + 1"))
			}()
			require.Eventually(t, func() bool {
				return s.text("SELECT count(*) FROM pg_stat_activity WHERE datname = current_database() AND wait_event = 'transactionid'") != "0"
			}, patience, 5*time.Millisecond)
			require.NoError(t, errors.Join(other.Commit(ctx), <-done), name)
			assert.Equal(t, "{11,11,51,4}", s.text(totals), name)
			return errRollBack
		}), errRollBack)
		assert.Equal(t, "{10,10,50}", s.text(totals), name)
	}
}

func TestBatchAfterMigration(t *testing.T) {
	s := newShop(t, datasource.Config{}, nil).withOrders(3)
	for name, place := range places {
		for _, migration := range []string{
			"SELECT 1", "ALTER TABLE note ADD extra int; UPDATE note SET extra = id", "ALTER TABLE note DROP extra",
			"CREATE TABLE tag (id int PRIMARY KEY REFERENCES note ON DELETE CASCADE); INSERT INTO tag VALUES (2)",
		} {
			s.ok(s.plain.Exec(t.Context(), migration))
			before := s.items()
			require.ErrorIs(t, s.global(func(ctx context.Context) error {
				require.NoError(t, place(ctx, s.pool, sendAll(ctx, 3, "DELETE FROM note WHERE id IN ($1, $2)")), name)
				return errRollBack
			}), errRollBack)
			assert.Equal(t, before, s.items(), name)
		}
		assert.Equal(t, "2", s.text("SELECT id FROM tag"), name)
		s.ok(s.plain.Exec(t.Context(), "DROP TABLE tag"))
	}
}

func TestBatchDoesNotCascadeIntoHiddenRows(t *testing.T) {
	s := newShop(t, datasource.Config{}, nil).withOrders(3)
	role := fmt.Sprint("tenant", rand.Uint64())
	s.ok(s.plain.Exec(t.Context(), fmt.Sprintf(`CREATE ROLE %s; GRANT ALL ON ALL TABLES IN SCHEMA public TO %[1]s;
		ALTER TABLE note ENABLE ROW LEVEL SECURITY; CREATE POLICY own ON note USING (id = 3)`, role)))
	defer func() { s.ok(s.plain.Exec(t.Context(), "DROP OWNED BY "+role+"; DROP ROLE "+role)) }()
	before := s.items()
	assert.ErrorContains(t, s.global(func(ctx context.Context) error {
		return pgx.BeginFunc(ctx, s.pool, func(tx pgx.Tx) error {
			s.ok(tx.Exec(ctx, "SET LOCAL ROLE "+role))
			return sendAll(ctx, 2, deleteOrder)(tx)
		})
	}), "row-level security")
	assert.Equal(t, before, s.items())
}
