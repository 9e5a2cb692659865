package rocketmq_test

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/apache/rocketmq-client-go/v2/consumer"
	"github.com/apache/rocketmq-client-go/v2/primitive"
	"github.com/apache/rocketmq-client-go/v2/producer"
	"github.com/apache/rocketmq-client-go/v2/rlog"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/propagation"
	"go.opentelemetry.io/otel/trace"

	qiao "github.com/qiao-tx/qiao/client"
	"github.com/qiao-tx/qiao/client/carry"
	"github.com/qiao-tx/qiao/client/rocketmq"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/rm"
	"github.com/qiao-tx/qiao/rm/action"
	"github.com/qiao-tx/qiao/rm/tcc"
	"github.com/qiao-tx/qiao/tm"
)

const (
	nameServer = testenv.RocketMQNameServer
	topic      = "news"
	// waitTimeout ends a hanging test. It is long because clients send a heartbeat to the broker only every 30 seconds.
	waitTimeout = 3 * time.Minute
)

// service simulates one process of a service, with separate connections to the coordinator and the broker.
type service struct {
	*qiao.Client
	*rocketmq.Producer
	// asked receives the log lines about the broker's check-backs.
	asked checkBackLog
}

// checkBackLog is a log writer that sends the lines about check-backs to a channel.
type checkBackLog chan string

func (a checkBackLog) Write(line []byte) (int, error) {
	if bytes.Contains(line, []byte("asks about")) {
		select {
		case a <- string(line):
		default: // Drop the line if the channel is full. No test waits for that many lines.
		}
	}
	return len(line), nil
}

func newService(t *testing.T, coordinator string) *service {
	t.Helper()
	s := &service{asked: make(checkBackLog, 1000)}
	var err error
	s.Client, err = qiao.Open(t.Context(), qiao.Config{Addresses: []string{coordinator}, ApplicationID: "orders"})
	require.NoError(t, err)
	s.Producer, err = rocketmq.NewProducer(t.Context(), s.Client, rocketmq.Config{
		NameServers: []string{"localhost:9876"}, Group: "orders",
		Options: []producer.Option{producer.WithSendMsgTimeout(waitTimeout)}, // Otherwise a slow broker gets a message twice.
		Logger:  slog.New(slog.NewTextHandler(s.asked, &slog.HandlerOptions{Level: slog.LevelDebug})),
	})
	require.NoError(t, err)
	t.Cleanup(func() { s.end(t) })
	// The first message introduces the producer group and the topic to the broker. Sending is retried, because the name
	// server learns about the broker only shortly after the broker is ready.
	greet := func() error {
		ctx, cancel := context.WithTimeout(t.Context(), 3*time.Second)
		defer cancel()
		_, err := s.Send(ctx, message(greeting))
		return err
	}
	require.Eventually(t, func() bool { return greet() == nil }, waitTimeout, 50*time.Millisecond)
	_, err = s.Send(t.Context(), message("outside"))
	require.NoError(t, err)
	return s
}

// greeting is the body of a message that is sent repeatedly until the broker responds. The broker may have stored
// earlier attempts too, so consumers ignore these messages.
const greeting = "greeting"

// end closes the service's connections, which simulates the death of its process.
func (s *service) end(t *testing.T) {
	if s.Client == nil {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), waitTimeout)
	defer cancel()
	assert.NoError(t, s.Producer.Close())
	assert.NoError(t, s.Client.Close(ctx))
	s.Client = nil
}

func (s *service) awaitAnswer(t *testing.T, x, answer string) {
	t.Helper()
	for {
		select {
		case line := <-s.asked:
			if strings.Contains(line, x) && strings.Contains(line, answer) {
				return
			}
		case <-time.After(waitTimeout):
			require.Fail(t, "the broker does not ask", "about %s, with the answer %s", x, answer)
		}
	}
}

func message(text string) *primitive.Message { return primitive.NewMessage(topic, []byte(text)) }

