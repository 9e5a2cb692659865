package dubbo_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"dubbo.apache.org/dubbo-go/v3/common"
	"dubbo.apache.org/dubbo-go/v3/common/constant"
	"dubbo.apache.org/dubbo-go/v3/common/extension"
	"dubbo.apache.org/dubbo-go/v3/protocol/invocation"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/client/dubbo"
	"github.com/qiao-tx/qiao/client/internal/carrytest"
	"github.com/qiao-tx/qiao/internal/inflight"
	"github.com/qiao-tx/qiao/tm"
)

// serveAsync serves fn over the protocol dubbo. It returns a function that calls fn asynchronously, or one-way if the
// callback is nil.
func serveAsync(t *testing.T, fn carrytest.Func) func(ctx context.Context, callback func(common.CallbackResponse)) error {
	p := transports()[0]
	url, err := common.NewURL("dubbo://" + p.serve(t, &Runner{fn}, nil) + "/" + p.iface(t) + "?timeout=1m&interface=" + p.iface(t))
	require.NoError(t, err)
	consumer, _ := extension.GetFilter(dubbo.ConsumerFilter)
	invoker := extension.GetProtocol(p.name).Refer(url)
	return func(ctx context.Context, callback func(common.CallbackResponse)) error {
		inv := invocation.NewRPCInvocation("Run", []any{"word"}, map[string]any{constant.AsyncKey: "true"})
		if callback != nil {
			inv.SetReply(new(string))
			inv.SetCallBack(callback)
		}
		return consumer.Invoke(ctx, invoker, inv).Error()
	}
}

func TestTheReceiptOfAnAsynchronousCall(t *testing.T) {
	ctx, tx := carrytest.Begin(t, true)
	branches := make(chan string, 1)
	require.NoError(t, serveAsync(t, tx.Write)(ctx, func(common.CallbackResponse) { branches <- tx.Branches() }))
	require.Equal(t, "known", <-branches)
}

// The handler begins its work only when the transaction's function has returned.
func TestTheCommitWaitsForAsynchronousCalls(t *testing.T) {
	s := newShop(t, transports()[0])
	results := make(chan error)
	call := serveAsync(t, func(ctx context.Context) error {
		result := <-results
		return errors.Join(s.insert(ctx), result)
	})
	for name, callback := range map[string]func(common.CallbackResponse){"one-way": nil, "with a callback": func(common.CallbackResponse) {}} {
		order := func(ctx context.Context, result error) error {
			return s.q.Run(ctx, "order", func(ctx context.Context) error {
				defer func() { go func() { results <- result }() }()
				return call(ctx, callback)
			})
		}
		before := s.orders()
		require.NoError(t, order(t.Context(), nil), name)
		assert.Equal(t, before+1, s.orders(), name)

		err := order(t.Context(), errStop)
		assert.ErrorIs(t, err, tm.ErrRollbackOnly, name)
		assert.ErrorContains(t, err, errStop.Error(), name)
		assert.Equal(t, before+1, s.orders(), name)

		require.NoError(t, order(tm.AcceptErrors(t.Context()), errStop), name)
		assert.Equal(t, before+2, s.orders(), name)
	}
}

// A program may wait for its callback, so the callback gets a reply that the transaction has stopped waiting for.
func TestACallbackGetsItsReplyAfterARollback(t *testing.T) {
	s := newShop(t, transports()[0])
	started, rolledBack, answered := make(chan struct{}), make(chan struct{}), make(chan struct{})
	call := serveAsync(t, func(context.Context) error {
		close(started)
		<-rolledBack
		return nil
	})
	err := s.q.Run(t.Context(), "order", func(ctx context.Context) error {
		require.NoError(t, call(ctx, func(common.CallbackResponse) { close(answered) }))
		<-started
		return errStop
	})
	close(rolledBack)
	require.ErrorIs(t, err, errStop)
	select {
	case <-answered:
	case <-time.After(10 * time.Second):
		t.Fatal("the callback was not called")
	}
}

func TestOnlyAOneWayCallThatMustRunIsAwaited(t *testing.T) {
	results := make(chan error, 1)
	call := serveAsync(t, func(context.Context) error { return <-results })
	results <- errStop
	assert.ErrorContains(t, call(inflight.WithDelivery(t.Context()), nil), errStop.Error())

	assert.NoError(t, call(t.Context(), nil))
	results <- nil
}
