package wiretap

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"sync"
	"time"
)

// Direction is the direction in which data passes through a Proxy.
type Direction uint8

// ToTarget is the direction from the client to the proxy's target, and FromTarget is the reverse.
const (
	ToTarget Direction = iota
	FromTarget
)

// Event is a frame that passed through a Proxy, or a change in the state of a connection.
type Event struct {
	At time.Time
	// Connection is the number of the connection, counting from 1.
	Connection int
	Direction  Direction
	// Piece is the frame that passed, or the error found in its place. It is unset if Note is not empty.
	Piece Piece
	// Note describes a change in the connection's state, such as "closed".
	Note string
}

// Proxy forwards TCP connections and reports the frames that pass through. It forwards all bytes unchanged, so a
// message that it cannot parse still reaches its receiver.
type Proxy struct {
	// Target is the host:port that each connection is forwarded to.
	Target string
	// Show is called for every event, never concurrently. It receives a message before the message is forwarded, so no
	// proxy can report a response before its request. A slow Show slows down the connections; events are never dropped.
	Show func(Event)

	mu       sync.Mutex // held while Show runs
	accepted int        // connections accepted so far; used only by the goroutine of Serve
}

// Serve forwards the connections that the listener accepts. When ctx ends, it closes all connections and returns nil.
// If the listener fails, it returns that error. The listener is closed in both cases.
func (p *Proxy) Serve(ctx context.Context, listener net.Listener) error {
	ctx, cancel := context.WithCancel(ctx)
	var running sync.WaitGroup
	defer running.Wait()
	defer cancel()
	running.Go(func() {
		<-ctx.Done()
		_ = listener.Close()
	})
	for {
		client, err := listener.Accept()
		if ctx.Err() != nil {
			if err == nil {
				_ = client.Close()
			}
			return nil
		}
		if err != nil {
			return fmt.Errorf("accept: %w", err)
		}
		p.accepted++
		c := &connection{proxy: p, number: p.accepted, client: client}
		running.Go(func() { c.forward(ctx) })
	}
}

// connection is a client's connection to the proxy, paired with the proxy's connection to the target.
type connection struct {
	proxy          *Proxy
	number         int
	client, target net.Conn
}

// forward connects to the target, and copies data in both directions until both have ended or ctx ends.
func (c *connection) forward(ctx context.Context) {
	defer c.client.Close()
	c.reportState(fmt.Sprintf("open from %s", c.client.RemoteAddr()))
	target, err := new(net.Dialer).DialContext(ctx, "tcp", c.proxy.Target)
	if ctx.Err() != nil && err != nil {
		c.reportState("closed") // Serve is stopping, so the error says nothing about the target
		return
	}
	if err != nil {
		c.reportState(fmt.Sprintf("closed: the target cannot be reached: %v", err))
		return
	}
	defer target.Close()
	c.target = target
	stop := context.AfterFunc(ctx, func() {
		_ = c.client.Close()
		_ = target.Close()
	})
	defer stop()

	var fromTarget sync.WaitGroup
	fromTarget.Go(func() { c.pipe(FromTarget, c.client, target) })
	c.pipe(ToTarget, target, c.client)
	fromTarget.Wait()
	c.reportState("closed")
}

// pipe forwards one direction of the connection until the source ends, and then closes that direction at the
// destination.
func (c *connection) pipe(d Direction, to, from net.Conn) {
	var stream Stream
	show := func(piece Piece) { c.show(Event{Direction: d, Piece: piece}) }
	buf := make([]byte, 64<<10)
	for {
		n, err := from.Read(buf)
		if n > 0 {
			stream.Feed(buf[:n], show)
			if _, writeErr := to.Write(buf[:n]); writeErr != nil {
				err = errors.Join(err, writeErr)
			}
		}
		if err == nil {
			continue
		}
		stream.Close(show)
		if halfCloser, ok := to.(interface{ CloseWrite() error }); ok && errors.Is(err, io.EOF) {
			_ = halfCloser.CloseWrite() // the opposite direction may continue
			return
		}
		_ = to.Close()
		_ = from.Close()
		return
	}
}

// reportState reports a change in the connection's state.
func (c *connection) reportState(text string) { c.show(Event{Note: text}) }

func (c *connection) show(e Event) {
	e.At = time.Now()
	e.Connection = c.number
	c.proxy.mu.Lock()
	defer c.proxy.mu.Unlock()
	c.proxy.Show(e)
}
