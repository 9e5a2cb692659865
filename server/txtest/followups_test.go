package txtest_test

import (
	"context"
	"database/sql"
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao"
	"github.com/qiao-tx/qiao/datasource"
	"github.com/qiao-tx/qiao/internal/sleep"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/outbox"
	"github.com/qiao-tx/qiao/saga"
	"github.com/qiao-tx/qiao/server/txtest"
	"github.com/qiao-tx/qiao/tm"
)

// announce starts an outbox with a relay, and returns work that puts a message.
func (s *shop) announce(send func(context.Context) error) work {
	require.NoError(s.t, outbox.CreateTables(s.t.Context(), s.plain, s.driver))
	out, err := outbox.Open(s.t.Context(), s.db, s.driver)
	require.NoError(s.t, err)
	relay, err := outbox.StartRelay(out, outbox.RelayConfig{Poll: 20 * time.Millisecond, Send: func(ctx context.Context, _ []outbox.Message) error { return send(ctx) }})
	require.NoError(s.t, err)
	s.t.Cleanup(relay.Close)
	return func(ctx context.Context, _ string) error { return out.Put(ctx, s.db, outbox.Message{Topic: "orders"}) }
}

// shipping returns a function that starts a saga with two steps, always under the same key. It does not wait for the saga.
func (s *shop) shipping() func(context.Context) error {
	e := s.sagas()
	ship := saga.Code("ship", "1", func(c *saga.Context, _ int) (int, error) {
		pack := func(ctx context.Context) (int, error) {
			return 0, s.client.TM().Run(ctx, tm.Options{Name: "pack"}, func(ctx context.Context) error { return exec(ctx, s.db, updateStock("frozen = 2")) })
		}
		unpack := func(ctx context.Context, _ int) error { return exec(ctx, s.db, updateStock("frozen = 0")) }
		if _, err := saga.Step(c, "pack", pack, unpack); err != nil {
			return 0, err
		}
		return saga.Step(c, "send", func(ctx context.Context) (int, error) { return 0, exec(ctx, s.db, updateStock("n = 8")) }, nil)
	})
	require.NoError(s.t, e.Register(s.t.Context(), ship))
	return func(ctx context.Context) error {
		_, err := ship.StartOnce(ctx, e, "order-1", 0)
		return err
	}
}

func TestAMessageThatStartsASagaPasses(t *testing.T) {
	t.Parallel()
	for name, broker := range map[string]func(context.Context) context.Context{
		"directly":         func(ctx context.Context) context.Context { return ctx },
		"through a broker": func(context.Context) context.Context { return context.Background() },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := openShop(t, sqlite, datasource.AT)
			ship := s.shipping()
			flow := s.flow(s.announce(func(ctx context.Context) error { return ship(broker(ctx)) }))
			flow.Skip = nil
			o := s.atomic(flow)
			assert.Empty(t, o.failures)
			assert.Contains(t, o.log, "forced rollback of transaction order: ok")
			assert.Contains(t, o.log, "get no faults: $Saga_ship")
			assert.NotContains(t, o.log, "step pack")
		})
	}
}

func TestAMessageOutsideOfItsTransactionIsFound(t *testing.T) {
	t.Parallel()
	s := openShop(t, sqlite, datasource.AT)
	announce := s.announce(s.shipping())
	o := s.atomic(s.flow(func(ctx context.Context, order string) error {
		return s.client.TM().Run(ctx, tm.Options{Name: "announce", Propagation: tm.RequiresNew}, func(ctx context.Context) error { return announce(ctx, order) })
	}))
	assert.Regexp(t, rolledBack+tea+"n is 8, want 10", o.failures)
}

// The second request has lost the flow's context, as behind HTTP, and comes after the first one's message.
func TestALaterRequestOfTheFlowStillGetsFaults(t *testing.T) {
	t.Parallel()
	s := openShop(t, sqlite, datasource.AT)
	sent := make(chan struct{}, 1)
	flow := s.flow(s.announce(func(context.Context) error {
		sent <- struct{}{}
		return nil
	}))
	order := flow.Run
	flow.Run = func(ctx context.Context) error {
		if err := order(ctx); err != nil {
			return err
		}
		<-sent
		return s.client.TM().Run(context.Background(), tm.Options{Name: "pay"}, func(ctx context.Context) error { return exec(ctx, s.db, updateStock("n = 8")) })
	}
	o := s.atomic(flow)
	assert.Contains(t, o.failures, "forced rollback of transaction pay")
}

