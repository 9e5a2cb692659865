package client

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/rpc"
)

// A node that accepts 100 transactions per second gets little more than 200 begin requests per second, however many
// callers retry. Once the node accepts all requests again, the throttle lets all of them through.
func TestThrottleLimitsBeginsAtABusyNode(t *testing.T) {
	var c throttle
	now := time.Unix(1000, 0)
	refusal := rpc.Response{Head: map[string]string{protocol.HeadBusy: "200"}}
	room := 0.0
	offer := func(most float64) (asked, begun int) { // simulates 1000 begin requests in one second
		for range 1000 {
			now = now.Add(time.Millisecond)
			room = min(room+most/1000, 10)
			if answer, ok := c.rejects(now); ok {
				require.Equal(t, refusal, answer)
				continue
			}
			asked++
			if room < 1 {
				c.record(refusal, now)
				continue
			}
			c.record(rpc.Response{}, now)
			begun++
			room--
		}
		return asked, begun
	}
	asked, _ := offer(1000)
	require.Equal(t, 1000, asked)
	for range 10 {
		offer(100)
	}
	asked, begun := offer(100)
	require.Less(t, asked, 400)
	require.Greater(t, begun, 60)
	for range 10 {
		offer(1000)
	}
	asked, _ = offer(1000)
	require.Equal(t, 1000, asked)
}
