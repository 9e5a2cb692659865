package dubbo_test

import (
	"context"
	"database/sql"
	"errors"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"dubbo.apache.org/dubbo-go/v3/client"
	"dubbo.apache.org/dubbo-go/v3/common/constant"
	"dubbo.apache.org/dubbo-go/v3/protocol/triple/triple_protocol"
	"dubbo.apache.org/dubbo-go/v3/server"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao"
	"github.com/qiao-tx/qiao/client/carry"
	"github.com/qiao-tx/qiao/client/dubbo"
	"github.com/qiao-tx/qiao/client/internal/carrytest"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/server/servertest"
	"github.com/qiao-tx/qiao/tm"
)

// shop is a service with two replicas, whose handlers begin transactions.
type shop struct {
	t *testing.T
	p transport
	q *qiao.App
	// db takes part in global transactions.
	db *sql.DB
	// attempts counts the runs of the handler, and running waits for them.
	attempts atomic.Int32
	running  sync.WaitGroup
}

func newShop(t *testing.T, p transport) *shop {
	q, err := qiao.Connect(t.Context(), "orders", servertest.Start(t))
	require.NoError(t, err)
	t.Cleanup(func() { assert.NoError(t, q.Close(context.Background())) })
	db, err := q.OpenDB(t.Context(), "sqlite", testenv.SQLite(t))
	require.NoError(t, err)
	_, err = db.Exec(ordersDDL)
	require.NoError(t, err)
	return &shop{t: t, p: p, q: q, db: db}
}

// open serves handle, and returns a consumer of both replicas.
func (s *shop) open(handle func(ctx context.Context, attempt int32) error, opts ...client.ReferenceOption) remote {
	return s.p.dial(s.t, s.serve(handle), opts...)
}

// serve serves handle at two addresses, and returns them in the form that dial takes. attempt counts from 1.
func (s *shop) serve(handle func(ctx context.Context, attempt int32) error) string {
	runner := &Runner{func(ctx context.Context) error {
		s.running.Add(1)
		defer s.running.Done()
		return handle(context.WithoutCancel(ctx), s.attempts.Add(1))
	}}
	first := s.p.serve(s.t, runner, nil)
	second, _ := s.p.replica(s.t, first)
	return first + ";" + s.p.name + "://" + second
}

// other serves fn under another interface than the shop's, and returns a consumer of it.
func (s *shop) other(name string, fn carrytest.Func, serve []server.ServiceOption, dial ...client.ReferenceOption) remote {
	iface := s.p.iface(s.t) + "." + name
	address := testenv.FreeAddress(s.t)
	srv := s.p.newServer(s.t, address)
	require.NoError(s.t, srv.RegisterService(&Runner{fn}, append([]server.ServiceOption{server.WithInterface(iface),
		server.WithFilter(dubbo.ProviderFilters), server.WithSerialization(constant.Hessian2Serialization)}, serve...)...))
	start(s.t, srv, address, iface)
	return s.p.dial(s.t, address, append(dial, client.WithInterface(iface))...)
}

func (s *shop) insert(ctx context.Context) error {
	_, err := s.db.ExecContext(ctx, "INSERT INTO orders (item, n) VALUES ('hat', 1)")
	return err
}

func (s *shop) place(ctx context.Context) error { return s.q.Run(ctx, "place-order", s.insert) }

// orders waits for all handlers, and returns the number of orders.
func (s *shop) orders() (n int) {
	s.running.Wait()
	require.NoError(s.t, s.db.QueryRow("SELECT count(*) FROM orders").Scan(&n))
	return n
}

// errLost is a failure after which dubbo-go retries over both protocols.
var errLost = triple_protocol.NewError(triple_protocol.CodeUnavailable, errors.New("the reply was lost"))

