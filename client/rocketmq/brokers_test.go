package rocketmq

import (
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"strconv"
	"testing"

	"github.com/apache/rocketmq-client-go/v2/primitive"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/client/carry"
	"github.com/qiao-tx/qiao/client/internal/remoting"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/protocol/xid"
)

type command = remoting.Command

// These are response codes with which a broker refuses a request.
const (
	codeSystemError  = 1
	codeReplica      = 11
	codeNoPermission = 16
)

// startFakeServer starts a RocketMQ server on a free port. The answer callback supplies the response to each request.
func startFakeServer(t *testing.T, answer func(command) (code int, body string)) (address string) {
	t.Helper()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	t.Cleanup(func() { _ = listener.Close() })
	go func() {
		for {
			conn, err := listener.Accept()
			if err != nil {
				return
			}
			go serve(conn, answer)
		}
	}()
	return listener.Addr().String()
}

func serve(conn net.Conn, answer func(command) (int, string)) {
	defer conn.Close()
	for {
		var lengths [8]byte
		if _, err := io.ReadFull(conn, lengths[:]); err != nil {
			return
		}
		header := make([]byte, binary.BigEndian.Uint32(lengths[4:]))
		if _, err := io.ReadFull(conn, header); err != nil {
			return
		}
		var request command
		if json.Unmarshal(header, &request) != nil {
			return
		}
		code, body := answer(request)
		remark := "as told"
		if code != codeSuccess && body != "" {
			remark, body = body, ""
		}
		header, _ = json.Marshal(command{Code: code, Language: "JAVA", Opaque: request.Opaque, Flag: 1, Remark: remark})
		frame := binary.BigEndian.AppendUint32(nil, uint32(4+len(header)+len(body)))
		frame = binary.BigEndian.AppendUint32(frame, uint32(len(header)))
		if _, err := conn.Write(append(append(frame, header...), body...)); err != nil {
			return
		}
	}
}

// halfMessageAt describes a half message that is at offset 77 in the log of the broker at address.
func halfMessageAt(t *testing.T, address string) halfMessage {
	t.Helper()
	_, text, err := net.SplitHostPort(address)
	require.NoError(t, err)
	port, err := strconv.Atoi(text)
	require.NoError(t, err)
	return halfMessage{Message: &storedMessage{Topic: "news"}, Result: &sendResult{
		MsgID: "m1", OffsetMsgID: primitive.CreateMessageId([]byte{127, 0, 0, 1}, int32(port), 77), QueueOffset: 5,
		MessageQueue: primitive.MessageQueue{Topic: "news", BrokerName: "broker-a"},
	}}
}

// A decision counts as delivered only when the broker that has the message has acknowledged it.
func TestTheBrokerAcknowledgesADecision(t *testing.T) {
	code := codeSuccess
	var asked []map[string]string
	address := startFakeServer(t, func(c command) (int, string) {
		if c.Code == codeViewMessage {
			return codeNoPermission, ""
		}
		asked = append(asked, c.ExtFields)
		if code == codeTooLate && c.ExtFields["fromTransactionCheck"] == "true" {
			return codeSuccess, ""
		}
		return code, ""
	})
	b := newBrokers(Config{Credentials: primitive.Credentials{AccessKey: "me", SecretKey: "secret"}})
	t.Cleanup(b.Close)
	end := func() error {
		return b.endTransaction(t.Context(), halfMessageAt(t, address), "orders", primitive.TransactionCommitType)
	}
	require.NoError(t, end())
	assert.Equal(t, "77", asked[0]["commitLogOffset"])
	assert.Equal(t, "5", asked[0]["tranStateTableOffset"])
	assert.Equal(t, "8", asked[0]["commitOrRollback"])
	assert.Equal(t, "me", asked[0]["AccessKey"])
	assert.NotEmpty(t, asked[0]["Signature"])
	code = codeTooLate
	require.NoError(t, end())
	assert.Len(t, asked, 3)
	code = 1
	require.ErrorContains(t, end(), "answers 1: as told")
}

