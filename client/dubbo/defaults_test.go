package dubbo_test

import (
	"context"
	"database/sql"
	"errors"
	"io"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"dubbo.apache.org/dubbo-go/v3/client"
	_ "dubbo.apache.org/dubbo-go/v3/cluster/cluster/adaptivesvc"
	_ "dubbo.apache.org/dubbo-go/v3/cluster/cluster/available"
	_ "dubbo.apache.org/dubbo-go/v3/cluster/cluster/broadcast"
	_ "dubbo.apache.org/dubbo-go/v3/cluster/cluster/failback"
	_ "dubbo.apache.org/dubbo-go/v3/cluster/cluster/failsafe"
	_ "dubbo.apache.org/dubbo-go/v3/cluster/cluster/forking"
	_ "dubbo.apache.org/dubbo-go/v3/cluster/cluster/zoneaware"
	_ "dubbo.apache.org/dubbo-go/v3/cluster/loadbalance/p2c"
	"dubbo.apache.org/dubbo-go/v3/common"
	"dubbo.apache.org/dubbo-go/v3/common/constant"
	"dubbo.apache.org/dubbo-go/v3/common/extension"
	"dubbo.apache.org/dubbo-go/v3/filter"
	"dubbo.apache.org/dubbo-go/v3/protocol/base"
	"dubbo.apache.org/dubbo-go/v3/protocol/result"
	"dubbo.apache.org/dubbo-go/v3/server"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/client/carry"
	"github.com/qiao-tx/qiao/client/dubbo"
	"github.com/qiao-tx/qiao/client/dubbo/internal/dubboerr"
	"github.com/qiao-tx/qiao/datasource"
	"github.com/qiao-tx/qiao/internal/inflight"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/outbox"
	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/saga"
	"github.com/qiao-tx/qiao/saga/sagalog"
	"github.com/qiao-tx/qiao/server/servertest"
)

// These tests run dubbo-go's own limiters and cluster strategies inside transactions.

// limiter is a rate limiter that rejects the calls for which reject returns true.
type limiter func(base.Invocation) bool

func (reject limiter) IsAllowable(_ *common.URL, inv base.Invocation) bool { return !reject(inv) }

// rejectOnce makes the limiter "once" reject the next call.
var rejectOnce atomic.Bool

// fixedReply answers calls in place of the handler, as a filter or as a handler of rejected calls.
type fixedReply struct{}

func (fixedReply) RejectedExecution(*common.URL, base.Invocation) result.Result {
	return &result.RPCResult{Rest: "fixed"}
}

func (f fixedReply) Invoke(context.Context, base.Invoker, base.Invocation) result.Result {
	return f.RejectedExecution(nil, nil)
}

func (fixedReply) OnResponse(_ context.Context, r result.Result, _ base.Invoker, _ base.Invocation) result.Result {
	return r
}

// registerExtensions registers the limiters and filters of these tests.
func registerExtensions() {
	extension.SetTpsLimiter("by-name", func() filter.TpsLimiter {
		return limiter(func(inv base.Invocation) bool { return inv.Arguments()[0] == "over" })
	})
	extension.SetTpsLimiter("all", func() filter.TpsLimiter { return limiter(func(base.Invocation) bool { return true }) })
	extension.SetTpsLimiter("once", func() filter.TpsLimiter {
		return limiter(func(base.Invocation) bool { return rejectOnce.Swap(false) })
	})
	extension.SetRejectedExecutionHandler("fixed", func() filter.RejectedExecutionHandler { return fixedReply{} })
	extension.SetFilter("forward", func() filter.Filter { return &forwarding })
	extension.SetFilter("cache", func() filter.Filter { return fixedReply{} })
}

