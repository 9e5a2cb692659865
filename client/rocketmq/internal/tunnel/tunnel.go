// Package tunnel carries network connections over a message broker that may lose, duplicate and reorder messages. A
// connection either delivers its bytes exactly once and in order, or ends. The command qiao-relay uses it to reach
// coordinators through RocketMQ.
//
// Each process has one [Endpoint]. The type stream implements the protocol of a single connection. The package neither
// encrypts nor authenticates, so run TLS through the tunnel.
package tunnel

import (
	"context"
	"encoding/binary"
	"fmt"
	"maps"
	"math/rand/v2"
	"net"
	"sync"
)

// Acceptors is the broadcast address of all endpoints that accept connections. The first acceptor to respond gets the
// connection.
const Acceptors uint64 = 0

// MaxConnections limits the number of connections of an endpoint, and thereby its memory use.
const MaxConnections = 1024

// Packet kinds. Packets of an unknown kind are ignored.
const (
	kindOpen = iota + 1 // the payload names the target
	kindData            // an empty payload ends the stream
	kindAck
	kindReset
)

// header is the fixed-size start of every packet. It is encoded in big-endian order.
type header struct {
	Kind             uint8
	From, To, Stream uint64
	// Seq is the sequence number of a data packet, starting at 0. Ack is the sequence number that the packet's sender
	// expects to receive next.
	Seq, Ack uint64
}

type packet struct {
	header
	payload []byte
}

// Dialer opens the local connection to which an accepted stream is forwarded.
type Dialer func(context.Context) (net.Conn, error)

// Endpoint is a process's end of the tunnel. It multiplexes all of the process's connections over the broker.
type Endpoint struct {
	// Address identifies the endpoint in packets. It is random, so that a restarted process does not receive the
	// packets of its predecessor.
	Address uint64

	runStream func(*stream)
	publish   func(to uint64, message []byte)
	accept    func(target string) Dialer
	resets    chan header // resets queues reset packets, so that Deliver does not have to wait for publish.

	mu      sync.Mutex
	streams map[uint64]*stream
}

// New returns an endpoint that runs until ctx ends. Pass the messages that arrive from the broker to
// [Endpoint.Deliver].
//
// publish sends a message to the endpoint with the address to. It may block for a while, and may lose the message.
//
// accept returns the Dialer for a requested target, or nil to refuse the target. An endpoint that only dials passes a
// nil accept.
func New(ctx context.Context, publish func(to uint64, message []byte), accept func(target string) Dialer) *Endpoint {
	e := &Endpoint{
		Address:   rand.Uint64() | 1, // The lowest bit is set so that the address is never Acceptors, which is 0.
		runStream: func(s *stream) { s.run(ctx) },
		publish:   publish,
		accept:    accept,
		resets:    make(chan header, windowSize),
		streams:   map[uint64]*stream{},
	}
	go func() {
		for {
			select {
			case h := <-e.resets:
				e.send(h, nil)
			case <-ctx.Done():
				return
			}
		}
	}()
	return e
}

// Dial returns a connection to target without waiting for an acceptor. If no endpoint accepts the connection, it is
// closed after a timeout.
func (e *Endpoint) Dial(target string) (net.Conn, error) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if len(e.streams) >= MaxConnections {
		return nil, fmt.Errorf("this relay has its limit of %d connections: start another one", MaxConnections)
	}
	callerEnd, streamEnd := net.Pipe()
	e.start(&stream{id: rand.Uint64(), peer: Acceptors, target: target, conn: streamEnd})
	return callerEnd, nil
}

// Deliver passes a message from the broker to its stream. It takes ownership of message. Deliver never blocks: if the
// stream's inbox is full, the message is dropped, and the sender retransmits it.
func (e *Endpoint) Deliver(message []byte) {
	var p packet
	n, err := binary.Decode(message, binary.BigEndian, &p.header)
	if err != nil {
		return
	}
	p.payload = message[n:]
	if len(p.payload) > maxPayload || p.From == Acceptors {
		return // The packet is invalid.
	}
	isOpenRequest := p.Kind == kindOpen && p.To == Acceptors && e.accept != nil
	if !isOpenRequest && p.To != e.Address {
		return // The packet is for another endpoint.
	}

	e.mu.Lock()
	defer e.mu.Unlock()
	s := e.streams[p.Stream]
	switch {
	case s != nil:
		sendOrDrop(s.inbox, p)
	case isOpenRequest && len(e.streams) < MaxConnections:
		if dial := e.accept(string(p.payload)); dial != nil {
			e.start(&stream{id: p.Stream, peer: p.From, dial: dial})
		}
	case p.Kind == kindData || p.Kind == kindAck:
		e.reset(p.From, p.Stream) // The stream is unknown here, so make the peer end it.
	}
}

// start registers s and runs it in a new goroutine. e.mu must be held.
func (e *Endpoint) start(s *stream) {
	s.endpoint = e
	s.inbox = make(chan packet, 2*windowSize)
	s.received = map[uint64][]byte{}
	s.ended = make(chan struct{})
	e.streams[s.id] = s
	go func() {
		defer close(s.ended)
		e.runStream(s)
		if s.peer != Acceptors {
			s.send(kindReset, 0, nil)
		}
		e.mu.Lock()
		defer e.mu.Unlock()
		delete(e.streams, s.id)
	}()
}

// Wait blocks until the current connections have ended and a reset has been sent to each peer. Call it before exiting,
// so that clients reconnect at once instead of waiting for a timeout.
func (e *Endpoint) Wait() {
	e.mu.Lock()
	streams := maps.Clone(e.streams)
	e.mu.Unlock()
	for _, s := range streams {
		<-s.ended
	}
}

// reset queues a packet that asks peer to end the stream. It does not block.
func (e *Endpoint) reset(peer, stream uint64) {
	sendOrDrop(e.resets, header{Kind: kindReset, To: peer, Stream: stream})
}

func (e *Endpoint) send(h header, payload []byte) {
	h.From = e.Address
	message, _ := binary.Append(nil, binary.BigEndian, h) // Append cannot fail, because a header has a fixed size.
	e.publish(h.To, append(message, payload...))
}

// sendOrDrop sends value to queue, or drops it if the queue is full.
func sendOrDrop[T any](queue chan<- T, value T) {
	select {
	case queue <- value:
	default:
	}
}