// The first attempt outlasts the consumer's timeout, and ends only after the call has been repeated.
func TestACallThatTimesOutPlacesOneOrder(t *testing.T) {
	onEachTransport(t, func(t *testing.T, p transport) {
		for name, firstResult := range map[string]error{"the first commits": nil, "the first rolls back": errStop} {
			t.Run(name, func(t *testing.T) {
				s := newShop(t, p)
				begun, repeated := make(chan struct{}), make(chan struct{})
				repeat := sync.OnceFunc(func() { close(repeated) })
				addresses := s.serve(func(ctx context.Context, attempt int32) error {
					if attempt > 1 {
						<-begun
						repeat()
						return s.place(ctx)
					}
					return s.q.Run(ctx, "place-order", func(ctx context.Context) error {
						close(begun)
						<-repeated
						return errors.Join(s.insert(ctx), firstResult)
					})
				})
				consumer, err := client.NewClient(client.SetClientApplication(application())) // with the default timeout of 3 s
				require.NoError(t, err)
				orders, err := consumer.NewService(&withoutIDL{}, append(p.client,
					client.WithInterface(p.iface(t)), client.WithURL(p.name+"://"+addresses), client.WithFilter(dubbo.ConsumerFilter))...)
				require.NoError(t, err)

				err = orders.CallUnary(t.Context(), []any{"word"}, new(string), "Run")
				if firstResult == nil {
					assert.ErrorContains(t, err, "another attempt has committed")
				} else {
					assert.NoError(t, err)
				}
				assert.Equal(t, 1, s.orders())
			})
		}
	})
}

// In each case, the handler's first attempt ends with a failure after which dubbo-go retries.
func TestARepeatedCall(t *testing.T) {
	fail := func(context.Context) error { return errStop }
	for _, c := range []struct {
		name   string
		handle func(ctx context.Context, s *shop, first bool) error
		orders int
		fails  bool
	}{
		{"the first never began", func(ctx context.Context, s *shop, first bool) error {
			if first {
				return nil
			}
			return s.place(ctx)
		}, 1, false},
		{"the first committed", func(ctx context.Context, s *shop, _ bool) error { return s.place(ctx) }, 1, true},
		{"the first committed in a retry", func(ctx context.Context, s *shop, first bool) error {
			conflicts := first
			return s.q.RunWith(ctx, qiao.Options{Retries: 1}, func(ctx context.Context) error {
				if conflicts {
					conflicts = false
					return qiao.ErrLockConflict
				}
				return s.insert(ctx)
			})
		}, 1, true},
		{"the first committed a fallback", func(ctx context.Context, s *shop, first bool) error {
			if !first {
				return s.place(ctx)
			}
			_ = s.q.Run(ctx, "place-order", fail)
			return s.q.Run(ctx, "back-order", s.insert)
		}, 1, true},
		{"the first committed only an inner transaction", func(ctx context.Context, s *shop, _ bool) error {
			return s.q.Run(ctx, "outer", func(ctx context.Context) error {
				return errors.Join(s.q.RunWith(ctx, qiao.Options{Propagation: tm.RequiresNew}, s.insert), errStop)
			})
		}, 1, true},
		{"each attempt has three transactions", func(ctx context.Context, s *shop, _ bool) error {
			return errors.Join(s.place(ctx), s.place(ctx), s.place(ctx))
		}, 3, true},
		{"the repetition has three transactions at once", func(ctx context.Context, s *shop, first bool) error {
			if first {
				return errors.Join(s.q.Run(ctx, "place-order", fail), s.q.Run(ctx, "place-order", fail))
			}
			var group sync.WaitGroup
			for range 3 {
				group.Go(func() { assert.NoError(s.t, s.place(ctx)) })
			}
			group.Wait()
			return nil
		}, 3, false},
		{"the handler uses Begin", func(ctx context.Context, s *shop, _ bool) error {
			tx, err := s.q.Client().TM().Begin(ctx, qiao.Options{})
			if err != nil {
				return err
			}
			defer tx.Rollback(ctx)
			inside, cancel := tx.Bind(ctx)
			defer cancel()
			if err := s.insert(inside); err != nil {
				return err
			}
			return tx.Commit(ctx)
		}, 1, true},
		{"the handler writes only if the order is missing", func(ctx context.Context, s *shop, _ bool) error {
			return s.q.Run(ctx, "place-order", func(ctx context.Context) error {
				var placed int
				if err := s.db.QueryRowContext(ctx, "SELECT count(*) FROM orders").Scan(&placed); err != nil || placed > 0 {
					return err
				}
				return s.insert(ctx)
			})
		}, 1, false},
		{"the handler has a key", func(ctx context.Context, s *shop, _ bool) error {
			once, err := qiao.SetupOnce[bool](ctx, s.q, s.db, "place-order")
			if err == nil {
				_, err = once.Run(ctx, "order-1", func(ctx context.Context) (bool, error) { return true, s.insert(ctx) })
			}
			return err
		}, 1, false},
	} {
		t.Run(c.name, func(t *testing.T) {
			onEachTransport(t, func(t *testing.T, p transport) {
				s := newShop(t, p)
				err := s.open(func(ctx context.Context, attempt int32) error {
					if err := c.handle(ctx, s, attempt == 1); attempt > 1 {
						return err
					}
					return errLost
				}).run(t.Context())
				assert.Equal(t, c.fails, err != nil, err)
				assert.Equal(t, c.orders, s.orders())
				assert.EqualValues(t, 2, s.attempts.Load())
			})
		})
	}
}

