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
	"github.com/qiao-tx/qiao/tm"
)

const (
	nameServer = testenv.RocketMQNameServer
	topic      = "news"
	// patience ends a test that hangs. The clients tell the broker that they live every 30 seconds.
	patience = 3 * time.Minute
)

// service is a process of a service, as far as coordinator and broker can tell.
type service struct {
	*qiao.Client
	*rocketmq.Producer
	// asked are the answers to the broker's questions.
	asked answers
}

// answers are lines of a log.
type answers chan string

func (a answers) Write(line []byte) (int, error) {
	if bytes.Contains(line, []byte("asks about")) {
		select {
		case a <- string(line):
		default: // nobody waits for so many
		}
	}
	return len(line), nil
}

func newService(t *testing.T, coordinator string) *service {
	t.Helper()
	s := &service{asked: make(answers, 1000)}
	var err error
	s.Client, err = qiao.Open(t.Context(), qiao.Config{Addresses: []string{coordinator}, ApplicationID: "orders"})
	require.NoError(t, err)
	s.Producer, err = rocketmq.NewProducer(t.Context(), s.Client, rocketmq.Config{
		NameServers: []string{"localhost:9876"}, Group: "orders",
		Options: []producer.Option{producer.WithSendMsgTimeout(patience)}, // else a slow broker gets a message twice
		Logger:  slog.New(slog.NewTextHandler(s.asked, &slog.HandlerOptions{Level: slog.LevelDebug})),
	})
	require.NoError(t, err)
	t.Cleanup(func() { s.end(t) })
	// With its first message the broker gets to know the group, and the topic. The name server
	// knows the broker soon after that is ready.
	greet := func() error {
		ctx, cancel := context.WithTimeout(t.Context(), 3*time.Second)
		defer cancel()
		_, err := s.Send(ctx, message(greeting))
		return err
	}
	require.Eventually(t, func() bool { return greet() == nil }, patience, 50*time.Millisecond)
	_, err = s.Send(t.Context(), message("outside"))
	require.NoError(t, err)
	return s
}

// greeting is sent until the broker answers, which may have taken it before. Consumers leave it out.
const greeting = "greeting"

// end is the death of the process.
func (s *service) end(t *testing.T) {
	if s.Client == nil {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), patience)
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
		case <-time.After(patience):
			require.Fail(t, "the broker does not ask", "about %s, with the answer %s", x, answer)
		}
	}
}

func message(text string) *primitive.Message { return primitive.NewMessage(topic, []byte(text)) }

// consume returns what a consumer of the topic gets, without repetitions.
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
	case <-time.After(patience):
		require.Fail(t, "no message comes")
		return nil
	}
}

// On a real name server and broker, consumers see a message when its transaction has
// committed, whoever dies and whatever the broker asks meanwhile, and never after a rollback.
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
	require.ErrorIs(t, living.TM().Run(t.Context(), tm.Options{Name: "rolled back", Timeout: patience}, func(ctx context.Context) error {
		_, err := living.Send(ctx, message("never"))
		return errors.Join(err, errStop)
	}), errStop)

	// The sender dies before the decision, which another process of the service carries out.
	var open string
	otel.SetTextMapPropagator(propagation.TraceContext{})
	span := trace.NewSpanContext(trace.SpanContextConfig{TraceID: trace.TraceID{1}, SpanID: trace.SpanID{1}})
	traced := trace.ContextWithRemoteSpanContext(t.Context(), span)
	require.NoError(t, living.TM().Run(traced, tm.Options{Name: "the sender dies", Timeout: 2 * patience}, func(ctx context.Context) error {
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

	// The broker asks while the coordinator is away, while the transaction is open, and once more
	// after the decision, about the copy that it made when it asked first.
	tx, err := living.TM().Begin(t.Context(), tm.Options{Name: "long", Timeout: patience})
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
}

// checkLostMessages commits at offsets where the broker has another message, or nothing.
func checkLostMessages(t *testing.T, living *service, got <-chan *primitive.MessageExt) {
	last, err := living.Send(t.Context(), message("last"))
	require.NoError(t, err)
	assert.Equal(t, "last", string(next(t, got).Body), "a repeated message has the same MsgId")
	last.MsgID = primitive.CreateUniqID()
	assert.ErrorContains(t, living.CommitSent(t.Context(), last), "another one in its place")
	last.OffsetMsgID = last.OffsetMsgID[:16] + "0000001000000000"
	assert.ErrorContains(t, living.CommitSent(t.Context(), last), "has lost the message")
}
