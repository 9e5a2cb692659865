package main

import (
	"bytes"
	"io"
	"net"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/protocol"
)

const undeliverable = "an entry that reaches no follower"

// lossyWriter fails if the data contains undeliverable, which closes its connection. Heartbeats still pass, on the next
// connection.
type lossyWriter struct{ io.Writer }

func (w lossyWriter) Write(p []byte) (int, error) {
	if bytes.Contains(p, []byte(undeliverable)) {
		return 0, net.ErrClosed
	}
	return w.Writer.Write(p)
}

// startLossyProxy forwards connections through a lossyWriter.
func startLossyProxy(t *testing.T, from, to string) {
	l, err := net.Listen("tcp", from)
	require.NoError(t, err)
	t.Cleanup(func() { _ = l.Close() })
	forward := func(in net.Conn) {
		defer in.Close()
		out, err := net.Dial("tcp", to)
		if err != nil {
			return
		}
		defer out.Close()
		go func() { _, _ = io.Copy(in, out) }()
		_, _ = io.Copy(lossyWriter{out}, in)
	}
	go func() {
		for in, err := l.Accept(); err == nil; in, err = l.Accept() {
			go forward(in)
		}
	}()
}

func TestALeaderThatCannotCommitStopsAtTheFirstSignal(t *testing.T) {
	testenv.Integration(t)
	t.Parallel()
	c := newCluster(t)
	for node := range strings.SplitSeq(c.nodes, ",") {
		name, address, _ := strings.Cut(node, "=")
		c.extraFlags = []string{"--listen", "127.0.0.1:0", "--drain-timeout", "1h", "--cluster-election-timeout", "1s"}
		c.start(name)
		startLossyProxy(t, address, c.running[name].address)
	}
	c.awaitCaughtUp()
	name, _ := c.leader()
	leader := c.running[name]
	client := leader.client(testDatabase)
	// Build up a large backlog of entries. If a follower lacked fewer entries, the leader would transfer its leadership
	// to it. The loop also ends if the node loses its leadership, for example because the machine stalls.
	for s := leader.standing(); s.Leader == name && s.Last < s.Applied+1100; s = leader.standing() {
		go func() {
			_, _ = client.conn.Call(t.Context(), &protocol.GlobalBegin{Name: undeliverable, TimeoutMillis: 600_000}, nil)
		}()
		time.Sleep(time.Millisecond) // so that each begin gets a separate log entry
	}
	leader.signal(syscall.SIGTERM)
	leader.exitCode()
	require.Contains(t, leader.stderr.String(), "msg=stopped")
}

func TestDoctorReportsRefusedBegins(t *testing.T) {
	t.Parallel()
	p := startServerProcess(t, t.TempDir(), "--disk-reserve-mib", "1000000000")
	client := p.client(testDatabase)
	require.Eventually(t, func() bool {
		refusal := call[*protocol.GlobalBeginResult](client, &protocol.GlobalBegin{TimeoutMillis: 1000})
		out, err := command("doctor", "--server", p.address)
		return err != nil && strings.Contains(out, `ago, of "app": `+refusal.Message[:20])
	}, serverPatience, 10*time.Millisecond)
}
