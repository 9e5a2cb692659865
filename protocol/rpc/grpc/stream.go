package grpc

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"strconv"
	"time"

	"golang.org/x/net/http2"

	"github.com/qiao-tx/qiao/protocol/frame"
)

// prefixLen is the size of gRPC's prefix before each message: a one-byte compression flag and a four-byte length.
const prefixLen = 5

// stream adapts one gRPC stream to a net.Conn. It converts incoming messages to version 1 Seata frames for Read, and
// converts the frames passed to Write to outgoing messages. carrier.mu guards all mutable fields except scratch.
type stream struct {
	carrier *Carrier
	id      uint32

	partial             []byte // the start of an incomplete message
	input               []byte // converted frames, waiting for Read
	readOffset          int    // the number of bytes of input that Read has returned
	pendingWindowUpdate int    // the window to give back to the client once input has been read
	inputErr            error  // the reason why no more input will arrive
	clientClosed        bool   // the client has closed its side; see endOfStream
	pendingRequests     int    // the number of requests without a response
	wasReset            bool   // the stream was reset, so no final status is sent
	closed              bool

	window int64 // the stream's send window

	scratch []byte // a buffer that only Write uses
}

// receive converts the complete messages in a DATA frame's payload, and buffers an incomplete rest. size is the amount
// of the flow-control window that the frame has used. The caller must hold carrier.mu.
func (s *stream) receive(data []byte, size int) {
	if s.inputErr != nil {
		return
	}
	s.pendingWindowUpdate += size
	if len(s.partial) > 0 {
		s.partial = append(s.partial, data...)
		data = s.partial
	}
	for len(data) >= prefixLen {
		if data[0] != 0 { // the compression flag
			s.endInput(fmt.Errorf("%w: it is compressed; use the key %s of headMap instead", errMessage, keyCompressor))
			return
		}
		messageLen := binary.BigEndian.Uint32(data[1:])
		if messageLen > maxMessageBytes {
			s.endInput(fmt.Errorf("%w: a message of %d bytes, at most %d are allowed", frame.ErrTooLarge, messageLen, maxMessageBytes))
			return
		}
		n := prefixLen + int(messageLen)
		if len(data) < n {
			break
		}
		if err := s.receiveMessage(data[prefixLen:n]); err != nil {
			s.endInput(err)
			return
		}
		data = data[n:]
	}
	if len(data) != len(s.partial) { // otherwise data is s.partial already, or both are empty
		s.partial = append(s.partial[:0], data...)
	}
	if s.readOffset == len(s.input) {
		s.replenishWindow() // Read has nothing to consume, so return the window of an incomplete message now
	}
	s.carrier.changed.Broadcast()
}

// receiveMessage converts one gRPC message to a frame, and appends the frame to s.input. The caller must hold
// carrier.mu.
func (s *stream) receiveMessage(b []byte) error {
	start := len(s.input)
	in, err := appendFrame(s.input, b)
	if err != nil {
		return err
	}
	s.input = in
	if frameType(in[start:]) == frame.Request {
		s.pendingRequests++
	}
	return nil
}

// frameType returns the message type in the header of the frame b.
func frameType(b []byte) byte {
	const messageTypeOffset = 9
	return b[messageTypeOffset]
}

// endOfStream records that the client has closed its side of the stream, as gRPC clients do after their last request.
// Read returns io.EOF only after all requests have a response, because rpc.Conn closes both directions when it sees the
// end of the input. The caller must hold carrier.mu.
func (s *stream) endOfStream() {
	s.clientClosed = true
	s.carrier.changed.Broadcast()
}

// replenishWindow sends a WINDOW_UPDATE that lets the client send more, once a quarter of the window has been used. The caller
// must hold carrier.mu.
func (s *stream) replenishWindow() {
	if s.pendingWindowUpdate < streamWindow/4 || s.inputErr != nil || s.closed {
		return
	}
	increment := uint32(s.pendingWindowUpdate)
	s.pendingWindowUpdate = 0
	s.carrier.queueFrames(func() error { return s.carrier.framer.WriteWindowUpdate(s.id, increment) })
}

// endInput records that no more input will arrive. Only the first reason is kept. The caller must hold carrier.mu.
func (s *stream) endInput(reason error) {
	if s.inputErr == nil {
		s.inputErr = reason
	}
	s.carrier.changed.Broadcast()
}

// readWouldBlock reports whether Read must wait, because it has neither data nor an error to return. The caller must
// hold carrier.mu.
func (s *stream) readWouldBlock() bool {
	hasInput := s.readOffset < len(s.input)
	finished := s.clientClosed && s.pendingRequests == 0 // see endOfStream
	return !hasInput && !finished && s.inputErr == nil && !s.closed
}

// Read reads the incoming messages as a sequence of Seata frames.
func (s *stream) Read(p []byte) (int, error) {
	c := s.carrier
	c.mu.Lock()
	defer c.mu.Unlock()
	for s.readWouldBlock() {
		c.changed.Wait()
	}
	switch {
	case s.closed:
		return 0, net.ErrClosed
	case s.readOffset < len(s.input): // return the buffered input before any error
	case s.inputErr != nil:
		return 0, s.inputErr
	case len(s.partial) > 0:
		return 0, fmt.Errorf("%w: the call ends within it", errMessage)
	default:
		return 0, io.EOF
	}
	n := copy(p, s.input[s.readOffset:])
	s.readOffset += n
	if s.readOffset == len(s.input) {
		s.input = s.input[:0]
		s.readOffset = 0
		if cap(s.input) > streamWindow {
			s.input = nil
		}
		s.replenishWindow()
	}
	return n, nil
}

