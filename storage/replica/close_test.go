package replica_test

import (
	"bytes"
	"context"
	"net"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/storage/storetest"
)

const undeliverable = "an entry that reaches no follower"

// lossyConn drops the writes that contain undeliverable, and lets heartbeats pass.
type lossyConn struct{ net.Conn }

func (c lossyConn) Write(p []byte) (int, error) {
	if bytes.Contains(p, []byte(undeliverable)) {
		return len(p), nil
	}
	return c.Conn.Write(p)
}

func TestALeaderThatCannotCommitCloses(t *testing.T) {
	c := cluster{newNode(t, "a"), newNode(t, "b")}
	for _, n := range c {
		n.dial = func(ctx context.Context, network, address string) (net.Conn, error) {
			nc, err := new(net.Dialer).DialContext(ctx, network, address)
			return lossyConn{nc}, err
		}
		n.start(c.members()...)
	}
	eventually(t, "both vote", func() bool { return c[0].get().HasVote() && c[1].get().HasVote() })
	b, outcome := storetest.Life(1)[0], make(chan error, 1)
	b.Global.Name = undeliverable
	var leader *node
	eventually(t, "the leader takes the batch", func() bool {
		leader = c.leader(t)
		return leader.get().Submit(b, func(err error) { outcome <- err }) == nil
	})
	leader.stop()
	require.Error(t, <-outcome)
}
