package appbench

import (
	"bytes"
	"context"
	"net"
	"sync"
	"sync/atomic"
	"time"
)

// Network is a simulated network between one client and its servers. Proxies on the loopback add a delay to each round
// trip, and count the round trips that follow one another.
type Network struct {
	// afterClose is context.AfterFunc for the context that close ends.
	afterClose func(func()) (stop func() bool)
	close      func()
	running    sync.WaitGroup
	delay      atomic.Int64

	mu    sync.Mutex
	trips int
	// In lockstep, answers are delivered together: round is when, and as which trip.
	lockstep bool
	round    arrival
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

// Trips is a logical clock: an answer sets it to one more than it was when the request left. So requests that are in
// flight together count once. The difference across a call is never less than the round trips that the call waited for,
// and is more only if other traffic overtook it, or if concurrent requests left further apart than the delay.
func (n *Network) Trips() int { return n.advance(0) }

func (n *Network) advance(to int) int {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.trips = max(n.trips, to)
	return n.trips
}

// Proxy returns a TCP address that leads to a server, which is named as for net.Dial.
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

// answer is data on its way to the client.
type answer struct {
	data []byte
	arrival
}

type arrival struct {
	due  time.Time
	trip int
}

// setLockstep makes Trips count rounds of answers. That also counts a chain that leads through a server from one caller
// to another, as when a commit frees a lock: the waiter's request has left long before, so its answer would not count.
func (n *Network) setLockstep(on bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.lockstep = on
}

// schedule returns the arrival of an answer that leaves its server now, to a request that left when Trips was asked.
func (n *Network) schedule(asked int) arrival {
	n.mu.Lock()
	defer n.mu.Unlock()
	now := time.Now()
	due := now.Add(time.Duration(n.delay.Load()))
	if !n.lockstep {
		return arrival{due, asked + 1}
	}
	if !now.Before(n.round.due) {
		n.round = arrival{due, max(n.trips, n.round.trip) + 1}
	}
	return n.round
}

// serve puts the whole delay on the way back. The client cannot tell, and one timer is more precise than two.
func (n *Network) serve(client net.Conn, network, address string) {
	defer client.Close()
	var asked atomic.Int64
	asked.Store(int64(n.Trips())) // a server may speak first
	server, err := net.DialTimeout(network, address, 10*time.Second)
	if err != nil {
		return
	}
	defer n.afterClose(func() { _, _ = client.Close(), server.Close() })()
	n.running.Go(func() {
		defer server.Close()
		readAll(client, func(data []byte) {
			asked.Store(int64(n.Trips()))
			_, _ = server.Write(data) // its reader sees the error too
		})
	})
	answers := make(chan answer, 1024)
	n.running.Go(func() {
		defer close(answers)
		readAll(server, func(data []byte) {
			answers <- answer{bytes.Clone(data), n.schedule(int(asked.Load()))}
		})
	})
	for a := range answers {
		<-time.After(time.Until(a.due))
		n.advance(a.trip)
		_, _ = client.Write(a.data)
	}
}

func readAll(conn net.Conn, use func([]byte)) {
	buffer := make([]byte, 32<<10)
	for {
		n, err := conn.Read(buffer)
		if err != nil {
			return
		}
		use(buffer[:n])
	}
}
