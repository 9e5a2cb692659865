package rocketmq

import (
	"context"
	"fmt"
	"log/slog"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/apache/rocketmq-client-go/v2/primitive"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/tm"
)

// CommitSent runs the phase-two commit of a sent message. It is exported for the test on a real broker.
func (p *Producer) CommitSent(ctx context.Context, sent *primitive.SendResult) error {
	return p.endHalfMessage(ctx, halfMessage{
		Message: &storedMessage{Topic: sent.MessageQueue.Topic},
		Result:  &sendResult{MsgID: sent.MsgID, OffsetMsgID: sent.OffsetMsgID, MessageQueue: *sent.MessageQueue},
	}, primitive.TransactionCommitType)
}

// newLoggingProducer returns a Producer that has no RocketMQ client, together with the buffer that receives its log.
func newLoggingProducer(t *testing.T, nameServers ...string) (*Producer, *strings.Builder) {
	log := new(strings.Builder)
	cfg := Config{NameServers: nameServers, Logger: slog.New(slog.NewTextHandler(log, nil))}
	p := &Producer{cfg: cfg, brokers: newBrokers(cfg)}
	t.Cleanup(p.brokers.Close)
	return p, log
}

type fixedStatus struct {
	tm.Coordinator
	status protocol.GlobalStatus
}

func (f fixedStatus) Status(context.Context, string) (protocol.GlobalStatus, error) {
	return f.status, nil
}

func TestOnlyARollbackDropsAMessage(t *testing.T) {
	m := new(primitive.MessageExt)
	m.WithProperty(xid.Key, "tc:8091:1")
	for status, want := range map[protocol.GlobalStatus]primitive.LocalTransactionState{
		protocol.StatusBegin:           primitive.UnkonwnState,
		protocol.StatusFinished:        primitive.UnkonwnState,
		protocol.StatusCommitted:       primitive.CommitMessageState,
		protocol.StatusAsyncCommitting: primitive.CommitMessageState,
		protocol.StatusCommitRetrying:  primitive.CommitMessageState,
		protocol.StatusCommitFailed:    primitive.CommitMessageState,
		protocol.StatusRollbacked:      primitive.RollbackMessageState,
	} {
		p, log := newLoggingProducer(t)
		p.tm = tm.New(fixedStatus{status: status})
		assert.Equal(t, want, p.CheckLocalTransaction(m), status)
		assert.Equal(t, status == protocol.StatusFinished, strings.Contains(log.String(), "forgotten"), status)
	}
}

func TestALostMessage(t *testing.T) {
	for _, c := range []struct {
		stored, remark string
		lost           bool
	}{
		{"", "Find prepared transaction message failed", true},
		{"UNIQ_KEY\x01m2", "", true},
		{"UNIQ_KEY\x01m1", "OS page cache busy, please try another machine", false},
	} {
		h := halfMessageAt(t, startFakeServer(t, func(request command) (int, string) {
			if request.Code == codeViewMessage {
				return codeSuccess, c.stored
			}
			assert.NotEmpty(t, c.remark, "a decision has reached the message of another transaction")
			return codeSystemError, c.remark
		}))
		p, log := newLoggingProducer(t)
		assert.Equal(t, c.lost, p.endHalfMessage(t.Context(), h, primitive.TransactionRollbackType) == nil, c)
		assert.Empty(t, log.String())
		require.Error(t, p.endHalfMessage(t.Context(), h, primitive.TransactionCommitType))
		assert.Equal(t, c.lost, strings.Contains(log.String(), "topic=news id=m1"), c)
	}
}

// The new master must be found through an old version of the name server, for each form of the name server's address.
func TestFormsOfNameServers(t *testing.T) {
	var asked atomic.Bool
	successor := startFakeServer(t, func(command) (int, string) { asked.Store(true); return codeSuccess, "" })
	gone := testenv.FreeAddress(t)
	names := strings.Replace(startFakeServer(t, func(command) (int, string) {
		return codeSuccess, fmt.Sprintf(`{"brokerDatas":[{"brokerAddrs":{0:%q,1:%q},"brokerName":"broker-a"}]}`, successor, gone)
	}), "127.0.0.1", "localhost", 1)
	for _, form := range []string{names, "http://" + names, gone + "; https://" + names} {
		p, _ := newLoggingProducer(t, form)
		require.NoError(t, p.endHalfMessage(t.Context(), halfMessageAt(t, gone), primitive.TransactionCommitType), form)
		assert.True(t, asked.Swap(false))
	}
}

// stuckSender is a RocketMQ client whose Shutdown blocks until ctx ends.
type stuckSender struct {
	fakeSender
	ctx context.Context
}

func (s stuckSender) Shutdown() error { <-s.ctx.Done(); return nil }

func TestCloseIsBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, _ := newLoggingProducer(t)
		p.sender = stuckSender{ctx: t.Context()}
		p.checker = stuckSender{ctx: t.Context()}
		require.ErrorIs(t, p.Close(), context.DeadlineExceeded)
	})
}
