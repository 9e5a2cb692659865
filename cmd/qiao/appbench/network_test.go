package appbench

import (
	"io"
	"net"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func connect(t *testing.T, n *Network) (client, server net.Conn) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	defer listener.Close()
	address, err := n.Proxy("tcp", listener.Addr().String())
	require.NoError(t, err)
	client, err = net.Dial("tcp", address)
	require.NoError(t, err)
	server, err = listener.Accept()
	require.NoError(t, err)
	t.Cleanup(func() { _, _ = client.Close(), server.Close() })
	return client, server
}

func send(t *testing.T, from, to net.Conn) {
	_, err := io.WriteString(from, "text")
	require.NoError(t, err)
	got, err := io.ReadAll(io.LimitReader(to, 4))
	require.NoError(t, err)
	require.Equal(t, "text", string(got))
}

func TestOnlyConsecutiveRoundTripsAddUp(t *testing.T) {
	n := NewNetwork(time.Millisecond)
	defer n.Close()
	toA, a := connect(t, n)
	toB, b := connect(t, n)

	send(t, toA, a)
	send(t, a, toA)
	send(t, a, toA)
	require.Equal(t, 1, n.Trips(), "an answer in two parts")
	send(t, toB, b)
	send(t, b, toB)
	require.Equal(t, 2, n.Trips(), "another server afterwards")

	send(t, toA, a)
	send(t, toB, b)
	send(t, a, toA)
	send(t, b, toB)
	require.Equal(t, 3, n.Trips(), "both at once")
}

func TestInLockstepAWaitersAnswerCounts(t *testing.T) {
	n := NewNetwork(time.Millisecond)
	defer n.Close()
	n.setLockstep(true)
	toHolder, holder := connect(t, n)
	toWaiter, waiter := connect(t, n)

	send(t, toWaiter, waiter)
	send(t, toHolder, holder)
	send(t, holder, toHolder)
	send(t, toHolder, holder) // releases the lock, and gets no response
	send(t, waiter, toWaiter)
	require.Equal(t, 2, n.Trips())

	n.SetDelay(time.Hour)
	require.Equal(t, n.schedule(0), n.schedule(2), "answers that are in flight together")
}

func TestALastAnswerArrivesAfterTheDelay(t *testing.T) {
	const delay = 20 * time.Millisecond
	n := NewNetwork(delay)
	defer n.Close()
	client, server := connect(t, n)
	sent := time.Now()
	_, err := io.WriteString(server, "bye")
	require.NoError(t, err)
	require.NoError(t, server.Close())
	got, err := io.ReadAll(client)
	require.NoError(t, err)
	require.Equal(t, "bye", string(got))
	require.GreaterOrEqual(t, time.Since(sent), delay)
}
