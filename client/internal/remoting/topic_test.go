package remoting

import (
	"context"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"net"
	"slices"
	"strconv"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

// fakeBroker acts as both a name server and a broker. Each of its messages is a single byte. It never wakes a suspended
// pull.
type fakeBroker struct {
	mu        sync.Mutex
	conns     []net.Conn
	members   map[net.Conn]string
	queues    map[string][]byte
	committed map[string]string
	received  []byte
	// If proxy is true, the fake acts as a proxy in front of two brokers.
	proxy bool
}

func newFakeBroker(t *testing.T, proxy bool) (*fakeBroker, *Topic) {
	b := &fakeBroker{proxy: proxy, members: map[net.Conn]string{}, queues: map[string][]byte{}, committed: map[string]string{}}
	c := New([]string{"names:1"}, Credentials{}, nil, pullTimeout)
	c.dial = func(context.Context, string, string) (net.Conn, error) {
		b.mu.Lock()
		defer b.mu.Unlock()
		client, server := net.Pipe()
		b.conns = append(b.conns, server)
		go b.serve(server)
		return client, nil
	}
	t.Cleanup(func() { c.Close(); <-time.After(time.Minute) })
	return b, c.Topic(t.Context(), "calls", slog.New(slog.DiscardHandler))
}

func (b *fakeBroker) serve(conn net.Conn) {
	defer func() { b.mu.Lock(); delete(b.members, conn); b.mu.Unlock() }()
	var lengths [2]uint32
	for binary.Read(conn, binary.BigEndian, &lengths) == nil {
		frame := make([]byte, lengths[0]-4)
		request := Command{Body: frame[lengths[1]:]}
		if _, err := io.ReadFull(conn, frame); err != nil || json.Unmarshal(frame[:lengths[1]], &request) != nil {
			return
		}
		answer, suspended := b.answer(conn, request)
		if suspended {
			<-time.After(5 * time.Second)
		}
		header, _ := json.Marshal(answer)
		lengths = [2]uint32{uint32(4 + len(header) + len(answer.Body)), uint32(len(header))}
		frame, _ = binary.Append(nil, binary.BigEndian, lengths)
		_, _ = conn.Write(slices.Concat(frame, header, answer.Body))
	}
}

func (b *fakeBroker) answer(conn net.Conn, r Command) (a Command, suspended bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	q := r.ExtFields["queueId"]
	if b.proxy {
		q = r.ExtFields["bname"] + q
		if r.ExtFields["bname"] == "" && r.Code != codeRoute {
			return Command{Flag: 1, Opaque: r.Opaque, Code: 15, Remark: "no bname"}, false
		}
	}
	end := fmt.Sprint(len(b.queues[q]))
	a = Command{Flag: 1, Opaque: r.Opaque, ExtFields: fields{"offset": end, "nextBeginOffset": end}}
	flags, _ := strconv.Atoi(r.ExtFields["sysFlag"])
	if r.Code == codeCommit || flags&pullCommit != 0 {
		b.committed[q] = r.ExtFields["commitOffset"]
	}
	switch r.Code {
	case codeRoute:
		a.Body = []byte(`{"brokerDatas":[{"brokerName":"a","brokerAddrs":{0:"a:1"}}],
			"queueDatas":[{"brokerName":"a","readQueueNums":4,"writeQueueNums":4,"perm":6}]}`)
		if b.proxy { // Each proxy lists its own address for all brokers.
			a.ExtFields["TRACE_ON"] = "false"
			a.Body = fmt.Appendf(nil, `{"brokerDatas":[{"brokerName":"a",%[1]s},{"brokerName":"b",%[1]s}],
				"queueDatas":[{"brokerName":"a",%[2]s},{"brokerName":"b",%[2]s}]}`,
				fmt.Sprintf(`"brokerAddrs":{"0":"proxy-%s:1"}`, r.ExtFields["topic"]), `"readQueueNums":4,"writeQueueNums":4,"perm":6`)
		}
	case codeSend:
		b.queues[q] = append(b.queues[q], r.Body...)
	case codeHeartbeat:
		var heartbeat struct{ ClientID string }
		_ = json.Unmarshal(r.Body, &heartbeat)
		b.members[conn] = heartbeat.ClientID
	case codeMembers:
		a.Body, _ = json.Marshal(map[string]any{"consumerIdList": slices.Collect(maps.Values(b.members))})
	case codeOffsetAtTime:
		a.ExtFields["offset"] = "0"
	case codeGroupOffset:
		a.ExtFields["offset"] = b.committed[q]
		if b.committed[q] == "" {
			a.Code = codeNoOffset
		}
	case codePull:
		switch offset, _ := strconv.Atoi(r.ExtFields["queueOffset"]); {
		case offset > len(b.queues[q]):
			a.Code, a.ExtFields["nextBeginOffset"] = codeOffsetMoved, "0"
		case offset == len(b.queues[q]):
			a.Code = codeNoMessage
			suspended = flags&pullSuspend != 0
		default:
			a.Body = slices.Clone(b.queues[q][offset:])
		}
	}
	return a, suspended
}

func (b *fakeBroker) subscription() Subscription {
	return Subscription{Rewind: time.Minute, Deliver: func(_ context.Context, _ string, messages []byte) {
		b.mu.Lock()
		defer b.mu.Unlock()
		b.received = append(b.received, messages...)
	}}
}

// requireSoon checks the received messages after a short wait, which is well within Dubbo's default timeout.
func (b *fakeBroker) requireSoon(t *testing.T, want ...byte) {
	<-time.After(1500 * time.Millisecond)
	b.mu.Lock()
	defer b.mu.Unlock()
	require.ElementsMatch(t, want, b.received)
}

func TestARollingRestartNeitherLosesNorRepeats(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b, topic := newFakeBroker(t, false)
		var sent []byte
		for n := range byte(250) {
			if n%50 == 0 {
				ctx, stop := context.WithTimeout(t.Context(), 6*time.Second)
				defer stop()
				go topic.Share(ctx, b.subscription())
			}
			require.NoError(t, topic.Send(t.Context(), Message{Body: []byte{n}, AnyQueue: true}))
			sent = append(sent, n)
			<-time.After(77 * time.Millisecond)
		}
		b.requireSoon(t, sent...)
	})
}

