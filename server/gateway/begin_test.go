package gateway

import (
	"io"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/frame"
	"github.com/qiao-tx/qiao/server/coordinator"
)

// If the store is far behind, some new transactions begin and the others are refused. Each begin gets exactly one
// response, and the requests of open transactions are still served.
func TestNewTransactionsOfAnOverloadedServer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) { // In real time, a long enough stall of the server could let all transactions begin.
		pipes := newHandoff()
		w := newWorldOn(t, pipes, func(c *Config) {
			c.MaxRequests = 1000
			c.OverloadLatency = 30 * time.Millisecond
			c.StoreBehind = func() time.Duration { return time.Hour }
		})
		w.coordinator.handle = func(from coordinator.Caller, m protocol.Message, head map[string]string, reply coordinator.Replier) bool {
			if _, begins := m.(*protocol.GlobalBegin); begins {
				reply(&protocol.GlobalBeginResult{TxResult: protocol.OK(), XID: "x"}, nil)
				return true
			}
			return answerStatus(from, m, head, reply)
		}
		ours, theirs := net.Pipe()
		pipes.give(theirs)
		c := &client{ours, t}
		c.registerTM("2.5.0")
		const wanted = 200
		for id := range wanted {
			c.send(frame.Request, int32(10+id), &protocol.GlobalBegin{Name: "order"}, nil)
		}
		c.send(frame.Request, 10+wanted, &protocol.GlobalStatusRequest{Global: protocol.Global{XID: "x"}}, nil)
		answered := make(map[int32]bool)
		begun := 0
		for range wanted + 1 {
			f, m := c.receive()
			require.False(t, answered[f.ID])
			answered[f.ID] = true
			if r, ok := m.(*protocol.GlobalBeginResult); ok && r.Code == protocol.ResultSuccess {
				begun++
			} else if ok {
				require.Contains(t, r.Message, "the coordinator is overloaded and takes fewer new transactions than are asked for")
			}
		}
		require.Positive(t, begun)
		require.Less(t, begun, wanted)
		require.EqualValues(t, wanted-begun, w.beginRefusals.count())
		w.eventuallyLogs("the server is overloaded")
		require.Zero(t, w.limits.all.active.Load())

		c.send(frame.Request, 1000, &protocol.GlobalBegin{Name: "order"}, nil)
		go func() { _, _ = io.Copy(io.Discard, c) }()
		w.end() // A queued begin must not block the shutdown.
	})
}

func TestABurstOfJavaBegins(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		pipes := newHandoff()
		w := newWorldOn(t, pipes, func(c *Config) {
			c.MaxRequests = 1000
			c.OverloadLatency = testBound
			c.StoreBehind = func() time.Duration { return time.Second }
		})
		w.coordinator.handle = func(_ coordinator.Caller, _ protocol.Message, _ map[string]string, reply coordinator.Replier) bool {
			reply(&protocol.GlobalBeginResult{TxResult: protocol.OK(), XID: "x"}, nil)
			return true
		}
		ours, theirs := net.Pipe()
		pipes.give(theirs)
		c := &client{ours, t}
		c.registerTM("2.5.0")
		const burst = 200
		for id := range burst {
			c.send(frame.Request, int32(10+id), &protocol.GlobalBegin{Name: "order"}, nil)
		}
		for range burst {
			_, m := c.receive()
			require.Equal(t, protocol.OK(), m.(*protocol.GlobalBeginResult).TxResult)
		}
	})
}

func TestRefusedBeginsAreReportedForAWhile(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var s Server
		reply := s.beginRefusals.watch("order", func(protocol.Message, map[string]string) {})
		for range 2 {
			reply(&protocol.GlobalBeginResult{TxResult: protocol.OK()}, nil)
			_, recent := s.RefusedBegins()
			require.False(t, recent)
			reply(coordinator.Failed(&protocol.GlobalBegin{}, "full"), nil)
			reply(coordinator.Elsewhere(&protocol.GlobalBegin{}, "no leader"), nil)
			series, recent := s.RefusedBegins()
			require.True(t, recent)
			require.Equal(t, RefusedBegins{2, time.Now(), time.Now(), "order", "no leader"}, series)
			time.Sleep(recentRefusalWindow + time.Second)
		}
		require.EqualValues(t, 4, s.beginRefusals.count())
	})
}