// modes returns, for each mode, a function that makes a call in that mode and returns the call's error.
func modes(t *testing.T) map[string]func(call func(context.Context) error) error {
	in := xid.NewContext(t.Context(), theXID)
	return map[string]func(func(context.Context) error) error{
		"AT":      func(call func(context.Context) error) error { return call(in) },
		"try":     func(call func(context.Context) error) error { return call(xid.WithBranchType(in, xid.TypeTCC)) },
		"confirm": func(call func(context.Context) error) error { return call(xid.Settling(in, theXID)) },
		"saga without a coordinator": func(call func(context.Context) error) error {
			engine, err := saga.Open(t.Context(), saga.Config{Store: sagalog.NewMemory()})
			require.NoError(t, err)
			defer func() { require.NoError(t, engine.Close(t.Context())) }()
			flow := saga.Code("call", "1", func(c *saga.Context, _ int) (int, error) {
				return saga.Step(c, "call", func(ctx context.Context) (int, error) { return 0, call(ctx) }, nil)
			})
			require.NoError(t, engine.Register(t.Context(), flow))
			started, err := flow.Start(t.Context(), engine, 0, saga.StartOptions{})
			require.NoError(t, err)
			_, err = started.Wait(t.Context())
			return err
		},
		"message": func(call func(context.Context) error) error {
			db := newService(t, servertest.Start(t), "sender").db
			return deliverOne(t, db, call)
		},
	}
}

// deliverOne puts a message into an outbox, and returns the error of its first delivery through send.
func deliverOne(t *testing.T, db *sql.DB, send func(context.Context) error) error {
	t.Helper()
	require.NoError(t, outbox.CreateTables(t.Context(), db, "sqlite"))
	out, err := outbox.Open(t.Context(), db, "sqlite")
	require.NoError(t, err)
	require.NoError(t, out.Put(datasource.AllowLocal(t.Context()), db, outbox.Message{Topic: "orders"}))
	sent := make(chan error, 1)
	sender, err := outbox.StartRelay(out, outbox.RelayConfig{Send: func(ctx context.Context, _ []outbox.Message) error {
		sent <- send(ctx)
		return nil
	}})
	require.NoError(t, err)
	defer sender.Close()
	return <-sent
}

func (r remote) calling(name string) func(context.Context) error {
	return func(ctx context.Context) error {
		_, err := r.where(ctx, name)
		return err
	}
}

const rejected = "before its handler ran"

func TestARejectedCallFailsInEveryMode(t *testing.T) {
	limits := map[string][]server.ServiceOption{
		"rate":        {server.WithTpsLimiter("all")},
		"concurrency": {server.WithExecuteLimit("0")},
		"after-qiao":  {server.WithTpsLimiter("all"), server.WithFilter(dubbo.ProviderFilter + "," + constant.DefaultServiceFilters)},
	}
	onEachTransport(t, func(t *testing.T, p transport) {
		for name, options := range limits {
			t.Run(name, func(t *testing.T) {
				handler := &Echo{}
				echo := p.dial(t, p.serve(t, handler, nil, options...))
				for mode, run := range modes(t) {
					assert.ErrorContains(t, run(echo.calling("x")), rejected, mode)
				}
				assert.Zero(t, handler.calls.Load())
			})
		}
	})
}

// Without an error, a rejected stream would look like one whose handler had nothing to say.
func TestARejectedStreamFails(t *testing.T) {
	p := transports()[1]
	conn := dialTalker(t, p.serve(t, &Talker{}, talkerInfo(p.iface(t)), server.WithTpsLimiter("all")))
	talk := open(xid.NewContext(t.Context(), theXID), t, conn)
	require.NoError(t, talk.CloseRequest())
	assert.ErrorContains(t, talk.Receive(new(word)), rejected)
	require.NoError(t, talk.CloseResponse())
}

func TestARejectedCallOfAForeignConsumerFails(t *testing.T) {
	onEachTransport(t, func(t *testing.T, p transport) {
		_, err := p.foreign(t, p.serve(t, &Echo{}, nil, server.WithTpsLimiter("all")))(map[string]any{"TX_XID": theXID})
		assert.ErrorContains(t, err, rejected)
	})
}