func TestReceivingResumesAfterABrokerLostItsLastMessages(t *testing.T) {
	for _, receive := range []func(*Topic, context.Context, Subscription){(*Topic).Follow, (*Topic).Share} {
		synctest.Test(t, func(t *testing.T) {
			b, topic := newFakeBroker(t, false)
			go receive(topic, t.Context(), b.subscription())
			require.NoError(t, topic.Send(t.Context(), Message{Body: []byte{1, 2, 3}}))
			for range 100 { // Fill the pool with idle connections, as a burst of requests would.
				conn, _ := topic.client.dial(t.Context(), "tcp", "a:1")
				topic.client.putIdle("a:1", conn)
			}
			b.requireSoon(t, 1, 2, 3)

			b.mu.Lock()
			b.queues["0"] = []byte{1}
			for _, conn := range b.conns {
				_ = conn.Close()
			}
			b.mu.Unlock()
			b.requireSoon(t, 1, 2, 3)
			require.NoError(t, topic.Send(t.Context(), Message{Body: []byte{4}}))
			b.requireSoon(t, 1, 2, 3, 4)
		})
	}
}

func TestSendingAvoidsAFailedBroker(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		topic := &Topic{failedAt: map[string]time.Time{"a:1": time.Now()}}
		for range 20 {
			require.Equal(t, "b:1", topic.chooseBroker([]Broker{{Address: "a:1"}, {Address: "b:1"}}).Address)
		}
	})
}

func TestTwoBrokersBehindProxies(t *testing.T) {
	for _, shared := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			b, topic := newFakeBroker(t, true)
			if shared {
				for _, proxy := range []string{"1", "2", "3", "4"} {
					go topic.client.Topic(t.Context(), proxy, topic.log).Share(t.Context(), b.subscription())
				}
			} else {
				go topic.Follow(t.Context(), b.subscription())
			}
			var sent []byte
			for n := range byte(100) {
				require.NoError(t, topic.Send(t.Context(), Message{Body: []byte{n}, AnyQueue: shared}))
				sent = append(sent, n)
			}
			b.requireSoon(t, sent...)
		})
	}
}
