package tunnel

import (
	"bytes"
	"context"
	"net"
	"time"
)

const (
	// windowSize is the maximum number of unacknowledged packets. Each has a payload of at most maxPayload bytes.
	windowSize = 16
	maxPayload = 16 << 10
	// tickInterval is the interval of a stream's timer. An acknowledgement waits up to this long for a data packet that can
	// carry it.
	tickInterval = 200 * time.Millisecond
	// retransmitTimeout is how long to wait for an acknowledgement before the first retransmission.
	retransmitTimeout = 500 * time.Millisecond
	// keepAliveInterval is how long a stream may send nothing before it sends an acknowledgement as a keep-alive.
	keepAliveInterval = 2 * time.Second
	// peerTimeout is how long a stream may receive nothing before it considers its peer dead and ends. Until then, the
	// phase-two requests that the coordinator sends on the stream are lost.
	peerTimeout = 8 * time.Second
)

// stream is one end of a network connection that is tunnelled through a message
// broker, which may lose, duplicate and reorder packets. It copies bytes between a
// local net.Conn and the peer endpoint. Like TCP, it uses a sliding window in each
// direction, with cumulative acknowledgements and retransmission.
//
// Only the goroutine that executes run may access a stream's mutable state.
type stream struct {
	endpoint *Endpoint
	inbox    chan packet
	ended    chan struct{}
	// id identifies the stream at both ends. peer is the other endpoint's address.
	// On the dialing side, peer is the broadcast address Acceptors until one of the
	// accepting endpoints has responded.
	id, peer uint64
	target   string
	// conn is the local connection. On the accepting side it is nil until the first data arrives, which shows that the
	// dialer has chosen this acceptor.
	conn net.Conn
	dial Dialer

	unacked [][]byte // unacked holds the payloads that were sent but not yet acknowledged.
	// acked is the sequence number of unacked[0].
	acked   uint64
	retries int // retries counts the retransmissions since the last progress.
	// received holds the payloads that have arrived but are not yet written to conn, by sequence number.
	received map[uint64][]byte
	// expected is the sequence number of the next payload to write to conn.
	expected uint64
	ackOwed  int // ackOwed counts the packets that still need an acknowledgement.

	// heardAt is when the last packet arrived, and sentAt is when the last packet was sent. progressAt is when the
	// retransmission timer was last restarted.
	heardAt, sentAt, progressAt time.Time
}

// run is the stream's event loop. It returns when either side closes the connection, the peer is silent for too long,
// or ctx ends.
func (s *stream) run(ctx context.Context) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	readFromConn := make(chan []byte)
	writeToConn := make(chan []byte)
	startCopying := func() {
		context.AfterFunc(ctx, func() { _ = s.conn.Close() })
		go readChunks(ctx, s.conn, readFromConn)
		go func() {
			writeChunks(ctx, s.conn, writeToConn)
			cancel()
		}()
	}
	if s.conn != nil {
		startCopying()
	}

	ticker := time.NewTicker(tickInterval)
	defer ticker.Stop()
	s.heardAt = time.Now()
	s.onTick()
	for time.Since(s.heardAt) < peerTimeout {
		// A nil channel disables its case in the select below. Read from conn only if the peer is known and the window
		// has room. Write to conn only if the next payload has arrived.
		outgoing := readFromConn
		if s.peer == Acceptors || len(s.unacked) == windowSize {
			outgoing = nil
		}
		incoming := writeToConn
		next, ready := s.received[s.expected]
		if !ready {
			incoming = nil
		} else if s.conn == nil {
			var err error
			s.conn, err = s.dial(ctx)
			if err != nil {
				return
			}
			startCopying()
		}

		select {
		case chunk := <-outgoing:
			s.sendData(chunk)
		case incoming <- next:
			delete(s.received, s.expected)
			s.expected++
			s.ackOwed++
			if s.ackOwed >= windowSize/2 {
				s.send(kindAck, 0, nil)
			}
		case p := <-s.inbox:
			if p.Kind == kindReset && p.From == s.peer {
				return
			}
			s.receive(p)
		case <-ticker.C:
			s.onTick()
		case <-ctx.Done():
			return
		}
	}
}