// Write sends each Seata frame in p as one gRPC message. p must consist of whole frames. Write returns when the bytes
// have been passed to the operating system.
func (s *stream) Write(p []byte) (int, error) {
	for rest := p; len(rest) > 0; {
		n, err := frame.Length(rest, frame.MaxLen)
		if err != nil {
			return 0, err
		}
		if n > len(rest) {
			return 0, io.ErrShortWrite
		}
		f, err := frame.Decode(rest[:n])
		if err != nil {
			return 0, err
		}
		b := append(s.scratch[:0], 0, 0, 0, 0, 0) // the prefix, whose length is filled in below
		b = appendMessage(b, &f)
		binary.BigEndian.PutUint32(b[1:], uint32(len(b)-prefixLen))
		if err := s.send(b, f.MessageType); err != nil {
			return 0, err
		}
		s.scratch = b
		if cap(b) > maxOutgoingFrameSize {
			s.scratch = nil
		}
		rest = rest[n:]
	}
	return len(p), s.flush()
}

// send queues one message. It uses a single DATA frame if the client's limits allow that, because Java's client cannot
// read a message that is split.
func (s *stream) send(b []byte, messageType byte) error {
	c := s.carrier
	c.mu.Lock()
	defer c.mu.Unlock()
	for len(b) > 0 {
		n := int64(min(len(b), c.maxDataFrame))
		for s.mustWaitForWindow(n) {
			c.changed.Wait()
		}
		if err := s.writeError(); err != nil {
			return err
		}
		n = min(n, s.window, c.window)
		s.window -= n
		c.window -= n
		c.queueFrames(func() error { return c.framer.WriteData(s.id, false /* endStream */, b[:n]) })
		b = b[n:]
	}
	if messageType == frame.Response && s.pendingRequests > 0 {
		s.pendingRequests--
		c.changed.Broadcast()
	}
	return nil
}

// mustWaitForWindow reports whether the send windows are still too small for a DATA frame of n bytes. It returns false
// if the stream can no longer be written. The caller must hold carrier.mu.
func (s *stream) mustWaitForWindow(n int64) bool {
	c := s.carrier
	if c.err != nil || s.closed || s.wasReset {
		return false
	}
	// Wait for at most half of the initial window. A client may delay its WINDOW_UPDATE until it has read that much, so
	// waiting for more could block forever. The connection's window may still have its small default size.
	streamNeeds := min(n, max(1, c.initialWindow/2))
	connNeeds := min(streamNeeds, defaultWindow/2)
	return s.window < streamNeeds || c.window < connNeeds
}

// flush waits until all bytes queued so far have been written.
func (s *stream) flush() error {
	c := s.carrier
	c.mu.Lock()
	defer c.mu.Unlock()
	end := c.queued
	for c.sent < end {
		if err := s.writeError(); err != nil {
			return err
		}
		c.changed.Wait()
	}
	return nil
}

// writeError returns the error that prevents sending, or nil if the stream is writable. The caller must hold
// carrier.mu.
func (s *stream) writeError() error {
	switch {
	case s.closed:
		return net.ErrClosed
	case s.wasReset:
		return s.inputErr
	}
	return s.carrier.err
}

// Close ends the stream with the status OK.
func (s *stream) Close() error { return s.CloseCause(nil) }

// CloseCause ends the stream, and sends the cause to the client as a gRPC status.
func (s *stream) CloseCause(cause error) error {
	c := s.carrier
	c.mu.Lock()
	defer c.mu.Unlock()
	if s.closed {
		return nil
	}
	s.closed = true
	delete(c.streams, s.id)
	if !s.wasReset && c.err == nil {
		c.queueFrames(func() error { return s.writeTrailers(cause) })
	}
	c.changed.Broadcast()
	return nil
}

// writeTrailers queues the trailers with the stream's final status. If the client's side is still open, it also resets the
// stream. The caller must hold carrier.mu.
func (s *stream) writeTrailers(cause error) error {
	fields := []string{"grpc-status", strconv.Itoa(int(statusCodeOf(cause)))}
	if statusCodeOf(cause) != codeOK {
		fields = append(fields, "grpc-message", encodeStatusMessage(cause.Error()))
	}
	if err := s.carrier.writeHeaders(s.id, true /* endStream */, fields...); err != nil {
		return err
	}
	if s.clientClosed {
		return nil
	}
	return s.carrier.framer.WriteRSTStream(s.id, http2.ErrCodeNo)
}

// RemoteAddr returns the connection's remote address, which all its streams share.
func (s *stream) RemoteAddr() net.Addr { return s.carrier.netConn.RemoteAddr() }

// LocalAddr returns the connection's local address.
func (s *stream) LocalAddr() net.Addr { return s.carrier.netConn.LocalAddr() }

// SetDeadline is not supported, because package rpc does not use deadlines.
func (s *stream) SetDeadline(time.Time) error { return errors.ErrUnsupported }

// SetReadDeadline is not supported.
func (s *stream) SetReadDeadline(time.Time) error { return errors.ErrUnsupported }

// SetWriteDeadline is not supported.
func (s *stream) SetWriteDeadline(time.Time) error { return errors.ErrUnsupported }