func TestARelayWithoutABrokerDoesNotFailTheTest(t *testing.T) {
	t.Parallel()
	s := openShop(t, sqlite, datasource.AT)
	flow := s.flow(s.announce(func(context.Context) error { return errors.New("no broker") }))
	flow.Timeout = 5 * time.Second
	o := s.atomic(flow)
	assert.Empty(t, o.failures)
	assert.Contains(t, o.log, "the runs do not wait for them")
}

func TestAFlowThatRunsOncePassesWithOneKey(t *testing.T) {
	t.Parallel()
	coordinator := txtest.Start(t)
	q, err := qiao.Connect(t.Context(), "shop", coordinator.Address)
	require.NoError(t, err)
	t.Cleanup(func() { assert.NoError(t, q.Close(context.Background())) })
	db, err := q.OpenDB(t.Context(), "sqlite", testenv.SQLite(t))
	require.NoError(t, err)
	require.NoError(t, exec(t.Context(), db, "CREATE TABLE orders (id INT PRIMARY KEY)"))
	once, err := qiao.SetupOnce[int](t.Context(), q, db, "order")
	require.NoError(t, err)
	coordinator.Atomic(t, txtest.Flow{
		Databases: map[string]*sql.DB{"shop": db},
		Reset:     func(ctx context.Context) error { return exec(ctx, db, "DELETE FROM orders") },
		Run: func(ctx context.Context) error {
			_, err := once.Run(ctx, "order-1", func(ctx context.Context) (int, error) { return 1, exec(ctx, db, "INSERT INTO orders VALUES (1)") })
			return err
		},
	})
}

// A parallel test may hold the only connection of its own database.
func TestTheOutboxOfAnotherTestIsNotQueried(t *testing.T) {
	t.Parallel()
	other := openShop(t, sqlite, datasource.AT)
	other.announce(func(context.Context) error { return nil })
	other.db.SetMaxOpenConns(1)
	conn, err := other.db.Conn(t.Context())
	require.NoError(t, err)
	defer conn.Close()
	s := openShop(t, sqlite, datasource.AT)
	assert.Empty(t, s.atomic(s.flow(s.announce(func(context.Context) error { return nil }))).failures)
}

// Each saga pauses in the first run, for longer than txtest waits for a signal.
func TestAFollowUpIsAwaitedUnlessItCannotEndInTime(t *testing.T) {
	t.Parallel()
	const pause = 7 * time.Second
	slowStep := func(c *saga.Context) error {
		_, err := saga.Step(c, "slow", func(ctx context.Context) (int, error) { return 0, sleep.For(ctx, pause) }, nil)
		return err
	}
	timer := func(d time.Duration) func(*saga.Context) error {
		return func(c *saga.Context) error {
			c.Sleep(d)
			return nil
		}
	}
	signal := func(c *saga.Context) error {
		_, err := saga.Await[int](c, "paid", 0)
		return err
	}
	for name, c := range map[string]struct {
		pause func(*saga.Context) error
		ends  bool
	}{
		"a slow step":     {slowStep, true},
		"a near timer":    {timer(pause), true},
		"a distant timer": {timer(20 * time.Minute), false},
		"a signal":        {signal, false},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := openShop(t, sqlite, datasource.AT)
			e := s.sagas()
			var started, ended atomic.Bool
			ship := saga.Code("ship", "1", func(sc *saga.Context, isFirst bool) (int, error) {
				if !isFirst {
					return 0, nil
				}
				err := c.pause(sc)
				ended.Store(err == nil)
				return 0, err
			})
			require.NoError(t, e.Register(t.Context(), ship))
			flow := s.flow(s.announce(func(ctx context.Context) error {
				_, err := ship.Start(ctx, e, !started.Swap(true), saga.StartOptions{})
				return err
			}))
			order := flow.Run
			flow.Run = func(ctx context.Context) error {
				if started.Load() {
					assert.Equal(t, c.ends, ended.Load())
				}
				return order(ctx)
			}
			assert.Empty(t, s.atomic(flow).failures)
		})
	}
}