// consume starts a consumer of the topic, and returns a channel with its messages. Duplicates are omitted.
func consume(t *testing.T) <-chan *primitive.MessageExt {
	t.Helper()
	got := make(chan *primitive.MessageExt, 100)
	var seen sync.Map
	c, err := consumer.NewPushConsumer(consumer.WithNameServer([]string{nameServer}), consumer.WithGroupName("readers"),
		consumer.WithInstance("readers"), consumer.WithConsumeFromWhere(consumer.ConsumeFromFirstOffset))
	require.NoError(t, err)
	require.NoError(t, c.Subscribe(topic, consumer.MessageSelector{}, func(_ context.Context, messages ...*primitive.MessageExt) (consumer.ConsumeResult, error) {
		for _, m := range messages {
			if _, again := seen.LoadOrStore(m.MsgId, true); !again && string(m.Body) != greeting {
				got <- m
			}
		}
		return consumer.ConsumeSuccess, nil
	}))
	require.NoError(t, c.Start())
	t.Cleanup(func() { assert.NoError(t, c.Shutdown()) })
	return got
}

func next(t *testing.T, got <-chan *primitive.MessageExt) *primitive.MessageExt {
	t.Helper()
	select {
	case m := <-got:
		return m
	case <-time.After(waitTimeout):
		require.Fail(t, "no message comes")
		return nil
	}
}

// This test uses a real name server and broker. Consumers must see a message after its transaction has committed, even
// if a process dies or the broker sends check-backs in the meantime. They must never see it after a rollback.
func TestMessagesOnARealBroker(t *testing.T) {
	if !testenv.InNamespace() {
		testenv.RunInNamespace(t, testenv.RocketMQEnvironment(t), testenv.QiaoVariable+"="+testenv.QiaoProgram(t))
		return
	}
	rlog.SetLogLevel("error")
	testenv.RocketMQ(t)
	coordinator := testenv.Qiao(t)
	dying := newService(t, coordinator.Address())
	living := newService(t, coordinator.Address())
	got := consume(t)
	for range 2 {
		assert.Equal(t, "outside", string(next(t, got).Body))
	}

	errStop := errors.New("stop")
	require.ErrorIs(t, living.TM().Run(t.Context(), tm.Options{Name: "rolled back", Timeout: waitTimeout}, func(ctx context.Context) error {
		_, err := living.Send(ctx, message("never"))
		return errors.Join(err, errStop)
	}), errStop)

	// A fenced try hides its transaction from its function.
	require.ErrorIs(t, living.TM().Run(t.Context(), tm.Options{Name: "cancelled try", Timeout: waitTimeout}, func(ctx context.Context) error {
		inCallee := xid.Settling(xid.WithBranchType(ctx, xid.TypeTCC), xid.FromContext(ctx))
		_, err := living.Send(inCallee, message("never"))
		require.ErrorContains(t, err, "even if the try is cancelled")

		inTry := action.WithBranch(inCallee, rm.Branch{XID: xid.FromContext(ctx)})
		require.ErrorContains(t, living.TM().Run(inTry, tm.Options{Name: "Run in the try"}, func(ctx context.Context) error {
			_, err := living.Send(ctx, message("never"))
			return err
		}), "even if the try is cancelled")

		_, err = living.Send(inTry, message("never"))
		require.NoError(t, err)
		return errStop
	}), errStop)

	// The sender dies before the decision. Another process of the same service must carry the decision out.
	var open string
	otel.SetTextMapPropagator(propagation.TraceContext{})
	span := trace.NewSpanContext(trace.SpanContextConfig{TraceID: trace.TraceID{1}, SpanID: trace.SpanID{1}})
	traced := trace.ContextWithRemoteSpanContext(t.Context(), span)
	require.NoError(t, living.TM().Run(traced, tm.Options{Name: "the sender dies", Timeout: 2 * waitTimeout}, func(ctx context.Context) error {
		open = xid.FromContext(ctx)
		_, err := dying.Send(ctx, message("of the dead"))
		require.NoError(t, err)
		_, err = living.SendNow(ctx, message("now"))
		require.NoError(t, err)
		m := next(t, got)
		assert.Equal(t, "now", string(m.Body), "a message that belongs to the transaction is not visible yet")
		joined, err := rocketmq.Context(t.Context(), m, carry.Policy{})
		require.NoError(t, err)
		assert.Equal(t, open, xid.FromContext(joined))
		assert.Equal(t, span.TraceID(), trace.SpanContextFromContext(joined).TraceID())
		dying.end(t)
		return nil
	}))
	m := next(t, got)
	assert.Equal(t, "of the dead", string(m.Body))
	assert.Equal(t, open, rocketmq.XID(m))
	after, err := rocketmq.Context(t.Context(), m, carry.Policy{})
	require.NoError(t, err)
	assert.Empty(t, xid.FromContext(after), "its transaction has ended")
	assert.Equal(t, span.TraceID(), trace.SpanContextFromContext(after).TraceID())

	// The broker sends check-backs while the coordinator is down, and while the transaction is open. After the decision
	// it sends another check-back, about the copy of the message that it made at the first one.
	tx, err := living.TM().Begin(t.Context(), tm.Options{Name: "long", Timeout: waitTimeout})
	require.NoError(t, err)
	ctx, cancel := tx.Bind(t.Context())
	defer cancel()
	_, err = living.Send(ctx, message("asked for"))
	require.NoError(t, err)
	coordinator.Kill()
	living.awaitAnswer(t, tx.XID(), "does not answer")
	coordinator.Restart()
	living.awaitAnswer(t, tx.XID(), "answer=unknown")
	require.NoError(t, tx.Commit(ctx))
	assert.Equal(t, "asked for", string(next(t, got).Body))
	living.awaitAnswer(t, tx.XID(), "answer=commit")
	checkLostMessages(t, living, got)
	checkJavaGetsNoDecision(t, coordinator.Address(), living, got)
}