func TestARepeatedCallWritesNothingInOtherServices(t *testing.T) {
	s := newShop(t, transports()[1])
	stock := s.other("stock", s.insert, nil)
	err := s.open(func(ctx context.Context, attempt int32) error {
		if err := s.q.Run(ctx, "place-order", stock.run); attempt > 1 {
			assert.ErrorIs(t, err, tm.ErrRepeatedCall)
			return err
		}
		return errLost
	}).run(t.Context())
	assert.ErrorContains(t, err, tm.ErrRepeatedCall.Error())
	assert.Equal(t, 1, s.orders())
}

// Over the protocol dubbo, dubbo-go also retries after a handler's own error.
func TestTheConsumerGetsTheErrorOfTheAttemptThatCommitted(t *testing.T) {
	s := newShop(t, transports()[0])
	err := s.open(func(ctx context.Context, _ int32) error {
		if err := s.place(ctx); err != nil {
			return err
		}
		return errors.New("the mail was not sent")
	}).run(t.Context())
	assert.ErrorContains(t, err, "the mail was not sent")
	assert.Equal(t, 1, s.orders())
}

func TestEachCallHasItsOwnID(t *testing.T) {
	onEachTransport(t, func(t *testing.T, p transport) {
		s := newShop(t, p)
		orders := s.open(func(ctx context.Context, _ int32) error { return s.place(ctx) })
		twice := func(ctx context.Context) error { return errors.Join(orders.run(ctx), orders.run(ctx)) }
		require.NoError(t, twice(t.Context()))
		assert.Equal(t, 2, s.orders())

		// Without the provider's filter, a facade has the ID of its own call among the attachments that it forwards.
		facade := s.other("facade", twice, []server.ServiceOption{server.WithFilter(constant.DefaultServiceFilters)})
		require.NoError(t, facade.run(t.Context()))
		assert.Equal(t, 4, s.orders())

		// A service without any of Qiao's filters forwards the ID of its own call.
		plain := s.other("plain", s.place, nil, client.WithFilter(constant.DefaultReferenceFilters))
		forwarded := map[string]any{carry.KeyCallID: carry.NewCallID("facade/run", ";via=").String()}
		ctx := context.WithValue(t.Context(), constant.AttachmentKey, forwarded)
		require.NoError(t, errors.Join(plain.run(ctx), plain.run(ctx)))
		assert.Equal(t, 6, s.orders())
	})
}

func TestStrategiesThatCallSeveralProviders(t *testing.T) {
	onEachTransport(t, func(t *testing.T, p transport) {
		for strategy, orders := range map[string]int{constant.ClusterKeyForking: 1, constant.ClusterKeyBroadcast: 2} {
			t.Run(strategy, func(t *testing.T) {
				s := newShop(t, p)
				var ended sync.WaitGroup
				ended.Add(2)
				err := s.open(func(ctx context.Context, _ int32) error {
					defer ended.Done()
					return s.place(ctx)
				}, client.WithCluster(strategy)).run(t.Context())
				// forking waits only for a second, whatever the reference's timeout.
				if err == nil || !strings.Contains(err.Error(), "no luck") {
					assert.NoError(t, err)
				}
				ended.Wait()
				assert.Equal(t, orders, s.orders())
			})
		}
	})
}