// If the broker that stored the message is gone or has become a replica, the new master must get the decision.
func TestTheSuccessorOfABrokerGetsTheDecision(t *testing.T) {
	taken := 0
	successor := startFakeServer(t, func(c command) (int, string) {
		if c.ExtFields["fromTransactionCheck"] != "true" {
			return codeTooLate, ""
		}
		taken++
		return codeSuccess, ""
	})
	replica := startFakeServer(t, func(command) (int, string) { return codeReplica, "" })
	names := startFakeServer(t, func(c command) (int, string) {
		return codeSuccess, fmt.Sprintf(`{"brokerDatas":[{"brokerName":"other","brokerAddrs":{"0":"127.0.0.1:1"}},{"brokerName":"broker-a","brokerAddrs":{"0":%q}}]}`, successor)
	})
	gone := testenv.FreeAddress(t)
	b := newBrokers(Config{NameServers: []string{names}})
	t.Cleanup(b.Close)
	for n, before := range []string{gone, replica} {
		require.NoError(t, b.endTransaction(t.Context(), halfMessageAt(t, before), "orders", primitive.TransactionRollbackType))
		assert.Equal(t, n+1, taken)
	}
	h := halfMessageAt(t, gone)
	h.Result.MessageQueue.BrokerName = "broker-b"
	require.ErrorContains(t, b.endTransaction(t.Context(), h, "orders", primitive.TransactionRollbackType), "no name server knows")
}

// After its transaction has failed, a message can be sent again with SendNow. It must then no longer be marked as a
// half message, because it would never be committed or rolled back.
func TestAMessageIsSentAgainOutside(t *testing.T) {
	m := primitive.NewMessage("news", nil)
	var got *primitive.MessageExt
	away := errors.New("the broker is away")
	p := &Producer{sender: fakeSender(func(m *primitive.MessageExt) error { got = m; return away })}
	require.ErrorIs(t, p.sendHalfMessage(t.Context(), halfMessage{message: m}), away)
	require.Equal(t, "true", got.GetProperty(primitive.PropertyTransactionPrepared))
	_, err := p.SendNow(t.Context(), m)
	require.ErrorIs(t, err, away)
	assert.Empty(t, got.GetProperty(primitive.PropertyTransactionPrepared))
	assert.Empty(t, got.GetProperty(xid.Key))
}

// namespacedSender changes a message's topic in the same way as a RocketMQ producer that has a namespace.
type namespacedSender struct {
	fakeSender
	topics []string
}

func (n *namespacedSender) SendSync(_ context.Context, messages ...*primitive.Message) (*primitive.SendResult, error) {
	messages[0].Topic = "shop%" + messages[0].Topic
	n.topics = append(n.topics, messages[0].Topic)
	return nil, errors.New("the broker is away")
}

func TestAMessageIsSentAgainToTheSameTopic(t *testing.T) {
	sender := new(namespacedSender)
	m := primitive.NewMessage("news", nil)
	for range 2 {
		_, err := (&Producer{sender: sender}).SendNow(t.Context(), m)
		require.Error(t, err)
	}
	assert.Equal(t, []string{"shop%news", "shop%news"}, sender.topics)
}

// Context must not keep the transaction of the consumer's own context, and must reject a malformed XID.
func TestContextOfAMessage(t *testing.T) {
	m := &primitive.MessageExt{}
	ctx, err := Context(xid.NewContext(t.Context(), "tc:8091:1"), m, carry.Policy{})
	require.NoError(t, err)
	assert.Empty(t, xid.FromContext(ctx), "the transaction of whoever reads is not the message's")
	m.WithProperty(xid.Key, "nonsense")
	_, err = Context(t.Context(), m, carry.Policy{})
	require.ErrorIs(t, err, carry.ErrMalformed)
}
