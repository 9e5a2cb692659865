package client

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/rpc"
)

// However many callers come again, a node that begins a hundred transactions a second is asked for not many more than two
// hundred, and for all that are wanted as soon as it begins them.
func TestThrottleLimitsBeginsAtABusyNode(t *testing.T) {
	var c throttle
	now := time.Unix(1000, 0)
	refusal := rpc.Response{Head: map[string]string{protocol.HeadBusy: "200"}}
	room := 0.0
	offer := func(most float64) (asked, begun int) { // a thousand callers in a second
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
