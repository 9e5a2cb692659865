package main

import (
	"context"
	"errors"
	"os"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cloudwego/hertz/pkg/common/hlog"
	"github.com/cloudwego/kitex/pkg/klog"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/client/carry"
	"github.com/qiao-tx/qiao/internal/callfault"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/samples/internal/demo"
	"github.com/qiao-tx/qiao/samples/internal/demo/demotest"
	"github.com/qiao-tx/qiao/tm"
)

func TestMain(m *testing.M) {
	klog.SetLevel(klog.LevelFatal) // the tests' handlers fail and panic on purpose
	hlog.SetLevel(hlog.LevelFatal)
	os.Exit(m.Run())
}

func TestShop(t *testing.T) { demotest.Run(t, start) }

// action is the common signature of a handler, a remote call of a handler, and the body of a global transaction.
type action = func(context.Context) error

// link starts a server that runs handler, and returns a function that calls the handler through that server.
type link func(t *testing.T, handler action) action

var links = map[string]link{
	"Kitex Thrift":      kitexLink{protocol: "Thrift"}.start,
	"Kitex Protobuf":    kitexLink{protocol: "Protobuf"}.start,
	"Kitex gRPC":        kitexLink{protocol: "gRPC"}.start,
	"Hertz":             func(t *testing.T, h action) action { return hertzCall(t, hertzServer(t, h)) },
	"Hertz to net/http": func(t *testing.T, h action) action { return hertzCall(t, netHTTPServer(t, h)) },
	"net/http to Hertz": func(t *testing.T, h action) action { return netHTTPCall(hertzServer(t, h)) },
}

// fixture holds a coordinator and a database with a stock of lamps.
type fixture struct {
	t   *testing.T
	env *demo.Env
}

func newFixture(t *testing.T) fixture { return fixture{t, demotest.Open(t, "sqlite", testenv.SQLite)} }

func eachLink(t *testing.T, test func(*testing.T, fixture, link)) {
	for name, serve := range links {
		t.Run(name, func(t *testing.T) { test(t, newFixture(t), serve) })
	}
}

func (f fixture) take(ctx context.Context) error {
	return stockService{f.env.Stock}.Take(ctx, "lamp", 1)
}

func (f fixture) takeAnd(next action) action {
	return func(ctx context.Context) error {
		if err := f.take(ctx); err != nil {
			return err
		}
		return next(ctx)
	}
}

// expect runs fn in a global transaction, and waits until the transaction has ended. It checks that the transaction's
// error matches want, and that the stock has decreased by the given number of lamps.
func (f fixture) expect(want error, lamps int, fn action) {
	f.t.Helper()
	ctx, cancel := context.WithTimeout(f.t.Context(), time.Minute)
	defer cancel()
	before, err := f.env.Books(ctx)
	require.NoError(f.t, err)
	var x string
	require.ErrorIs(f.t, f.env.App.Run(ctx, "test", func(ctx context.Context) error {
		x = xid.FromContext(ctx)
		return fn(ctx)
	}), want)
	_, err = f.env.Client.TM().Wait(ctx, x)
	require.NoError(f.t, err)
	after, err := f.env.Books(ctx)
	require.NoError(f.t, err)
	assert.Equal(f.t, lamps, before.InStock-after.InStock, "lamps taken")
}

// ignoreError wraps a call that must fail. The wrapper returns nil, like an application that has a fallback.
func (f fixture) ignoreError(call action) action {
	return func(ctx context.Context) error {
		assert.Error(f.t, call(ctx))
		return nil
	}
}

func (f fixture) acceptError(call action) action {
	return func(ctx context.Context) error { return f.ignoreError(call)(tm.AcceptErrors(ctx)) }
}

func returns(err error) action { return func(context.Context) error { return err } }

func TestCommitAndRollback(t *testing.T) {
	eachLink(t, func(t *testing.T, f fixture, serve link) {
		call := serve(t, f.take)
		f.expect(nil, 1, call)
		f.expect(errRefused, 0, func(ctx context.Context) error {
			require.NoError(t, call(ctx))
			return errRefused
		})
	})
}

func TestParallelCallsKeepTheirReceipts(t *testing.T) {
	eachLink(t, func(t *testing.T, f fixture, serve link) {
		call := serve(t, f.take)
		f.expect(nil, 4, func(ctx context.Context) error {
			var calls sync.WaitGroup
			for range 4 {
				calls.Go(func() { assert.NoError(t, call(ctx)) })
			}
			calls.Wait()
			return nil
		})
	})
}

func TestFailedCall(t *testing.T) {
	eachLink(t, func(t *testing.T, f fixture, serve link) {
		f.expect(nil, 1, f.takeAnd(f.ignoreError(serve(t, returns(errRefused)))))
		writesAndFails := serve(t, f.takeAnd(returns(errRefused)))
		f.expect(tm.ErrMismatch, 0, f.ignoreError(writesAndFails))
		f.expect(nil, 1, f.acceptError(writesAndFails))
	})
}

