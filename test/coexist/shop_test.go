//go:build linux

package coexist

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	_ "github.com/go-sql-driver/mysql"
	_ "github.com/jackc/pgx/v5/stdlib"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao"
	"github.com/qiao-tx/qiao/datasource"
	"github.com/qiao-tx/qiao/internal/sqlerr"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/server/servertest"
)

const (
	replicas = 3
	items    = 1000
	patience = time.Minute
)

// server is a database server that only this process uses, with its product's default limit on connections.
type server struct {
	name, driver   string
	maxConnections int
	newDatabase    func(testing.TB) (dsn string)
}

func servers() (all []server) {
	for _, s := range testenv.OwnMySQLServers() {
		all = append(all, server{s.Name, "mysql", 151, s.Database})
	}
	return append(all, server{"PostgreSQL", "pgx", 100, func(t testing.TB) string {
		_, dsn := testenv.OwnPostgreSQL(t, "-c", "max_connections=100")
		return dsn
	}})
}

// mode is how the replicas run an order.
type mode string

const (
	plain mode = "plain SQL"
	at    mode = "AT"
	xa    mode = "XA"
)

// load is the traffic of each replica.
type load struct {
	name    string
	callers int
	// interval is the time from one order of a caller to its next. Zero means as fast as possible.
	interval time.Duration
}

var (
	lowRate  = load{"20 orders a second", 1, 50 * time.Millisecond}
	highRate = load{"full load", 4, 0}
)

// errDeadlock is MySQL's error number for a deadlock. An order can get it in any mode, because mysqldump locks the two
// tables in the opposite order.
const errDeadlock = 1213

var errDeclined = errors.New("the payment is declined")

// shop is a database with the replicas that write to it.
type shop struct {
	testing.TB
	server
	dsn string
	// admin is a single connection without Qiao.
	admin *sql.DB
	// deadlockBackoff is the longest time for which a caller pauses after a deadlock.
	deadlockBackoff time.Duration
	// ordering is held for reading during each order.
	ordering sync.RWMutex
	// rollbacks counts the failed orders whose rollback may still be running.
	rollbacks sync.WaitGroup
	committed atomic.Int64
}

// openShop creates the tables. When the test ends, it checks that they contain exactly the committed orders.
func openShop(t testing.TB, server server) *shop {
	s := &shop{TB: t, server: server, dsn: server.newDatabase(t)}
	s.admin = s.openPlain()
	s.admin.SetMaxOpenConns(1)
	if s.driver == "mysql" {
		s.exec(fmt.Sprint("SET GLOBAL max_connections = ", s.maxConnections))
	}
	s.exec("CREATE TABLE stock (id INT PRIMARY KEY, sold INT NOT NULL DEFAULT 0, buyer VARCHAR(20))")
	s.exec("CREATE TABLE orders (id BIGINT PRIMARY KEY, item INT NOT NULL, buyer VARCHAR(20))")
	ids := make([]string, items)
	for i := range ids {
		ids[i] = fmt.Sprintf("(%d)", i)
	}
	s.exec("INSERT INTO stock (id) VALUES " + strings.Join(ids, ", "))
	t.Cleanup(func() {
		var sold, orders int64
		require.NoError(t, s.admin.QueryRow("SELECT (SELECT SUM(sold) FROM stock), (SELECT COUNT(*) FROM orders)").Scan(&sold, &orders))
		assert.Equal(t, s.committed.Load(), sold, "items sold")
		assert.Equal(t, s.committed.Load(), orders, "orders")
	})
	return s
}

func (s *shop) openPlain() *sql.DB {
	db, err := sql.Open(s.driver, s.dsn)
	require.NoError(s, err)
	s.Cleanup(func() { assert.NoError(s, db.Close()) })
	return db
}

func (s *shop) exec(statement string) {
	_, err := s.admin.Exec(statement)
	require.NoError(s, err, statement)
}

