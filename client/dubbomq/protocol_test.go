package dubbomq

import (
	"context"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"dubbo.apache.org/dubbo-go/v3/common"
	"dubbo.apache.org/dubbo-go/v3/common/constant"
	"dubbo.apache.org/dubbo-go/v3/protocol/base"
	"dubbo.apache.org/dubbo-go/v3/protocol/result"
	"github.com/apache/rocketmq-client-go/v2/primitive"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/qiao-tx/qiao/client/carry"
	"github.com/qiao-tx/qiao/client/dubbomq/internal/direct"
	"github.com/qiao-tx/qiao/internal/testing/onetrace"
	"github.com/qiao-tx/qiao/protocol/xid"
)

func TestTopicIsJavas(t *testing.T) {
	assert.Equal(t, "providers_demo-Hi_3734631664", Topic("demo.Hi"))
}

func TestCallCarriesXIDDeadlineAndErrors(t *testing.T) {
	var keys []string
	var got time.Time
	b := &fakeBroker{onRequest: func(m *primitive.Message) { keys = append(keys, m.GetKeys()) }}
	call := b.serve(t, func(ctx context.Context) error {
		got, _ = ctx.Deadline()
		return nil
	})
	want := time.Now().Add(time.Minute)
	require.NoError(t, inTransaction(t, func(ctx context.Context, x string) {
		ctx, cancel := context.WithDeadline(ctx, want)
		defer cancel()
		assert.Equal(t, x, must(call(ctx, "")))
		assert.WithinDuration(t, want, got, time.Millisecond)
		_, err := call(ctx, "fail")
		require.ErrorContains(t, err, "sold out")
		_, err = call(ctx, strings.Repeat("x", maxFrame))
		require.ErrorContains(t, err, "exceeds the limit")
		assert.Equal(t, []string{x, x}, keys)
	}))
}

func TestTheReplyHasAReceipt(t *testing.T) {
	call := new(fakeBroker).serve(t, noWork)
	require.NoError(t, inTransaction(t, func(ctx context.Context, _ string) {
		_, err := call(carry.RequireReceipt(ctx), "hat")
		require.NoError(t, err)
	}))
}

func TestOneTrace(t *testing.T) {
	onetrace.Test(t, func(handle func(context.Context) error) func(context.Context) error {
		call := new(fakeBroker).serve(t, handle)
		return func(ctx context.Context) error { _, err := call(ctx, "hat"); return err }
	}, "qiao claim request", "qiao claim request")
}

func TestRequestsThatAreNotRun(t *testing.T) {
	const silence = "context canceled"
	for name, c := range map[string]struct {
		change func(*primitive.Message)
		want   string
	}{
		"expired":            {func(m *primitive.Message) { m.WithProperty(propertyDeadline, "1") }, silence},
		"other version":      {func(m *primitive.Message) { m.WithProperty(propertyVersion, "2") }, silence},
		"Java serialization": {func(m *primitive.Message) { m.Body[2]++ }, "serialization=hessian2"},
		"cut short":          {func(m *primitive.Message) { m.Body = m.Body[:20] }, "cut short"},
		"no coordinator":     {nil, "client.Open"},
	} {
		t.Run(name, func(t *testing.T) {
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			if c.change == nil {
				ctx = xid.NewContext(ctx, "127.0.0.1:8091:42")
			}
			b := &fakeBroker{onRequest: c.change}
			if c.want == silence {
				b.delivered = func(*primitive.Message) { cancel() }
			}
			_, err := b.serve(t, func(context.Context) error { t.Error("it ran"); return nil })(ctx, "hat")
			require.ErrorContains(t, err, c.want)
		})
	}
}

func TestDamagedFrames(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	frame := must(encodeReply(1, &result.RPCResult{Rest: "hat"}))
	for range 2000 {
		damaged := slices.Clone(frame[:1+random.IntN(len(frame))])
		damaged[random.IntN(len(damaged))] = byte(random.Uint32())
		_, _ = decodeReply(damaged, new(string))
		_, _, err := decodeRequest(damaged)
		require.Error(t, err)
	}
}

func TestProtobufMessages(t *testing.T) {
	new(fakeBroker).serve(t, noWork)
	conn := must(direct.Dial(nameServer, "test.Stock"))
	answer := new(wrapperspb.StringValue)
	echo := func(argument any) error { return conn.CallUnary(t.Context(), []any{argument}, answer, "Echo") }
	for _, text := range []string{"hat", "", strings.Repeat("帽", 100_000)} {
		require.NoError(t, echo(wrapperspb.String(text)))
		require.Equal(t, text, answer.Value)
	}
	assert.ErrorContains(t, echo(wrapperspb.String("fail")), "sold out")
	assert.ErrorContains(t, echo("hat"), "pass a *wrapperspb.StringValue")
}

func TestConsumersKeepCallingWhenOneProviderCloses(t *testing.T) {
	call := new(fakeBroker).serve(t, func(ctx context.Context) error {
		// Mark the reply in the same way as dubbo-go's filter does after SIGTERM.
		ctx.Value(constant.AttachmentKey).(map[string]any)[constant.GracefulShutdownClosingKey] = "true"
		return nil
	})
	for range 2 {
		_, err := call(t.Context(), "hat")
		require.NoError(t, err)
	}
}

func TestInternalServicesNeedNoTopic(t *testing.T) {
	url := must(common.NewURL("rocketmq://" + nameServer + "/grpc.health.v1.Health"))
	new(mqProtocol).Export(base.NewBaseInvoker(url)).UnExport()
}

func TestBadSettings(t *testing.T) {
	for url, want := range map[string]string{
		":20000/shop.Stock":                            "protocol.WithIp",
		"127.0.0.1:1/shop.Stock?name-servers=a":        "host:port",
		"127.0.0.1:1/shop.Outer$Stock":                 "parameter topic",
		"127.0.0.1:1/shop.Stock?broker-ca-file=no.crt": "no.crt",
	} {
		_, err := connect(t.Context(), must(common.NewURL("rocketmq://"+url)))
		assert.ErrorContains(t, err, want)
	}
}
