package rpc

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"io"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/frame"
)

// readBufferBytes is the size of a connection's read buffer. Frames that fit into the buffer are decoded in place, without a
// copy.
const readBufferBytes = 16 << 10

// read runs the reader goroutine. After the connection is closed, it fails all pending calls before it exits.
func (c *Conn) read() {
	err := c.readFrames()
	c.Close(err)
	c.failPending()
}

// readFrames reads and dispatches frames until an error occurs, and returns that error.
func (c *Conn) readFrames() error {
	r := bufio.NewReaderSize(countingReader{c}, readBufferBytes)
	readNextFrame, err := c.detectVersion(r)
	if err != nil {
		return err
	}
	for {
		if err := readNextFrame(r); err != nil {
			return err
		}
	}
}

// countingReader reads from the connection, and adds the number of bytes to Conn.bytesRead, which the ticker uses to
// detect idleness.
type countingReader struct{ c *Conn }

func (r countingReader) Read(p []byte) (int, error) {
	n, err := r.c.netConn.Read(p)
	r.c.bytesRead.Add(uint64(n))
	return n, err
}

// detectVersion waits for the start of the first frame, whose version applies to all later frames in both directions.
// It returns the function that reads frames of that version.
func (c *Conn) detectVersion(r *bufio.Reader) (func(*bufio.Reader) error, error) {
	b, err := peekHeader(r, frame.VersionLen)
	if err != nil {
		return nil, err
	}
	version, err := frame.VersionOf(b)
	if err != nil {
		return nil, err
	}
	c.version.Store(uint32(version))
	if version == frame.V0 {
		return c.readFrame0, nil
	}
	return c.readFrame, nil
}

// peekHeader returns the first n bytes of the next frame without consuming them. It distinguishes an end of the stream
// between frames from an end inside a frame.
func peekHeader(r *bufio.Reader, n int) ([]byte, error) {
	header, err := r.Peek(n)
	switch {
	case err == nil:
		return header, nil
	case len(header) > 0:
		return nil, toUnexpectedEOF(err)
	case errors.Is(err, io.EOF):
		// The text continues that of ErrClosed, in which Close wraps this error.
		return nil, fmt.Errorf("by the peer: %w", err)
	}
	return nil, err
}

// readFrame reads and dispatches one frame of version 1 or 2.
func (c *Conn) readFrame(r *bufio.Reader) error {
	header, err := peekHeader(r, frame.HeaderLen)
	if err != nil {
		return err
	}
	n, err := frame.Length(header, c.options.MaxFrame)
	if err != nil {
		return err
	}
	return c.dispatchNext(r, n)
}

// dispatchNext reads and dispatches the next frame, which is n bytes long.
func (c *Conn) dispatchNext(r *bufio.Reader, n int) error {
	if n <= r.Size() {
		b, err := r.Peek(n)
		if err != nil {
			return toUnexpectedEOF(err)
		}
		if err := c.dispatch(b); err != nil {
			return err
		}
		_, err = r.Discard(n)
		return err
	}
	var large bytes.Buffer // grows as data arrives, so a false length cannot cause a large allocation
	if _, err := io.CopyN(&large, r, int64(n)); err != nil {
		return toUnexpectedEOF(err)
	}
	return c.dispatch(large.Bytes())
}

// toUnexpectedEOF converts io.EOF to io.ErrUnexpectedEOF. It is used when the stream ends inside a frame.
func toUnexpectedEOF(err error) error {
	if errors.Is(err, io.EOF) {
		return io.ErrUnexpectedEOF
	}
	return err
}

// dispatch decodes the frame b and handles it: it responds to a heartbeat, delivers a response, or calls the handler.
// It does not retain b.
func (c *Conn) dispatch(b []byte) error {
	f, err := frame.Decode(b)
	if err != nil {
		return err
	}
	switch f.MessageType {
	case frame.Request, frame.OneWay, frame.Response: // handled below
	case frame.HeartbeatRequest:
		return c.pong(&f)
	case frame.HeartbeatResponse:
		return nil
	default:
		return fmt.Errorf("%w: %d", ErrMessageType, f.MessageType)
	}
	m, names, err := c.bodies.decodeMessage(&f)
	if err != nil {
		return err
	}
	if f.MessageType == frame.Response {
		c.deliverResponse(f.ID, Response{Message: m, Head: f.Head})
	} else if c.options.Handler != nil {
		c.options.Handler(c, Request{
			ID: f.ID, idHigh: f.IDHigh, OneWay: f.MessageType == frame.OneWay,
			Codec: f.Codec, Compressor: f.Compressor, Names: names, Head: f.Head, Message: m,
		})
	}
	return nil
}

// deliverResponse delivers a response to the call with the frame's id. A BatchResult is instead split up, and each part goes to
// the call with that part's id. A MergedResult is not split up: it is the response to a whole Merged request, with the
// results in the order of the request's parts.
func (c *Conn) deliverResponse(id int32, r Response) {
	batch, ok := r.Message.(*protocol.BatchResult)
	if !ok {
		c.resolveOrReportStray(id, r)
		return
	}
	for i, m := range batch.Messages {
		c.resolveOrReportStray(batch.IDs[i], Response{Message: m, Head: r.Head})
	}
}