// checkJavaGetsNoDecision stands in for a Java process of the service, which reports success without telling the broker.
// The decision must wait for a Go process.
func checkJavaGetsNoDecision(t *testing.T, coordinator string, sender *service, got <-chan *primitive.MessageExt) {
	java, err := qiao.Open(t.Context(), qiao.Config{Addresses: []string{coordinator}, ApplicationID: "orders"})
	require.NoError(t, err)
	defer func() { assert.NoError(t, java.Close(t.Context())) }()
	swallow := func(context.Context, any) error {
		t.Error("the Java process has got a Go process's branch")
		return nil
	}
	_, err = tcc.Register(t.Context(), java.RM(), tcc.Action[any]{Name: "tccRocketMQ", Try: swallow, Confirm: swallow, Cancel: swallow})
	require.NoError(t, err)

	require.NoError(t, java.TM().Run(t.Context(), tm.Options{Name: "beside Java", Timeout: waitTimeout}, func(ctx context.Context) error {
		_, err := sender.Send(ctx, message("beside Java"))
		sender.end(t)
		return err
	}))
	newService(t, coordinator)
	assert.ElementsMatch(t, []string{"beside Java", "outside"}, []string{string(next(t, got).Body), string(next(t, got).Body)})
}

// checkLostMessages checks that a commit fails if the broker's log has another message, or no message, at the offset.
func checkLostMessages(t *testing.T, living *service, got <-chan *primitive.MessageExt) {
	last, err := living.Send(t.Context(), message("last"))
	require.NoError(t, err)
	assert.Equal(t, "last", string(next(t, got).Body), "a repeated message has the same MsgId")
	last.MsgID = primitive.CreateUniqID()
	assert.ErrorContains(t, living.CommitSent(t.Context(), last), "another one in its place")
	last.OffsetMsgID = last.OffsetMsgID[:16] + "0000001000000000"
	assert.ErrorContains(t, living.CommitSent(t.Context(), last), "has lost the message")
}