// run starts the replicas, and returns once they have warmed up. They stop when the test ends. Any unexpected error fails the test.
func (s *shop) run(mode mode, load load) {
	coordinator, err := servertest.NewServer() // its log would bury the benchmark's table
	require.NoError(s, err)
	s.Cleanup(func() { _ = coordinator.Close() })
	orders := make([]func() error, replicas)
	for i := range orders {
		orders[i] = s.openReplica(coordinator.Address, mode, load)
	}
	var callers sync.WaitGroup
	s.Cleanup(func() {
		callers.Wait()
		s.rollbacks.Wait()
	})
	for i := range replicas * load.callers {
		callers.Go(func() {
			for s.Context().Err() == nil {
				// The jitter keeps the replicas from placing their orders at the same moments.
				next := time.After(load.interval/2 + rand.N(load.interval+1))
				s.ordering.RLock()
				err := orders[i%replicas]()
				s.ordering.RUnlock()
				switch {
				case err == nil:
					s.committed.Add(1)
				case sqlerr.MySQLNumber(err) == errDeadlock:
					time.Sleep(rand.N(s.deadlockBackoff + 1)) // back off as an application would
				case !assert.ErrorIs(s, err, errDeclined):
					return
				}
				<-next
			}
		})
	}
	s.awaitOrders(60)
}

// openReplica returns the function with which one replica places an order. Under Qiao, 5 % of the orders are declined.
func (s *shop) openReplica(coordinator string, mode mode, load load) (order func() error) {
	ctx := context.WithoutCancel(s.Context())
	if mode == plain {
		db := s.openPlain()
		db.SetMaxIdleConns(load.callers)
		return func() error { return s.order(ctx, db) }
	}
	q, err := qiao.ConnectWith(ctx, qiao.Config{ApplicationID: "shop", Addresses: []string{coordinator}, Logger: slog.New(slog.DiscardHandler)})
	require.NoError(s, err)
	s.Cleanup(func() { assert.NoError(s, q.Close(ctx)) })
	cfg := qiao.DBConfig{Driver: s.driver, DSN: s.dsn}
	if mode == xa {
		cfg.Mode = datasource.XA
	}
	db, err := q.OpenDBWith(ctx, cfg)
	require.NoError(s, err)
	db.SetMaxIdleConns(load.callers)
	return func() error {
		var lastXID string
		err := q.RunWith(ctx, qiao.Options{Name: "order", Retries: 3}, func(ctx context.Context) error {
			lastXID = xid.FromContext(ctx)
			err := s.order(ctx, db)
			if err == nil && rand.N(20) == 0 {
				return errDeclined
			}
			return err
		})
		if err != nil && lastXID != "" {
			s.rollbacks.Go(func() { s.awaitRollback(ctx, q, lastXID) })
		}
		return err
	}
}

// awaitRollback returns when the transaction x has been rolled back. A rollback that deadlocks with a backup can outlast
// its order, because the coordinator retries it in the background.
func (s *shop) awaitRollback(ctx context.Context, q *qiao.App, x string) {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	status, err := q.Client().TM().Wait(ctx, x)
	assert.NoError(s, err)
	assert.Equal(s, protocol.StatusRollbacked, status)
}

// order reads an item, and then sells it in a local transaction.
func (s *shop) order(ctx context.Context, db *sql.DB) error {
	item := rand.N(items)
	var sold int
	if err := db.QueryRowContext(ctx, s.withPlaceholders("SELECT sold FROM stock WHERE id = $1"), item).Scan(&sold); err != nil {
		return err
	}
	tx, err := db.BeginTx(ctx, nil)
	if err != nil {
		return err
	}
	defer tx.Rollback()
	if _, err := tx.ExecContext(ctx, s.withPlaceholders("UPDATE stock SET sold = sold + 1, buyer = $1 WHERE id = $2"), "张三", item); err != nil {
		return err
	}
	if _, err := tx.ExecContext(ctx, s.withPlaceholders("INSERT INTO orders (id, item, buyer) VALUES ($1, $2, $3)"), rand.Int64(), item, "张三"); err != nil {
		return err
	}
	return tx.Commit()
}

var questionMarks = strings.NewReplacer("$1", "?", "$2", "?", "$3", "?")

func (s *shop) withPlaceholders(query string) string {
	if s.driver == "mysql" {
		return questionMarks.Replace(query)
	}
	return query
}

// awaitOrders returns when n further orders have committed.
func (s *shop) awaitOrders(n int64) {
	goal := s.committed.Load() + n
	require.Eventually(s, func() bool { return s.committed.Load() >= goal || s.Failed() }, patience, time.Millisecond, "the orders have stopped")
}

// betweenOrders calls f at a moment when no order and no rollback is running.
func (s *shop) betweenOrders(f func()) {
	s.ordering.Lock()
	defer s.ordering.Unlock()
	s.rollbacks.Wait()
	f()
}
