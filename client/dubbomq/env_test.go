package dubbomq

import (
	"context"
	"crypto/rand"
	"errors"
	"os"
	"strings"
	"sync"
	"testing"
	"time"

	"dubbo.apache.org/dubbo-go/v3/common"
	"dubbo.apache.org/dubbo-go/v3/common/extension"
	"github.com/apache/rocketmq-client-go/v2/primitive"
	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/qiao-tx/qiao/client"
	"github.com/qiao-tx/qiao/client/dubbomq/internal/direct"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/server/servertest"
	"github.com/qiao-tx/qiao/tm"
)

const nameServer = testenv.RocketMQNameServer

var options = tm.Options{Name: "sell", Timeout: 10 * time.Minute}

func TestMain(m *testing.M) {
	direct.Prepare()
	os.Exit(m.Run())
}

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

// Stock is the Dubbo service that the tests call.
type Stock struct{ work func(context.Context) error }

func (s *Stock) Take(ctx context.Context, item string) (string, error) {
	switch item {
	case "fail":
		return "", errors.New("sold out")
	case "large":
		return strings.Repeat("x", 10000), nil
	}
	return item + xid.FromContext(ctx), s.work(ctx)
}

// Echo has the signature of a method that is generated from Protobuf.
func (s *Stock) Echo(ctx context.Context, item *wrapperspb.StringValue) (*wrapperspb.StringValue, error) {
	answer, err := s.Take(ctx, item.Value)
	return wrapperspb.String(answer), err
}

func noWork(context.Context) error { return nil }

type caller func(ctx context.Context, item string) (string, error)

func serve(t *testing.T, name string, work func(context.Context) error) caller {
	require.NoError(t, direct.Serve(nameServer, name, &Stock{work}))
	conn := must(direct.Dial(nameServer, name))
	return func(ctx context.Context, item string) (answer string, err error) {
		err = conn.CallUnary(ctx, []any{item}, &answer, "Take")
		return answer, err
	}
}

func registered() *mqProtocol { return extension.GetProtocol(Name).(*mqProtocol) }

type connector = func(context.Context, *common.URL) (broker, error)

func use(t *testing.T, c connector) {
	registered().connect = c
	t.Cleanup(registered().Destroy)
}

// serveTwice starts two providers of one service.
func serveTwice(t *testing.T, c connector, work func(context.Context) error) caller {
	use(t, c)
	second := &mqProtocol{connect: c}
	t.Cleanup(second.Destroy)
	call := serve(t, "test."+rand.Text(), work)
	for s := range registered().providers.Range {
		require.NotNil(t, second.Export(s.(*provider).invoker))
	}
	return call
}

func open(t *testing.T) *client.Client {
	c := must(client.Open(t.Context(), client.Config{Addresses: []string{servertest.Start(t)}, ApplicationID: "stock"}))
	t.Cleanup(func() { _ = c.Close(context.Background()) })
	return c
}

// inTransaction runs f in a transaction of a new coordinator.
func inTransaction(t *testing.T, f func(ctx context.Context, x string)) error {
	return open(t).TM().Run(t.Context(), options, func(ctx context.Context) error {
		f(ctx, xid.FromContext(ctx))
		return nil
	})
}

// fakeBroker delivers each request to the registered provider twice concurrently, and waits for both deliveries.
type fakeBroker struct {
	// onRequest may change a request before it is delivered, and delivered runs afterwards.
	onRequest, delivered func(*primitive.Message)
}

func (b *fakeBroker) connect(context.Context, *common.URL) (broker, error)     { return b, nil }
func (b *fakeBroker) check(context.Context) error                              { return nil }
func (b *fakeBroker) receiveRequests(ctx context.Context, _ string, _ handler) { <-ctx.Done() }
func (b *fakeBroker) receiveReplies(context.Context, string, handler)          {}

func (b *fakeBroker) serve(t *testing.T, work func(context.Context) error) caller {
	use(t, b.connect)
	return serve(t, "test.Stock", work)
}

func (b *fakeBroker) send(ctx context.Context, m *primitive.Message, _ string) error {
	if strings.HasSuffix(m.Topic, replySuffix) {
		for i := range registered().invokers.Range {
			i.(*invoker).handleReply(ctx, stored(m))
		}
		return nil
	}
	for _, step := range []func(*primitive.Message){b.onRequest, b.deliver, b.delivered} {
		if step != nil {
			step(m)
		}
	}
	return nil
}

func (b *fakeBroker) deliver(m *primitive.Message) {
	for key := range registered().providers.Range {
		s := key.(*provider)
		var deliveries sync.WaitGroup
		for range 2 {
			deliveries.Go(func() { _ = s.serve(stored(m)) })
		}
		deliveries.Wait()
	}
}

func stored(m *primitive.Message) *primitive.MessageExt {
	received := &primitive.MessageExt{}
	received.Topic = m.Topic
	received.Body = m.Body
	received.WithProperties(m.GetProperties())
	return received
}
