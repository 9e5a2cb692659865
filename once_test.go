package qiao_test

import (
	"context"
	"database/sql"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao"
	"github.com/qiao-tx/qiao/datasource"
	"github.com/qiao-tx/qiao/internal/testing/relay"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/saga"
	"github.com/qiao-tx/qiao/server/servertest"
	"github.com/qiao-tx/qiao/tm"
)

// orderService is one replica of a service that places each order once.
type orderService struct {
	*qiao.App
	db   *sql.DB
	once *qiao.Once[int64]
}

// orderIDs gives each run of an order's function its own ID.
var orderIDs atomic.Int64

func startOrders(t *testing.T, coordinator string, cfg qiao.DBConfig) orderService {
	q := connect(t, qiao.Config{Addresses: []string{coordinator}})
	db, err := q.OpenDBWith(t.Context(), cfg)
	require.NoError(t, err)
	_, err = db.Exec("CREATE TABLE IF NOT EXISTS orders (id INT PRIMARY KEY)")
	require.NoError(t, err)
	once, err := qiao.SetupOnce[int64](t.Context(), q, db, "place-order")
	require.NoError(t, err)
	return orderService{q, db, once}
}

func ordersOnSQLite(t *testing.T) orderService {
	return startOrders(t, servertest.Start(t), qiao.DBConfig{Driver: "sqlite", DSN: testenv.SQLite(t)})
}

// insert is an order's function.
func (s orderService) insert(ctx context.Context) (int64, error) {
	id := orderIDs.Add(1)
	_, err := s.db.ExecContext(ctx, fmt.Sprintf("INSERT INTO orders VALUES (%d)", id))
	return id, err
}

func (s orderService) place(t *testing.T, key string) int64 {
	t.Helper()
	id, err := s.once.Run(t.Context(), key, s.insert)
	require.NoError(t, err)
	return id
}

// placeConcurrently calls each of 20 keys five times on two replicas. The first run of every other key fails.
func placeConcurrently(t *testing.T, coordinator string, cfg qiao.DBConfig) {
	const keys, callers = 20, 5
	replicas := []orderService{startOrders(t, coordinator, cfg), startOrders(t, coordinator, cfg)}
	for key := range keys {
		var runs, declined atomic.Int32
		var ids sync.Map
		var calls sync.WaitGroup
		for caller := range callers {
			calls.Go(func() {
				s := replicas[caller%2]
				id, err := s.once.Run(t.Context(), fmt.Sprint("order-", key), func(ctx context.Context) (int64, error) {
					id, err := s.insert(ctx)
					if runs.Add(1) == 1 && key%2 == 1 {
						return id, errDeclined
					}
					return id, err
				})
				if err != nil {
					assert.ErrorIs(t, err, errDeclined)
					declined.Add(1)
					return
				}
				ids.Store(id, true)
			})
		}
		calls.Wait()
		require.EqualValues(t, 1+key%2, runs.Load())
		require.EqualValues(t, key%2, declined.Load())
		distinct := 0
		for range ids.Range {
			distinct++
		}
		require.Equal(t, 1, distinct, "all callers get the same result")
	}
	assert.Equal(t, keys, countOrders(t, replicas[0].db))
}

func TestOnceRunsEachKeyOnceAcrossReplicas(t *testing.T) {
	forEachDatabase(t, func(t *testing.T, driver, dsn string) {
		placeConcurrently(t, servertest.Start(t), qiao.DBConfig{Driver: driver, DSN: dsn})
	})
	t.Run("XA", func(t *testing.T) {
		placeConcurrently(t, servertest.Start(t), qiao.DBConfig{Driver: "mysql", DSN: testenv.MariaDB(t), Mode: datasource.XA})
	})
	t.Run("XA on PostgreSQL", func(t *testing.T) {
		placeConcurrently(t, servertest.Start(t), qiao.DBConfig{Driver: "pgx", DSN: testenv.PostgreSQL(t), Mode: datasource.XA})
	})
}

// The first call has stored its result, but the surrounding transaction then rolls back.
func TestOnceNeverReturnsAnUndecidedResult(t *testing.T) {
	forEachDatabase(t, func(t *testing.T, driver, dsn string) {
		s := startOrders(t, servertest.Start(t), qiao.DBConfig{Driver: driver, DSN: dsn, LockWait: 50 * time.Millisecond})
		impatient, err := qiao.SetupOnceWith[int64](t.Context(), s.App, s.db, qiao.OnceConfig{Options: qiao.Options{Name: "place-order", Timeout: 200 * time.Millisecond}})
		require.NoError(t, err)
		var first int64
		err = s.Run(t.Context(), "checkout", func(ctx context.Context) error {
			first, err = s.once.Run(ctx, "order-1", s.insert)
			require.NoError(t, err)
			again, err := s.once.Run(ctx, "order-1", s.insert)
			require.NoError(t, err)
			assert.Equal(t, first, again, "the transaction sees its own result")

			_, err = impatient.Run(t.Context(), "order-1", s.insert)
			assert.ErrorIs(t, err, qiao.ErrLockConflict)
			return errDeclined
		})
		require.ErrorIs(t, err, errDeclined)
		assert.NotEqual(t, first, s.place(t, "order-1"))
		assert.Equal(t, 1, countOrders(t, s.db))
	})
}

