package rpc

import (
	"bufio"
	"bytes"
	"fmt"
	"io"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/frame"
	"github.com/qiao-tx/qiao/protocol/native"
)

// readFrame0 reads and dispatches one frame of version 0.
//
// With the seata codec, such a frame has no length field, so its end can be found only by decoding it. readFrame0
// therefore tries to decode the body as the bytes arrive. Each failed attempt reports the minimum number of missing
// bytes, so there is at most one attempt for each field.
func (c *Conn) readFrame0(r *bufio.Reader) error {
	header, err := peekHeader(r, frame.HeaderLen0)
	if err != nil {
		return err
	}
	f, bodyLen, err := frame.Header0(header)
	if err != nil {
		return err
	}
	if bodyLen != frame.Unmeasured {
		return c.dispatchNext(r, frame.HeaderLen0+bodyLen)
	}
	for {
		buffered, err := r.Peek(r.Buffered())
		if err != nil {
			return toUnexpectedEOF(err)
		}
		frameLen, complete, err := measure0(&f, buffered)
		switch {
		case err != nil:
			return &BodyError{Type: protocol.TypeCode(f.TypeCode), Codec: f.Codec, RequestID: f.ID, Err: err}
		case frameLen > c.options.MaxFrame:
			return fmt.Errorf("%w: %d bytes or more, at most %d are allowed", frame.ErrTooLarge, frameLen, c.options.MaxFrame)
		case complete:
			return c.dispatchNext(r, frameLen)
		case frameLen > r.Size():
			return c.readLarge0(r, &f, frameLen)
		}
		// So far, frameLen is only a lower bound. Wait until that many bytes have arrived, and try again.
		if _, err := r.Peek(frameLen); err != nil {
			return toUnexpectedEOF(err)
		}
	}
}

// measure0 determines the length of the version 0 frame at the start of b. If b holds the whole frame, complete is true
// and n is the frame's length. Otherwise n is a lower bound for that length.
func measure0(f *frame.Frame, b []byte) (n int, complete bool, err error) {
	m, n, err := native.Next(protocol.TypeCode(f.TypeCode), b[frame.HeaderLen0:])
	if err != nil {
		return 0, false, err
	}
	if m == nil {
		return len(b) + n, false, nil
	}
	return frame.HeaderLen0 + n, true, nil
}

// readLarge0 continues readFrame0 for a frame of at least n bytes, which does not fit into r's buffer.
func (c *Conn) readLarge0(r *bufio.Reader, f *frame.Frame, n int) error {
	var large bytes.Buffer // grows as data arrives, so a false length cannot cause a large allocation
	for {
		if n > c.options.MaxFrame {
			return fmt.Errorf("%w: %d bytes or more, at most %d are allowed", frame.ErrTooLarge, n, c.options.MaxFrame)
		}
		if _, err := io.CopyN(&large, r, int64(n-large.Len())); err != nil {
			return toUnexpectedEOF(err)
		}
		atLeast, complete, err := measure0(f, large.Bytes())
		switch {
		case err != nil:
			return &BodyError{Type: protocol.TypeCode(f.TypeCode), Codec: f.Codec, RequestID: f.ID, Err: err}
		case complete:
			return c.dispatch(large.Bytes())
		}
		n = atLeast
	}
}