func TestRegisterKeepsRepliesThatMayBeIntended(t *testing.T) {
	p := transports()[0]
	t.Run("outside of a transaction", func(t *testing.T) {
		got, err := p.dial(t, p.serve(t, &Echo{}, nil, server.WithTpsLimiter("all"))).where(t.Context(), "x")
		require.NoError(t, err)
		assert.Empty(t, got)
	})
	t.Run("a fallback value", func(t *testing.T) {
		echo := p.dial(t, p.serve(t, &Echo{}, nil, server.WithTpsLimiter("all"), server.WithTpsLimitRejectedHandler("fixed")))
		got, err := echo.where(xid.NewContext(t.Context(), theXID), "x")
		require.NoError(t, err)
		assert.Equal(t, "fixed", got)
	})
	t.Run("an empty one that a filter may have made", func(t *testing.T) {
		echo := p.dial(t, p.serve(t, &Echo{}, nil, server.WithTpsLimiter("by-name"), server.WithFilter(constant.DefaultServiceFilters)))
		in := xid.NewContext(t.Context(), theXID)
		require.NoError(t, echo.calling("x")(in))
		assert.NoError(t, echo.calling("over")(in))
	})
	t.Run("from the application's own filter", func(t *testing.T) {
		echo := p.dial(t, p.serve(t, &Echo{}, nil, server.WithFilter("cache,"+dubbo.ProviderFilters)))
		got, err := echo.where(xid.NewContext(t.Context(), theXID), "x")
		require.NoError(t, err)
		assert.Equal(t, "fixed", got)
	})
}

// replica starts a proxy for a provider, which a consumer takes for a second replica. It returns the proxy's address, and
// a function that kills it.
func (p transport) replica(t *testing.T, provider string) (address string, kill func()) {
	t.Helper()
	listener, err := net.Listen("tcp", testenv.FreeAddress(t))
	require.NoError(t, err)
	alive, disconnect := context.WithCancel(t.Context())
	t.Cleanup(disconnect)
	context.AfterFunc(alive, func() { _ = listener.Close() })
	forward := func(to, from net.Conn) {
		context.AfterFunc(alive, func() { _ = from.Close() })
		_, _ = io.Copy(to, from)
	}
	go func() {
		for in, err := listener.Accept(); err == nil; in, err = listener.Accept() {
			if out, err := net.Dial("tcp", provider); assert.NoError(t, err) {
				go forward(in, out)
				go forward(out, in)
			}
		}
	}()
	address = listener.Addr().String()
	return address, func() {
		probe := p.dial(t, address)
		disconnect()
		// A call that is sent before the consumer notices the loss could have run, so wait for that moment.
		require.Eventually(t, func() bool {
			return dubboerr.NotSent(probe.conn.CallUnary(t.Context(), []any{"x"}, new(string), "Where", client.WithCallRequestTimeout(time.Second)))
		}, callTimeout, 10*time.Millisecond)
	}
}

// dialBoth returns a consumer of two replicas.
func (p transport) dialBoth(t *testing.T, first, second string, opts ...client.ReferenceOption) remote {
	t.Helper()
	return p.dial(t, first+";"+p.name+"://"+second, opts...)
}

func TestAnUnsentCallGoesToAnotherReplica(t *testing.T) {
	onEachTransport(t, func(t *testing.T, p transport) {
		coordinator := servertest.Start(t)
		orders := newService(t, coordinator, "orders")
		stock := newService(t, coordinator, "stock", stockDDL()...)
		address := p.serve(t, &Stock{stock.db}, nil)
		second, kill := p.replica(t, address)
		remote := p.dialBoth(t, address, second)
		kill()
		for range 20 {
			require.NoError(t, orders.run(func(ctx context.Context) error { return remote.call(ctx, new(int64), "Take", "hat", int32(1)) }))
		}
		assert.Equal(t, 10-20, stock.number("SELECT n FROM stock"))
	})
}

