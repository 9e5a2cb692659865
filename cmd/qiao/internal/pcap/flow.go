package pcap

import (
	"bytes"
	"errors"
	"io"
	"net/netip"
	"slices"
	"time"
)

// These constants limit the number and total size of the segments that a flow buffers while an earlier segment is
// missing. Beyond either limit, the missing segment is assumed not to have been captured.
const (
	maxWaiting      = 1024
	maxWaitingBytes = 16 << 20
)

// Data is the next piece of the byte stream in one direction of a connection.
type Data struct {
	At       time.Time
	From, To netip.AddrPort
	// Start is true if this is the first Data of a connection whose beginning was captured. Bytes may be empty.
	Start bool
	// Gap is true if bytes before this piece were not captured.
	Gap bool
	// Missing is the number of those bytes, if it is known.
	Missing int64
	// Bytes is the payload. It is valid only until the next Data is emitted.
	Bytes []byte
	// End is true if this is the last Data in this direction.
	End bool
}

// Counts holds the numbers of packets in a capture file.
type Counts struct {
	// Packets is the total. Other is the number of skipped packets, which are IP fragments or not TCP over IP.
	Packets, Other int
}

// Read reads a capture file and calls emit with the bytes of all its TCP connections. The bytes of each direction are
// emitted in order. An error wraps ErrFormat or ErrLink, or comes from r. All data read before an error is still
// emitted.
func Read(r io.Reader, emit func(Data)) (Counts, error) {
	a := assembler{emit: emit, flows: make(map[direction]*flow)}
	defer a.finish()
	f, err := openFile(r)
	if err != nil {
		return a.counts, err
	}
	for {
		p, err := f.next()
		if errors.Is(err, io.EOF) {
			return a.counts, nil
		}
		if err != nil {
			return a.counts, err
		}
		a.counts.Packets++
		b, err := stripLinkHeader(p.link, p.data)
		if err != nil {
			return a.counts, err
		}
		ip, ok := parseIP(b)
		if !ok {
			a.counts.Other++
			continue
		}
		s, ok := parseTCP(ip, p.at)
		if !ok {
			a.counts.Other++
			continue
		}
		a.add(s)
	}
}

type direction struct{ from, to netip.AddrPort }

// assembler reassembles TCP segments into one ordered byte stream for each flow.
type assembler struct {
	counts Counts
	emit   func(Data)
	flows  map[direction]*flow
	order  []*flow // open flows, oldest first
}

// flow is the reassembly state of one direction of an open connection.
type flow struct {
	direction
	at           time.Time // time of the latest segment
	started      bool      // a Data has been emitted
	sawSYN       bool      // the SYN was captured
	nextSeq      uint32    // next expected sequence number
	missingBytes int64     // number of missing bytes just before nextSeq
	// gap is true if the next Data follows missing bytes.
	gap          bool
	waiting      []segment // out-of-order segments, sorted by sequence number
	waitingBytes int       // total payload size of waiting
}

// add processes one captured segment. Sequence numbers wrap around, so they are compared by the sign of their
// difference as an int32.
func (a *assembler) add(s segment) {
	key := direction{s.from, s.to}
	f := a.flows[key]
	if s.syn {
		// A SYN begins a new flow, unless it only repeats the SYN of a flow that has emitted nothing yet.
		retransmitted := f != nil && f.nextSeq == s.seq+1 && !f.started
		if !retransmitted {
			if f != nil {
				a.end(f)
			}
			f = a.begin(key, s.seq+1)
			f.sawSYN = true
		}
		s.seq++ // a SYN consumes one sequence number
	}
	if f == nil {
		if len(s.data) == 0 { // an empty segment, such as the last ACK of an ended flow, does not begin a flow
			return
		}
		f = a.begin(key, s.seq)
	}

	f.at = s.at
	// truncatedBytes were sent, but the capture has cut them off. They still occupy
	// sequence numbers.
	payloadSize := len(s.data) + s.truncatedBytes
	ahead := int32(s.seq - f.nextSeq)
	switch {
	case ahead > 0 && payloadSize > 0:
		a.buffer(f, s)
	case ahead <= 0:
		a.deliver(f, s)
		a.deliverBuffered(f)
	}

	// A FIN ends the flow only if the stream has reached the end of the FIN's segment.
	reachedEnd := int32(s.seq+uint32(payloadSize)-f.nextSeq) <= 0
	if s.rst || (s.fin && reachedEnd) {
		a.end(f)
	}
}