func TestPanicNeverCommits(t *testing.T) {
	eachLink(t, func(t *testing.T, f fixture, serve link) {
		call := serve(t, f.takeAnd(func(context.Context) error { panic("on purpose") }))
		f.expect(tm.ErrMismatch, 0, f.ignoreError(call))
		f.expect(tm.ErrMismatch, 0, f.acceptError(call))
	})
}

func TestReplyWaitsForBackgroundWork(t *testing.T) {
	eachLink(t, func(t *testing.T, f fixture, serve link) {
		inBackground := func(work action) action {
			return serve(t, func(ctx context.Context) error { return tm.Go(ctx, work) })
		}
		f.expect(nil, 1, inBackground(f.take))
		f.expect(tm.ErrMismatch, 0, f.acceptError(inBackground(f.takeAnd(returns(errRefused)))))
	})
}

func TestChainOfCalls(t *testing.T) {
	eachLink(t, func(t *testing.T, f fixture, serve link) {
		for _, serveNext := range links {
			f.expect(nil, 2, serve(t, f.takeAnd(serveNext(t, f.take))))
			f.expect(tm.ErrMismatch, 0, serve(t, f.ignoreError(serveNext(t, f.takeAnd(returns(errRefused))))))
		}
	})
}

func TestTransactionDoesNotLeakIntoOtherCalls(t *testing.T) {
	eachLink(t, func(t *testing.T, f fixture, serve link) {
		seen := make(chan string, 1)
		last := serve(t, func(ctx context.Context) error {
			seen <- xid.FromContext(ctx)
			return nil
		})
		f.expect(nil, 0, last)
		assert.NotEmpty(t, <-seen)
		f.expect(nil, 0, serve(t, func(ctx context.Context) error {
			outside, _ := tm.Suspend(ctx)
			return last(outside)
		}))
		assert.Empty(t, <-seen)
	})
}

// A TCC cancel function runs outside of any transaction. Its calls must still identify the transaction that is being
// cancelled, so that the called service does not wait for that transaction's locks.
func TestCallFromPhaseTwoNamesItsTransaction(t *testing.T) {
	eachLink(t, func(t *testing.T, _ fixture, serve link) {
		const x = "127.0.0.1:1:42"
		require.NoError(t, serve(t, func(ctx context.Context) error {
			assert.Empty(t, xid.FromContext(ctx))
			assert.Equal(t, x, xid.Owner(ctx))
			return nil
		})(xid.Settling(t.Context(), x)))
	})
}

func TestMalformedXIDIsRefused(t *testing.T) {
	eachLink(t, func(t *testing.T, _ fixture, serve link) {
		err := serve(t, returns(errors.New("the handler ran")))(xid.NewContext(t.Context(), "nonsense"))
		assert.ErrorContains(t, err, carry.ErrMalformed.Error())
	})
}

// stall returns a handler that takes a lamp and then blocks until the test ends. It also returns a function that waits
// until the handler has taken the lamp.
func (f fixture) stall() (handler action, awaitWrite func()) {
	written := make(chan error, 1)
	handler = func(ctx context.Context) error {
		written <- f.take(context.WithoutCancel(ctx))
		<-f.t.Context().Done()
		return nil
	}
	return handler, func() {
		select {
		case err := <-written:
			assert.NoError(f.t, err)
		case <-time.After(time.Minute):
			f.t.Error("the handler has not written")
		}
	}
}

// inTurn returns a handler that passes the first request to handlers[0], the second to handlers[1], and so on.
func inTurn(handlers ...action) action {
	var requests atomic.Int32
	return func(ctx context.Context) error { return handlers[requests.Add(1)-1](ctx) }
}

func TestACallThatIsStillRunningPreventsTheCommit(t *testing.T) {
	eachLink(t, func(t *testing.T, f fixture, serve link) {
		arrived, release := make(chan struct{}), make(chan struct{})
		call := serve(t, func(context.Context) error {
			close(arrived)
			<-release
			return nil
		})
		var calls sync.WaitGroup
		f.expect(tm.ErrRollbackOnly, 0, f.takeAnd(func(ctx context.Context) error {
			calls.Go(func() { _ = call(context.WithoutCancel(ctx)) })
			<-arrived
			return nil
		}))
		close(release)
		calls.Wait()
	})
}

func TestTxtestCanRepeatACallAndLoseItsReply(t *testing.T) {
	eachLink(t, func(t *testing.T, f fixture, serve link) {
		call := serve(t, f.take)
		for _, fault := range []callfault.Fault{callfault.Repeat, callfault.LoseReply} {
			f.expect(tm.ErrMismatch, 0, func(ctx context.Context) error {
				address, _, _ := xid.Parse(xid.FromContext(ctx))
				defer callfault.Install(address, func(string, callfault.Kind, string) callfault.Fault { return fault })()
				_ = call(tm.AcceptErrors(ctx))
				return nil
			})
		}
	})
}