func TestTheLastFailedCallIsKeptForTheRollback(t *testing.T) {
	onEachTransport(t, func(t *testing.T, p transport) {
		address := p.serve(t, &Echo{}, nil)
		echo := p.dial(t, address)
		x := xid.New(p.name+":1", 2)
		scope := inflight.Open(x)
		defer scope.Close()
		in := xid.NewContext(t.Context(), x)
		require.Error(t, echo.calling("fail")(in))
		name, target, _, _ := scope.FailedCall().Parse()
		assert.Equal(t, strings.ToLower(p.iface(t))+"/where", name)
		assert.Equal(t, address, target)

		require.NoError(t, echo.calling("x")(in))
		assert.Empty(t, scope.FailedCall(), "a retry has succeeded")
	})
}

// Deadline is a service that replies with the timeout that its consumer has sent.
type Deadline struct{}

func (*Deadline) Where(ctx context.Context, _ string) (string, error) {
	if deadline, ok := ctx.Deadline(); ok {
		return time.Until(deadline).String(), nil
	}
	return ctx.Value(constant.AttachmentKey).(map[string]any)[constant.TimeoutKey].(string) + "ms", nil
}

func TestARejectedCallIsRetriedWithItsTimeout(t *testing.T) {
	onEachTransport(t, func(t *testing.T, p transport) {
		remote := p.dial(t, p.serve(t, &Deadline{}, nil, server.WithTpsLimiter("once")))
		rejectOnce.Store(true)
		got, err := remote.where(xid.NewContext(t.Context(), theXID), "x")
		require.NoError(t, err)
		timeout, err := time.ParseDuration(got)
		require.NoError(t, err)
		assert.Greater(t, timeout, callTimeout/2)
	})
}

// Relay is a service that does some work, and then returns the error of a call that it makes.
type Relay struct {
	next  atomic.Pointer[remote]
	calls atomic.Int32
}

func (r *Relay) Where(ctx context.Context, _ string) (string, error) {
	r.calls.Add(1)
	return r.next.Load().where(ctx, "over")
}

// The error of a handler's own call must not pass for proof that the handler has not run.
func TestAnErrorOfANestedCallIsNotRetried(t *testing.T) {
	onEachTransport(t, func(t *testing.T, p transport) {
		handler := &Relay{}
		address := p.serve(t, handler, nil, server.WithTpsLimiter("by-name"))
		outer := p.dial(t, address)
		second, kill := p.replica(t, address)
		failures := map[string]remote{"rejected": p.dial(t, address), "unsent": p.dial(t, second)}
		kill()
		for name, next := range failures {
			handler.next.Store(&next)
			handler.calls.Store(0)
			_, err := outer.where(xid.NewContext(t.Context(), theXID), "x")
			require.Error(t, err, name)
			assert.EqualValues(t, 1, handler.calls.Load(), name)
		}
	})
}

// forwarder is a filter that behaves like a Java provider without the starter. It answers the call "x" with the error of
// its own call "over", to which it copies the request's attachments.
type forwarder struct {
	fixedReply
	next  atomic.Pointer[remote]
	calls atomic.Int32
}

var forwarding forwarder

func (f *forwarder) Invoke(ctx context.Context, next base.Invoker, inv base.Invocation) result.Result {
	if inv.Arguments()[0] != "x" {
		return next.Invoke(ctx, inv)
	}
	f.calls.Add(1)
	attachments := map[string]any{"remote.application": "forwarder"}
	for key, value := range inv.Attachments() {
		if carry.IsKey(key) {
			attachments[key] = value
		}
	}
	_, err := f.next.Load().where(context.WithValue(context.Background(), constant.AttachmentKey, attachments), "over")
	return &result.RPCResult{Err: err}
}

