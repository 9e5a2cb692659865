package replica_test

import (
	"bufio"
	"context"
	"fmt"
	"net"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/storage"
	"github.com/qiao-tx/qiao/storage/replica"
)

// The directories come from a stopped three-node cluster with log format 1. Each node converts its own directory when
// it starts. Node c is upgraded last, and answers in the old protocol until then.
func TestAClusterOfFormat1IsConverted(t *testing.T) {
	dirs := replica.UnpackFormat1(t, "cluster.tar.zst")
	c := cluster{newNode(t, "a"), newNode(t, "b"), newNode(t, "c")}
	listeners := map[string]string{} // by the address that the logs record
	var allUpgraded atomic.Bool
	var stored []storage.State // in the longest log
	var longest uint64
	for i, n := range c {
		n.cluster = "qiao"
		n.dir = filepath.Join(dirs, n.Name)
		n.Address = fmt.Sprintf("127.0.0.1:%d", 18101+i)
		listeners[n.Address] = n.listener.Addr().String()
		n.dial = func(ctx context.Context, network, address string) (net.Conn, error) {
			if address == c[2].Address && !allUpgraded.Load() {
				return format1Node(), nil
			}
			return new(net.Dialer).DialContext(ctx, network, listeners[address])
		}
		found, err := replica.Read(t.Context(), n.dir, nil)
		require.NoError(t, err)
		require.Equal(t, "qiao data directory 1", found.Format)
		if found.Last > longest {
			longest = found.Last
			stored = scanAll(t, found.State.Scan)
		}
	}
	require.NotEmpty(t, stored)

	for _, n := range c[:2] {
		n.start(c.members()...)
	}
	eventually(t, "node a says what to do about node c", func() bool {
		return strings.Contains(fmt.Sprint(c[0].get().Away()["c"]), "node c runs a release of Qiao that is too old: stop all nodes")
	})
	allUpgraded.Store(true)
	c[2].start(c.members()...)
	c.awaitVoters(t, 3)
	leader := c.leader(t)
	last := leader.get().Role().Applied
	for _, n := range c {
		eventually(t, n.Name+" has applied the log", func() bool { return n.get().Role().Applied >= last })
		require.Equal(t, stored, scanAll(t, n.get().ScanApplied), n.Name)
	}

	leader.stop()
	apply(t, c, 1)
	require.Len(t, scanAll(t, c.leader(t).get().ScanApplied), len(stored)+1)
}

// format1Node returns a connection that refuses the handshake as a node with log format 1 does.
func format1Node() net.Conn {
	ours, theirs := net.Pipe()
	go func() {
		defer theirs.Close()
		_, _ = bufio.NewReader(theirs).ReadString('\n')
		_, _ = fmt.Fprintln(theirs, `refused: it speaks version "2" of the protocol between nodes, this one version 1`)
	}()
	return ours
}

func scanAll(t *testing.T, scan func(context.Context, int64, func(storage.State) bool) error) (all []storage.State) {
	t.Helper()
	require.NoError(t, scan(t.Context(), 0, func(s storage.State) bool {
		all = append(all, s)
		return true
	}))
	return all
}