// receive processes a packet's acknowledgement, and buffers its payload.
func (s *stream) receive(p packet) {
	if s.peer == Acceptors && p.Kind == kindAck {
		s.peer = p.From // The first acceptor that responds becomes the peer.
	}
	if p.From != s.peer {
		if p.Kind == kindAck { // Another acceptor responded first. Make this one drop its stream.
			s.endpoint.reset(p.From, s.id)
		}
		return
	}
	s.heardAt = time.Now()

	acksNewPackets := p.Ack > s.acked && p.Ack-s.acked <= uint64(len(s.unacked))
	if acksNewPackets {
		s.unacked = s.unacked[p.Ack-s.acked:]
		s.acked = p.Ack
		s.progressAt = s.heardAt
		s.retries = 0
	}

	switch {
	case p.Kind == kindOpen, p.Kind == kindData && p.Seq < s.expected:
		s.ackOwed++ // The packet is a duplicate, so our last acknowledgement may have been lost.
	case p.Kind == kindData && p.Seq-s.expected < windowSize:
		s.received[p.Seq] = p.payload
	}
}

// onTick sends whichever packet is due: an open request, a retransmission, or an acknowledgement, which also serves as
// the keep-alive.
func (s *stream) onTick() {
	switch {
	case s.peer == Acceptors:
		if time.Since(s.sentAt) >= s.retransmitAfter() {
			s.send(kindOpen, 0, []byte(s.target))
			s.retries++
		}
	case len(s.unacked) > 0 && time.Since(s.progressAt) >= s.retransmitAfter():
		// Retransmit only the oldest packet, to avoid flooding a slow broker. The peer buffers the later packets.
		s.send(kindData, s.acked, s.unacked[0])
		s.retries++
		s.progressAt = s.sentAt
	case s.ackOwed > 0 || time.Since(s.sentAt) >= keepAliveInterval:
		s.send(kindAck, 0, nil)
	}
}

// retransmitAfter returns the current retransmission timeout. It backs off exponentially, because retransmissions make
// an overloaded broker even slower.
func (s *stream) retransmitAfter() time.Duration {
	const maxDoublings = 2
	return retransmitTimeout << min(s.retries, maxDoublings)
}

func (s *stream) sendData(chunk []byte) {
	s.send(kindData, s.acked+uint64(len(s.unacked)), chunk)
	s.unacked = append(s.unacked, chunk)
	if len(s.unacked) == 1 {
		s.progressAt = s.sentAt
	}
}

func (s *stream) send(kind uint8, seq uint64, payload []byte) {
	s.endpoint.send(header{Kind: kind, To: s.peer, Stream: s.id, Seq: seq, Ack: s.expected}, payload)
	s.ackOwed = 0
	s.sentAt = time.Now()
}

// readChunks reads from conn and sends the data to chunks. It sends an empty chunk when conn ends.
func readChunks(ctx context.Context, conn net.Conn, chunks chan<- []byte) {
	buffer := make([]byte, maxPayload)
	for {
		n, err := conn.Read(buffer)
		if n == 0 && err == nil {
			continue
		}
		select {
		case chunks <- bytes.Clone(buffer[:n]):
		case <-ctx.Done():
			return
		}
		if n == 0 {
			return
		}
	}
}

// writeChunks writes chunks to conn until it receives an empty chunk. After a write error, it discards the remaining
// chunks instead of ending the stream. The last bytes in the other direction, such as the reason for a refusal, must
// still be delivered.
func writeChunks(ctx context.Context, conn net.Conn, chunks <-chan []byte) {
	writeFailed := false
	for {
		select {
		case chunk := <-chunks:
			if len(chunk) == 0 {
				return
			}
			if writeFailed {
				continue
			}
			if _, err := conn.Write(chunk); err != nil {
				writeFailed = true
			}
		case <-ctx.Done():
			return
		}
	}
}