func TestARejectionThatAServiceWithoutQiaoPassesOnIsNotRetried(t *testing.T) {
	onEachTransport(t, func(t *testing.T, p transport) {
		address := p.serve(t, &Echo{}, nil, server.WithTpsLimiter("by-name"), server.WithFilter("forward,"+dubbo.ProviderFilters))
		foreign := p.dial(t, address, client.WithFilter(constant.DefaultReferenceFilters), client.WithRetries(0))
		forwarding.next.Store(&foreign)
		forwarding.calls.Store(0)
		assert.ErrorContains(t, p.dial(t, address).calling("x")(xid.NewContext(t.Context(), theXID)), rejected)
		assert.EqualValues(t, 1, forwarding.calls.Load())
	})
}

func TestEachStrategyCallsOneProviderAndReturnsItsError(t *testing.T) {
	strategies := []string{
		constant.ClusterKeyFailover, constant.ClusterKeyFailfast, constant.ClusterKeyFailsafe, constant.ClusterKeyFailback,
		constant.ClusterKeyForking, constant.ClusterKeyAvailable, constant.ClusterKeyZoneAware, constant.ClusterKeyAdaptiveService,
	}
	onEachTransport(t, func(t *testing.T, p transport) {
		handler := &Echo{}
		address := p.serve(t, handler, nil)
		second, _ := p.replica(t, address)
		in := xid.NewContext(t.Context(), theXID)
		for _, strategy := range strategies {
			options := []client.ReferenceOption{client.WithCluster(strategy)}
			if strategy == constant.ClusterKeyAdaptiveService {
				options = append(options, client.WithLoadBalanceP2C())
			}
			echo := p.dialBoth(t, address, second, options...)
			handler.calls.Store(0)
			got, err := echo.where(in, "x")
			assert.NoError(t, err, strategy)
			assert.Equal(t, "x: "+theXID+" AT", got, strategy)
			_, err = echo.where(in, "fail")
			assert.ErrorContains(t, err, "no stock", strategy)
			assert.EqualValues(t, 2, handler.calls.Load(), strategy)
		}
	})
}

func TestFailsafeHidesErrorsOnlyFromOrdinaryCalls(t *testing.T) {
	onEachTransport(t, func(t *testing.T, p transport) {
		echo := p.dial(t, p.serve(t, &Echo{}, nil), client.WithClusterFailSafe())
		require.NoError(t, echo.calling("fail")(t.Context()))
		for mode, run := range modes(t) {
			assert.ErrorContains(t, run(echo.calling("fail")), "no stock", mode)
		}
	})
}

func TestBroadcastIsRefusedBeforeAnyProviderIsCalled(t *testing.T) {
	onEachTransport(t, func(t *testing.T, p transport) {
		handler := &Echo{}
		address := p.serve(t, handler, nil)
		second, _ := p.replica(t, address)
		in := xid.NewContext(t.Context(), theXID)
		calls := func(ctx context.Context, echo remote) (int32, error) {
			handler.calls.Store(0)
			err := echo.calling("x")(ctx)
			return handler.calls.Load(), err
		}
		both := p.dialBoth(t, address, second, client.WithClusterBroadcast())
		n, err := calls(in, both)
		assert.ErrorContains(t, err, "goes to one provider")
		assert.Zero(t, n)

		outside, outsideErr := calls(t.Context(), both)
		single, singleErr := calls(in, p.dial(t, address, client.WithClusterBroadcast()))
		require.NoError(t, errors.Join(outsideErr, singleErr))
		assert.EqualValues(t, 2, outside)
		assert.EqualValues(t, 1, single)

		withConfig(t, dubbo.Config{AllowRetries: true}, func() {
			n, err = calls(in, p.dialBoth(t, address, second, client.WithClusterBroadcast()))
			require.NoError(t, err)
			assert.EqualValues(t, 2, n)
		})
	})
}
