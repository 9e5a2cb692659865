package datasource_test

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"fmt"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-sql-driver/mysql"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/stdlib"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/client"
	"github.com/qiao-tx/qiao/datasource"
	"github.com/qiao-tx/qiao/datasource/at"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/server/servertest"
	"github.com/qiao-tx/qiao/tm"
)

const (
	takeHot  = "UPDATE stock SET n = n - 1 WHERE id = 1"
	takeCold = "UPDATE stock SET n = n - 1 WHERE id = 2"
	hotStock = "SELECT n FROM stock WHERE id = 1"
)

type poolOpener func(*testing.T, *client.Client, datasource.Config) *sql.DB

func byOpen(t *testing.T, c *client.Client, cfg datasource.Config) *sql.DB {
	db, err := datasource.Open(t.Context(), c.RM(), cfg)
	require.NoError(t, err)
	return db
}

// onPools runs a test on each database server, with a stock of 100 for items 1 and 2.
func onPools(t *testing.T, cfg datasource.Config, open poolOpener, test func(*shop)) {
	run := func(t *testing.T, cfg datasource.Config, driver, dsn string) {
		prepared(t, driver, dsn)
		c, err := client.Open(t.Context(), client.Config{Addresses: []string{servertest.Start(t)}, ApplicationID: "shop"})
		require.NoError(t, err)
		t.Cleanup(func() { assert.NoError(t, c.Close(context.Background())) })
		cfg.Driver, cfg.DSN = driver, dsn
		if cfg.LockWait == 0 {
			cfg.LockWait = testTimeout
		}
		s := &shop{T: t, tm: c.TM(), driver: driver, db: open(t, c, cfg)}
		t.Cleanup(func() { _ = s.db.Close() })
		s.exec(t.Context(), "CREATE TABLE stock (id INT PRIMARY KEY, n INT)")
		s.execLocally("INSERT INTO stock VALUES (1, 100), (2, 100)")
		test(s)
	}
	parts := map[string]func(*testing.T){"PostgreSQL": func(t *testing.T) { run(t, cfg, "pgx", testenv.PostgreSQL(t)) }}
	for _, server := range testenv.MySQLServers() {
		parts[server.Name] = func(t *testing.T) { run(t, cfg, "mysql", server.Database(t)) }
	}
	testenv.Together(t, parts)
}

// execLocally runs a statement outside of global transactions, as strict mode allows it.
func (s *shop) execLocally(statement string) {
	s.Helper()
	s.exec(datasource.AllowLocal(s.Context()), statement)
}

// autocommit returns a function that runs a statement outside of an explicit local transaction.
func (s *shop) autocommit(statement string) func(context.Context) error {
	return func(ctx context.Context) error {
		_, err := s.db.ExecContext(ctx, statement)
		return err
	}
}

func (s *shop) explicit(opts *sql.TxOptions, statements ...any) func(context.Context) error {
	return func(ctx context.Context) error {
		tx, err := s.db.BeginTx(ctx, opts)
		if err != nil {
			return err
		}
		for _, statement := range statements {
			if stmt, ok := statement.(*sql.Stmt); ok {
				_, err = tx.StmtContext(ctx, stmt).ExecContext(ctx)
			} else {
				_, err = tx.ExecContext(ctx, statement.(string))
			}
			if err != nil {
				return errors.Join(err, tx.Rollback())
			}
		}
		return tx.Commit()
	}
}

// startOrders runs each function in its own global transaction in the background, and waits until at least inUse
// connections of the pool are in use. The returned function waits for the transactions to end.
func (s *shop) startOrders(inUse int, works ...func(context.Context) error) (wait func() error) {
	var running sync.WaitGroup
	errs := make([]error, len(works))
	for i, work := range works {
		running.Go(func() { errs[i] = s.tm.Run(s.Context(), tm.Options{Name: "order"}, work) })
	}
	require.Eventually(s, func() bool { return s.db.Stats().InUse >= inUse }, testTimeout, time.Millisecond)
	return func() error { running.Wait(); return errors.Join(errs...) }
}

func (s *shop) session() int {
	return s.number(map[string]string{"pgx": "SELECT pg_backend_pid()", "mysql": "SELECT CONNECTION_ID()"}[s.driver])
}

