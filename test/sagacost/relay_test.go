//go:build unix

package sagacost

import (
	"bytes"
	"context"
	"io"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// relay is a TCP proxy on the loopback interface that simulates network latency and counts round trips.
//
// A round trip begins when the client sends for the first time, or sends after it has received data from the server.
// Pipelined requests therefore count as one round trip. The TCP handshake is neither delayed nor counted.
type relay struct {
	listener net.Listener
	delay    atomic.Int64 // a time.Duration

	mu    sync.Mutex
	links []*link // includes closed connections, whose round trips still count
}

// link is the state of one relayed connection.
type link struct {
	// inRequest is true if the client has sent data since the server last did.
	inRequest  atomic.Bool
	roundTrips atomic.Int64
}

// traffic is the number of round trips through a relay during a measurement.
type traffic struct {
	total   int // on all connections
	busiest int // on the connection with the most round trips
}

// startRelay starts a relay to a server, initially without delay. The relay stops when the test ends.
func startRelay(t testing.TB, network, address string) *relay {
	t.Helper()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	r := &relay{listener: listener}
	// The test's own context ends before its cleanups run, and some cleanups still need the database.
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() {
		for {
			client, err := listener.Accept()
			if err != nil {
				return
			}
			running.Go(func() { r.serve(ctx, client, network, address) })
		}
	})
	t.Cleanup(func() {
		_ = listener.Close()
		cancel()
		running.Wait()
	})
	return r
}

func (r *relay) address() string { return r.listener.Addr().String() }

// setDelay sets the time added to each round trip, also on connections that are already open.
func (r *relay) setDelay(delay time.Duration) { r.delay.Store(int64(delay)) }

// count returns the round trips that begin while f runs.
func (r *relay) count(f func()) traffic {
	before := r.roundTrips()
	f()
	var result traffic
	for i, n := range r.roundTrips() {
		if i < len(before) {
			n -= before[i]
		}
		result.total += n
		result.busiest = max(result.busiest, n)
	}
	return result
}

// roundTrips returns the count of each connection, in the order in which the connections were opened.
func (r *relay) roundTrips() []int {
	r.mu.Lock()
	defer r.mu.Unlock()
	counts := make([]int, len(r.links))
	for i, l := range r.links {
		counts[i] = int(l.roundTrips.Load())
	}
	return counts
}

// serve relays one connection until either side closes it or ctx ends.
func (r *relay) serve(ctx context.Context, client net.Conn, network, address string) {
	defer client.Close()
	server, err := new(net.Dialer).DialContext(ctx, network, address)
	if err != nil {
		return
	}
	closeBoth := func() {
		_ = client.Close()
		_ = server.Close()
	}
	stop := context.AfterFunc(ctx, closeBoth)
	defer stop()

	l := &link{}
	r.mu.Lock()
	r.links = append(r.links, l)
	r.mu.Unlock()

	// The whole delay is added to responses. Reading continues while earlier responses wait in the queue, so their
	// delays overlap and do not limit throughput.
	responses := make(chan response, 1024)
	var copying sync.WaitGroup
	copying.Go(func() {
		defer close(responses)
		r.queueResponses(server, responses)
	})
	copying.Go(func() {
		defer closeBoth()
		l.deliverResponses(responses, client)
	})
	l.forwardRequests(client, server)
	closeBoth()
	copying.Wait()
}

// response is a piece of the server's output, with the time at which the client should receive it.
type response struct {
	data []byte
	due  time.Time
}

const readBufferSize = 64 << 10

func (l *link) forwardRequests(client io.Reader, server io.Writer) {
	buffer := make([]byte, readBufferSize)
	for {
		n, err := client.Read(buffer)
		if err != nil {
			return
		}
		if !l.inRequest.Swap(true) {
			l.roundTrips.Add(1)
		}
		if _, err := server.Write(buffer[:n]); err != nil {
			return
		}
	}
}

func (r *relay) queueResponses(server io.Reader, responses chan<- response) {
	buffer := make([]byte, readBufferSize)
	for {
		n, err := server.Read(buffer)
		if err != nil {
			return
		}
		responses <- response{bytes.Clone(buffer[:n]), time.Now().Add(time.Duration(r.delay.Load()))}
	}
}

func (l *link) deliverResponses(responses <-chan response, client io.Writer) {
	for next := range responses {
		time.Sleep(time.Until(next.due)) // the simulated latency
		// Clear the flag before the write, because the client may send its next request immediately.
		l.inRequest.Store(false)
		// A failed write means that the client is gone. forwardRequests notices that too, and ends the connection.
		_, _ = client.Write(next.data)
	}
}

func TestRelayDelaysAndCountsRoundTrips(t *testing.T) {
	// The server answers every two bytes with one byte.
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	defer listener.Close()
	go func() {
		for {
			conn, err := listener.Accept()
			if err != nil {
				return
			}
			go func() {
				defer conn.Close()
				request := make([]byte, 2)
				for {
					if _, err := io.ReadFull(conn, request); err != nil {
						return
					}
					_, _ = conn.Write(request[:1])
				}
			}()
		}
	}()
	const delay = 5 * time.Millisecond
	r := startRelay(t, "tcp", listener.Addr().String())
	r.setDelay(delay)
	dial := func() net.Conn {
		conn, err := net.Dial("tcp", r.address())
		require.NoError(t, err)
		t.Cleanup(func() { _ = conn.Close() })
		return conn
	}
	exchange := func(conn net.Conn, times int) {
		for range times {
			began := time.Now()
			for _, part := range []string{"a", "b"} { // two writes without a response between them are one round trip
				_, err := io.WriteString(conn, part)
				require.NoError(t, err)
			}
			_, err := io.ReadFull(conn, make([]byte, 1))
			require.NoError(t, err)
			require.GreaterOrEqual(t, time.Since(began), delay)
		}
	}

	first := dial()
	exchange(first, 4)
	counted := r.count(func() {
		exchange(first, 2)
		second := dial()
		exchange(second, 3)
		require.NoError(t, second.Close())
	})
	require.Equal(t, traffic{total: 5, busiest: 3}, counted)
}