func TestOnceUnderXAReturnsAResultOfItsOwnTransaction(t *testing.T) {
	for driver, dsn := range map[string]string{"mysql": testenv.MariaDB(t), "pgx": testenv.PostgreSQL(t)} {
		s := startOrders(t, servertest.Start(t), qiao.DBConfig{Driver: driver, DSN: dsn, Mode: datasource.XA})
		err := s.Run(t.Context(), "checkout", func(ctx context.Context) error {
			_, err := s.once.Run(ctx, "order-1", s.insert)
			require.NoError(t, err, driver)
			_, err = s.once.Run(ctx, "order-1", s.insert)
			return err
		})
		require.NoError(t, err, driver)
		assert.Equal(t, 1, countOrders(t, s.db), driver)
	}
}

func TestOnceFreesItsKeyEvenIfTheCallerIgnoresTheError(t *testing.T) {
	s := ordersOnSQLite(t)
	err := s.Run(t.Context(), "checkout", func(ctx context.Context) error {
		_, _ = s.once.Run(ctx, "order-1", func(context.Context) (int64, error) { return 0, errDeclined })
		return nil
	})
	require.Error(t, err)
	s.place(t, "order-1")
	assert.Equal(t, 1, countOrders(t, s.db))
}

func TestOnlyTheCallThatTakesTheKeyCommits(t *testing.T) {
	coordinator, cfg := servertest.Start(t), qiao.DBConfig{Driver: "sqlite", DSN: testenv.SQLite(t)}
	var commits atomic.Int32
	var foundFree sync.WaitGroup
	foundFree.Add(2)
	hook := tm.Hook{
		BeforeBegin: func(context.Context, tm.Info) {
			foundFree.Done()
			foundFree.Wait()
		},
		AfterCommit: func(context.Context, tm.Info) { commits.Add(1) },
	}
	var calls sync.WaitGroup
	for _, s := range []orderService{startOrders(t, coordinator, cfg), startOrders(t, coordinator, cfg)} {
		once, err := qiao.SetupOnceWith[int64](t.Context(), s.App, s.db, qiao.OnceConfig{Options: qiao.Options{Name: "order", Hooks: []tm.Hook{hook}}})
		require.NoError(t, err)
		calls.Go(func() {
			_, err := once.Run(t.Context(), "order-1", s.insert)
			assert.NoError(t, err)
		})
	}
	calls.Wait()
	assert.EqualValues(t, 1, commits.Load())
}

func TestASagaStepCanRetryOnce(t *testing.T) {
	s := ordersOnSQLite(t)
	flow := saga.Code("order", "1", func(c *saga.Context, key string) (int64, error) {
		return saga.StepWithRetry(c, "place", saga.RetryPolicy{}, func(ctx context.Context) (int64, error) {
			call, _ := saga.FromContext(ctx)
			return s.once.Run(ctx, key, func(ctx context.Context) (int64, error) {
				id, err := s.insert(ctx)
				if call.Attempt == 1 {
					return id, errDeclined
				}
				return id, err
			})
		}, nil)
	})
	engine, err := saga.Setup(t.Context(), s.App, s.db, flow)
	require.NoError(t, err)
	id, err := flow.Run(t.Context(), engine, "order-1", saga.StartOptions{})
	require.NoError(t, err)
	assert.Equal(t, id, s.place(t, "order-1"))
	assert.Equal(t, 1, countOrders(t, s.db))
}