func TestMaxConnsWaitersHoldNoConnection(t *testing.T) {
	onPools(t, datasource.Config{MaxConns: 1}, byOpen, func(s *shop) {
		stmt, err := s.db.Prepare(takeHot)
		require.NoError(s, err)
		only := s.session()
		holder, end := s.begin()
		s.exec(holder, takeHot)
		wait := s.startOrders(5, s.autocommit(takeHot), s.explicit(nil, takeHot, takeCold), s.explicit(nil, stmt),
			s.explicit(&sql.TxOptions{Isolation: sql.LevelRepeatableRead}, stmt),
			func(ctx context.Context) error { _, err := stmt.ExecContext(ctx); return err })
		for _, work := range []func(context.Context) error{s.autocommit(takeHot), s.explicit(nil, stmt)} {
			ctx, end := s.begin()
			impatient, cancel := context.WithTimeout(ctx, 100*time.Millisecond)
			assert.Equal(s, only, s.session())
			assert.Error(s, work(impatient))
			cancel()
			end(false)
			only = s.session() // a driver closes the connection of a cancelled statement
		}
		s.exec(holder, takeCold)
		end(false)
		require.NoError(s, wait())
		assert.Equal(s, 95, s.number(hotStock))
		assert.Zero(s, s.db.Stats().MaxIdleClosed, "it would reconnect")
	})
}

func TestMaxConnsKeepsSessionsApart(t *testing.T) {
	onPools(t, datasource.Config{MaxConns: 1}, byOpen, func(s *shop) {
		ctx := s.Context()
		other, err := s.db.Conn(ctx)
		require.NoError(s, err)
		s.exec(ctx, "CREATE TEMPORARY TABLE mine (id INT)")
		assert.Zero(s, s.number("SELECT COUNT(*) FROM mine"), "the session stays with its connection")
		_, err = other.ExecContext(datasource.AllowLocal(ctx), "DELETE FROM mine")
		require.ErrorContains(s, err, "mine", "and is not passed on")

		impatient, cancel := context.WithTimeout(ctx, 20*time.Millisecond)
		defer cancel()
		require.ErrorIs(s, s.db.PingContext(impatient), context.DeadlineExceeded, "a sql.Conn keeps its session")
		require.NoError(s, other.Close())

		old := s.session()
		s.db.SetConnMaxLifetime(time.Nanosecond)
		assert.NotEqual(s, old, s.session())
	})
}

func TestMaxConnsNamesItselfInADeadlock(t *testing.T) {
	onPools(t, datasource.Config{MaxConns: 1}, byOpen, func(s *shop) {
		holder, end := s.begin()
		s.exec(holder, takeHot)
		conn, err := s.db.Conn(s.Context())
		require.NoError(s, err)
		_, err = conn.ExecContext(datasource.AllowLocal(s.Context()), takeCold) // from now on, conn must keep its database session
		require.NoError(s, err)
		wait := s.startOrders(1, func(ctx context.Context) error {
			_, err := conn.ExecContext(ctx, takeHot)
			return errors.Join(err, conn.Close())
		})
		s.exec(holder, takeCold)
		end(true)
		assert.ErrorIs(s, wait(), tm.ErrLockConflict)
		assert.ErrorContains(s, wait(), "that MaxConns allows")
	})
}

func TestMaxConnsIsChecked(t *testing.T) {
	for _, cfg := range []datasource.Config{{MaxConns: -1}, {MaxConns: 1, Mode: datasource.XA}} {
		cfg.Driver, cfg.DSN = "sqlite", testenv.SQLite(t)
		_, err := datasource.Open(t.Context(), new(coordinator), cfg)
		assert.ErrorContains(t, err, "MaxConns")
	}
}

func TestFullPool(t *testing.T) {
	test := func(s *shop) {
		s.db.SetMaxOpenConns(2)
		holder, end := s.begin()
		s.exec(holder, takeHot)
		wait := s.startOrders(2, s.autocommit("UPDATE stock SET n = n - 2 WHERE id = 1"), s.explicit(nil, takeHot))
		s.exec(holder, takeCold) // completes the deadlock
		end(true)
		require.ErrorIs(s, wait(), tm.ErrLockConflict)
		require.ErrorContains(s, wait(), "that SetMaxOpenConns allows")
		require.Contains(s, []int{97, 98}, s.number(hotStock), "one victim is enough")

		// This is no deadlock: the holder is only slow, and the transaction that waits for a connection holds a
		// different row.
		holder, end = s.begin()
		bystander, endBystander := s.begin()
		s.exec(holder, takeHot)
		s.exec(bystander, takeCold)
		wait = s.startOrders(2, s.autocommit(takeHot), s.explicit(nil, takeHot), s.autocommit(takeHot))
		waitBystander := s.startOrders(2, func(context.Context) error { return s.autocommit("INSERT INTO stock VALUES (3, 0)")(bystander) })
		time.Sleep(400 * time.Millisecond) // leave time for a wrong report of a deadlock
		end(true)
		assert.NoError(s, errors.Join(wait(), waitBystander()))
		endBystander(true)
	}
	for mode, cfg := range map[string]datasource.Config{"AT": {}, "XA": {Mode: datasource.XA}} {
		t.Run(mode+"/Wrap", func(t *testing.T) { onPools(t, cfg, byWrap, test) })
	}
	// Under AT, a pool from Open has no such deadlock.
	t.Run("XA/Open", func(t *testing.T) { onPools(t, datasource.Config{Mode: datasource.XA}, byOpen, test) })
}

