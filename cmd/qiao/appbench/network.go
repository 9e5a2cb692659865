package appbench

import (
	"bytes"
	"context"
	"net"
	"sync"
	"sync/atomic"
	"time"
)

// Network is a simulated network between one client and its servers. It consists of TCP proxies on the loopback
// interface. The proxies add a delay to each round trip, and count sequential round trips (see Trips).
type Network struct {
	// afterClose registers a function to run when the network is closed, like context.AfterFunc.
	afterClose func(func()) (stop func() bool)
	close      func()
	running    sync.WaitGroup
	delay      atomic.Int64

	mu    sync.Mutex
	trips int
	// lockstep is true while responses are delivered together, in rounds. See setLockstep.
	lockstep bool
	// round is the delivery time and trip number of the latest round.
	round arrival
}

// NewNetwork returns a network that adds delay to each round trip.
func NewNetwork(delay time.Duration) *Network {
	open, cancel := context.WithCancel(context.Background())
	n := &Network{close: cancel, afterClose: func(f func()) func() bool { return context.AfterFunc(open, f) }}
	n.SetDelay(delay)
	return n
}

// SetDelay changes the delay, and returns the previous one.
func (n *Network) SetDelay(delay time.Duration) time.Duration {
	return time.Duration(n.delay.Swap(int64(delay)))
}

// Trips returns the number of sequential round trips so far. It is a logical clock: a response advances the clock to
// one more than its value when the request was sent. Requests that are in flight together therefore count once.
//
// To measure a call, subtract the value before the call from the value after it. The difference is never less than the
// number of round trips that the call waited for. It is more only if other traffic overtook the call, or if concurrent
// requests were sent further apart than the delay.
func (n *Network) Trips() int { return n.advance(0) }

// advance raises the logical clock to at least trips, and returns its value.
func (n *Network) advance(trips int) int {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.trips = max(n.trips, trips)
	return n.trips
}

// Proxy starts a proxy for the server at network and address, which are as for net.Dial. It returns the proxy's TCP
// address.
func (n *Network) Proxy(network, address string) (string, error) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return "", err
	}
	n.afterClose(func() { _ = listener.Close() })
	n.running.Go(func() {
		for {
			client, err := listener.Accept()
			if err != nil {
				return
			}
			n.running.Go(func() { n.serve(client, network, address) })
		}
	})
	return listener.Addr().String(), nil
}

// Close ends all proxies and their connections.
func (n *Network) Close() {
	n.close()
	n.running.Wait()
}

// delayedResponse is a piece of a server's response that is waiting to be delivered to the client.
type delayedResponse struct {
	data []byte
	arrival
}

// arrival holds the time at which a response is delivered, and the value to which it advances Trips.
type arrival struct {
	due  time.Time
	trip int
}

// setLockstep turns lockstep on or off. In lockstep, responses are delivered in rounds, and Trips counts the rounds.
//
// This is needed to count a chain of events that passes through a server from one caller to another, as when a commit
// releases a lock that another caller waits for. The waiter sent its request long before, so without lockstep its
// response would not advance the clock.
func (n *Network) setLockstep(on bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.lockstep = on
}

// schedule returns the arrival of a response that the server sends now. tripsAtRequest is the value of Trips when the
// request was sent.
func (n *Network) schedule(tripsAtRequest int) arrival {
	n.mu.Lock()
	defer n.mu.Unlock()
	now := time.Now()
	due := now.Add(time.Duration(n.delay.Load()))
	if !n.lockstep {
		return arrival{due, tripsAtRequest + 1}
	}
	if !now.Before(n.round.due) { // the latest round is over, so start a new round
		n.round = arrival{due, max(n.trips, n.round.trip) + 1}
	}
	return n.round
}

// serve proxies one client connection. It applies the whole delay to the responses and none to the requests. The client
// cannot observe the difference, and one timer is more precise than two.
func (n *Network) serve(client net.Conn, network, address string) {
	defer client.Close()
	// tripsAtRequest is the value of Trips when the latest request was sent.
	var tripsAtRequest atomic.Int64
	tripsAtRequest.Store(int64(n.Trips())) // the server may send data before any request
	server, err := net.DialTimeout(network, address, 10*time.Second)
	if err != nil {
		return
	}
	unregister := n.afterClose(func() {
		_ = client.Close()
		_ = server.Close()
	})
	defer unregister()

	// Forward the requests immediately.
	n.running.Go(func() {
		defer server.Close()
		readChunks(client, func(data []byte) {
			tripsAtRequest.Store(int64(n.Trips()))
			_, _ = server.Write(data) // the goroutine that reads from server sees the error too
		})
	})

	// Queue the responses, and deliver each response when it is due.
	responses := make(chan delayedResponse, 1024)
	n.running.Go(func() {
		defer close(responses)
		readChunks(server, func(data []byte) {
			responses <- delayedResponse{bytes.Clone(data), n.schedule(int(tripsAtRequest.Load()))}
		})
	})
	for a := range responses {
		<-time.After(time.Until(a.due))
		n.advance(a.trip)
		_, _ = client.Write(a.data)
	}
}

// readChunks passes each chunk of data from conn to use, until a read fails. use must not keep the chunk.
func readChunks(conn net.Conn, use func([]byte)) {
	buffer := make([]byte, 32<<10)
	for {
		n, err := conn.Read(buffer)
		if err != nil {
			return
		}
		use(buffer[:n])
	}
}