func TestOnceResolvesAnUnknownOutcome(t *testing.T) {
	for name, lost := range map[string]protocol.TypeCode{"committed": protocol.TypeGlobalCommitResult, "rolled back": protocol.TypeGlobalCommit} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			coordinator := servertest.Start(t)
			cfg := qiao.DBConfig{Driver: "sqlite", DSN: testenv.SQLite(t)}
			network := relay.New(t)
			network.LeadTo(coordinator)
			q, err := qiao.ConnectWith(t.Context(), qiao.Config{ApplicationID: "shop", Addresses: []string{network.Address()}, TMTimeout: 2 * time.Second})
			require.NoError(t, err)
			defer q.Close(context.Background())
			survivor := startOrders(t, coordinator, cfg)
			cutOff := orderService{App: q}
			cutOff.db, err = q.OpenDBWith(t.Context(), cfg)
			require.NoError(t, err)
			cutOff.once, err = qiao.SetupOnce[int64](t.Context(), q, cutOff.db, "place-order")
			require.NoError(t, err)

			nowhere := testenv.FreeAddress(t)
			network.Set(relay.Trap{Message: lost, Nth: 1, Fate: relay.Lost, Act: func() { network.LeadTo(nowhere) }})
			_, err = cutOff.once.Run(t.Context(), "order-1", cutOff.insert)
			require.ErrorIs(t, err, qiao.ErrOutcomeUnknown)

			ran := false
			_, err = survivor.once.Run(t.Context(), "order-1", func(ctx context.Context) (int64, error) {
				ran = true
				return survivor.insert(ctx)
			})
			require.NoError(t, err)
			assert.Equal(t, lost == protocol.TypeGlobalCommit, ran)
			assert.Equal(t, 1, countOrders(t, survivor.db))
		})
	}
}

func TestOnceComparesKeysAndNamesExactly(t *testing.T) {
	forEachDatabase(t, func(t *testing.T, driver, dsn string) {
		s := startOrders(t, servertest.Start(t), qiao.DBConfig{Driver: driver, DSN: dsn})
		keys := []string{"cafe", "Cafe", "café", "cafe ", "cafe\x00", "'; --", "订单😀", strings.Repeat("k", qiao.MaxOnceKey)}
		for _, key := range keys {
			assert.Equal(t, s.place(t, key), s.place(t, key))
		}
		other, err := qiao.SetupOnce[int64](t.Context(), s.App, s.db, "place-orderc")
		require.NoError(t, err)
		for _, key := range []string{"cafe", "afe"} {
			_, err = other.Run(t.Context(), key, s.insert)
			require.NoError(t, err)
		}
		assert.Equal(t, len(keys)+2, countOrders(t, s.db))
	})
}

func TestOnceRefusesBadKeysAndResults(t *testing.T) {
	forEachDatabase(t, func(t *testing.T, driver, dsn string) {
		s := startOrders(t, servertest.Start(t), qiao.DBConfig{Driver: driver, DSN: dsn})
		for _, key := range []string{"", "\xff", strings.Repeat("k", qiao.MaxOnceKey+1)} {
			_, err := s.once.Run(t.Context(), key, s.insert)
			assert.ErrorContains(t, err, "want UTF-8 of 1 to 256 bytes")
		}
		_, err := s.once.Run(xid.WithBranchType(xid.NewContext(t.Context(), "127.0.0.1:1:1"), xid.TypeTCC), "order-1", s.insert)
		assert.ErrorContains(t, err, "TCC try")

		once, err := qiao.SetupOnce[any](t.Context(), s.App, s.db, "anything")
		require.NoError(t, err)
		returning := func(result any) (any, error) {
			return once.Run(t.Context(), "order-1", func(ctx context.Context) (any, error) {
				_, err := s.insert(ctx)
				return result, err
			})
		}
		largest := strings.Repeat("x", qiao.MaxOnceResult-len(`""`))
		_, err = returning(largest + "x")
		assert.ErrorContains(t, err, "at most 65536")
		_, err = returning(make(chan int))
		assert.ErrorContains(t, err, "cannot be stored as JSON")
		assert.Zero(t, countOrders(t, s.db))
		for range 2 {
			got, err := returning(largest)
			require.NoError(t, err)
			assert.Equal(t, largest, got)
		}
	})
}

func TestOnceForgetsExpiredKeys(t *testing.T) {
	forEachDatabase(t, func(t *testing.T, driver, dsn string) {
		coordinator := servertest.Start(t)
		cfg := qiao.DBConfig{Driver: driver, DSN: dsn}
		s := startOrders(t, coordinator, cfg)
		first := s.place(t, "order-1")
		s.place(t, "order-2")
		_, err := s.db.ExecContext(qiao.AllowLocal(t.Context()), "UPDATE qiao_once SET expires = 1")
		require.NoError(t, err)
		second := s.place(t, "order-1")
		assert.NotEqual(t, first, second)

		startOrders(t, coordinator, cfg) // A replica cleans up when it starts.
		require.Eventually(t, func() bool {
			var rows int
			return s.db.QueryRow("SELECT count(*) FROM qiao_once").Scan(&rows) == nil && rows == 2
		}, time.Minute, 10*time.Millisecond)
		assert.Equal(t, second, s.place(t, "order-1"))
	})
}