// With a derived context, the data source cannot see that the row's holder is waiting for a connection. The deadlock is
// then detected only after a timeout.
func TestFullPoolWithADerivedContext(t *testing.T) {
	onPools(t, datasource.Config{LockWait: 700 * time.Millisecond}, byOpen, func(s *shop) {
		s.db.SetMaxOpenConns(1)
		holder, end := s.begin()
		defer end(true)
		s.exec(holder, takeHot)
		derived, cancel := context.WithTimeout(holder, testTimeout)
		defer cancel()
		for err := error(nil); !errors.Is(err, tm.ErrDeadlock); {
			started := make(chan struct{})
			wait := s.startOrders(0, func(ctx context.Context) error {
				tx, err := s.db.BeginTx(ctx, nil)
				if close(started); err != nil {
					return err
				}
				_, err = tx.ExecContext(ctx, "SELECT 1") // Only a later statement keeps its connection while it waits.
				if err == nil {
					_, err = tx.ExecContext(ctx, takeHot)
				}
				return errors.Join(err, tx.Rollback())
			})
			<-started
			s.exec(derived, takeCold)
			err = wait()
		}
	})
}

// outages maps each pool that byWrap has opened to the number of times that all its connections have died.
var outages sync.Map

// mortalConn is a network connection that dies in a simulated outage. The failure shows only at the next write.
type mortalConn struct {
	net.Conn
	born   int32
	outage *atomic.Int32
}

func (c mortalConn) Write(b []byte) (int, error) {
	if c.outage.Load() != c.born {
		return 0, fmt.Errorf("write: %w", net.ErrClosed)
	}
	return c.Conn.Write(b)
}

func byWrap(t *testing.T, c *client.Client, cfg datasource.Config) *sql.DB {
	outage := new(atomic.Int32)
	dial := func(ctx context.Context, network, address string) (net.Conn, error) {
		conn, err := new(net.Dialer).DialContext(ctx, network, address)
		return mortalConn{conn, outage.Load(), outage}, err
	}
	var inner driver.Connector
	if cfg.Driver == "pgx" {
		parsed, err := pgx.ParseConfig(cfg.DSN)
		require.NoError(t, err)
		parsed.DialFunc = dial
		inner = stdlib.GetConnector(*parsed)
	} else {
		parsed, err := mysql.ParseDSN(cfg.DSN)
		require.NoError(t, err)
		parsed.DialFunc = dial
		parsed.Logger = &mysql.NopLogger{}
		inner, err = at.NewMySQL(parsed)
		require.NoError(t, err)
	}
	connector, err := datasource.Wrap(t.Context(), c.RM(), inner, cfg)
	require.NoError(t, err)
	db := sql.OpenDB(connector)
	outages.Store(db, outage)
	return db
}

func TestATransactionReplacesADeadConnection(t *testing.T) {
	for _, limit := range []int{0, 1} {
		onPools(t, datasource.Config{MaxConns: limit}, byWrap, func(s *shop) {
			outage, _ := outages.Load(s.db)
			stmt, err := s.db.Prepare(takeHot)
			require.NoError(s, err)
			ctx, end := s.begin()
			for _, first := range []any{stmt, takeHot, hotStock, stmt} {
				outage.(*atomic.Int32).Add(1)
				require.NoError(s, s.explicit(nil, first, takeHot)(ctx), first)
			}
			// The new session must not have the settings of the dead session.
			s.exec(s.Context(), map[string]string{"mysql": "USE information_schema", "pgx": "SET search_path = pg_catalog"}[s.driver])
			s.exec(ctx, "SELECT 1")
			outage.(*atomic.Int32).Add(1)
			require.NoError(s, s.explicit(nil, takeCold)(ctx))
			assert.Equal(s, 93, s.number(hotStock))
			end(false)
			assert.Equal(s, 100, s.number(hotStock))
		})
	}
}

// Many callers share few connections, and the lifetimes of those connections keep expiring.
func TestMaxConnsUnderLoad(t *testing.T) {
	onPools(t, datasource.Config{MaxConns: 2}, byOpen, func(s *shop) {
		stmt, err := s.db.Prepare(takeHot)
		require.NoError(s, err)
		var works []func(context.Context) error
		for range 8 {
			for _, first := range []func(context.Context) error{s.autocommit(takeHot), s.explicit(nil, stmt)} {
				works = append(works, func(ctx context.Context) error {
					return errors.Join(first(ctx), s.autocommit(takeCold)(ctx))
				})
			}
		}
		require.NoError(s, s.startOrders(0, works...)())
		assert.Equal(s, 84, s.number(hotStock))
	})
}