func (a *assembler) begin(key direction, next uint32) *flow {
	f := &flow{direction: key, nextSeq: next}
	a.flows[key] = f
	a.order = append(a.order, f)
	return f
}

// deliver emits the payload of a segment that starts at or before f.nextSeq. It drops retransmitted bytes that were
// already emitted.
func (a *assembler) deliver(f *flow, s segment) {
	alreadyEmitted := int(f.nextSeq - s.seq)
	payloadSize := len(s.data) + s.truncatedBytes
	if alreadyEmitted >= payloadSize {
		return
	}
	if fresh := s.data[min(alreadyEmitted, len(s.data)):]; len(fresh) > 0 {
		a.emitData(f, fresh, false)
	}
	f.nextSeq = s.seq + uint32(payloadSize)
	// The bytes that the capture has cut off from this segment form a gap before the
	// next Data.
	if missing := payloadSize - max(alreadyEmitted, len(s.data)); missing > 0 {
		f.gap = true
		f.missingBytes += int64(missing)
	}
}

// emitData emits b as the flow's next Data. end marks it as the flow's last Data.
func (a *assembler) emitData(f *flow, b []byte, end bool) {
	d := Data{At: f.at, From: f.from, To: f.to, Bytes: b, End: end}
	d.Start = f.sawSYN && !f.started
	d.Gap = f.gap
	d.Missing = f.missingBytes
	if !f.sawSYN && !f.started { // the capture began in mid-connection
		d.Gap = true
	}
	f.started = true
	f.gap = false
	f.missingBytes = 0
	a.emit(d)
}

// buffer buffers a segment that arrived out of order. If the buffer exceeds its limits, it gives up on the missing bytes.
func (a *assembler) buffer(f *flow, s segment) {
	s.data = bytes.Clone(s.data)
	at, _ := slices.BinarySearchFunc(f.waiting, s, func(a, b segment) int { return int(int32(a.seq - b.seq)) })
	f.waiting = slices.Insert(f.waiting, at, s)
	f.waitingBytes += len(s.data)
	if len(f.waiting) > maxWaiting || f.waitingBytes > maxWaitingBytes {
		a.skipGap(f)
		a.deliverBuffered(f)
	}
}

// deliverBuffered emits the buffered segments that no longer have a gap before them.
func (a *assembler) deliverBuffered(f *flow) {
	for len(f.waiting) > 0 && int32(f.waiting[0].seq-f.nextSeq) <= 0 {
		s := f.waiting[0]
		f.waiting = f.waiting[1:]
		f.waitingBytes -= len(s.data)
		a.deliver(f, s)
	}
}

// skipGap gives up on the missing bytes before the first buffered segment, and records the gap.
func (a *assembler) skipGap(f *flow) {
	first := f.waiting[0].seq
	f.gap = true
	f.missingBytes += int64(first - f.nextSeq)
	f.nextSeq = first
}

// end emits the flow's buffered segments and a final Data, and removes the flow.
func (a *assembler) end(f *flow) {
	for len(f.waiting) > 0 {
		a.skipGap(f)
		a.deliverBuffered(f)
	}
	a.emitData(f, nil, true)
	delete(a.flows, f.direction)
	a.order = slices.DeleteFunc(a.order, func(other *flow) bool { return other == f })
}

// finish ends all flows, in the order in which they began.
func (a *assembler) finish() {
	for len(a.order) > 0 {
		a.end(a.order[0])
	}
}
