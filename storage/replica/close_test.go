package replica_test

import (
	"bytes"
	"context"
	"net"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"

	"github.com/qiao-tx/qiao/storage/replica"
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
	// A follower that is only a little behind would be handed the leadership, which fails the pending writes, too.
	var pending sync.WaitGroup
	leader := c.leader(t)
	for role := leader.get().Role(); role.Last <= role.Applied+replica.NearEnough+10; role = leader.get().Role() {
		b := storetest.Life(1)[0]
		b.Global.Name = undeliverable
		pending.Add(1)
		if leader.get().Submit(b, func(err error) { assert.Error(t, err); pending.Done() }) != nil {
			pending.Done()
			break // a stall of the machine has ended the leadership
		}
		time.Sleep(time.Millisecond) // for an entry of its own
	}
	leader.stop()
	pending.Wait()
}
