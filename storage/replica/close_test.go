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

// lossyConn drops each write that contains the text undeliverable. Other writes, such as heartbeats, get through.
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
	// Submit entries until the follower lags too far to take over. Otherwise, stopping the leader would transfer the
	// leadership, which also fails the pending writes.
	var pending sync.WaitGroup
	leader := c.leader(t)
	for role := leader.get().Role(); role.Last <= role.Applied+replica.NearEnough+10; role = leader.get().Role() {
		b := storetest.Life(1)[0]
		b.Global.Name = undeliverable
		pending.Add(1)
		if leader.get().Submit(b, func(err error) { assert.Error(t, err); pending.Done() }) != nil {
			pending.Done()
			break // the test machine has stalled, which has ended the leadership
		}
		time.Sleep(time.Millisecond) // so that each Batch gets its own log entry
	}
	leader.stop()
	pending.Wait()
}
