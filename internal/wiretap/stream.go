package wiretap

import (
	"errors"
	"fmt"

	"github.com/qiao-tx/qiao/protocol/frame"
	"github.com/qiao-tx/qiao/protocol/rpc"
)

// Errors that Piece.Err can wrap.
var (
	// ErrTruncated means that the stream ends, or has a gap, in the middle of a frame.
	ErrTruncated = errors.New("the frame is cut short")
	// ErrForeign means that the stream does not begin with a frame, so it carries a different protocol.
	ErrForeign = errors.New("another protocol")
	// ErrLost means that the start of the next frame is unknown, so the rest of the stream is ignored.
	ErrLost = errors.New("what follows cannot be read")
)

// Piece is one frame of a stream, or an error that was found in place of a frame.
type Piece struct {
	// Offset is the position of the frame or the invalid data, in bytes from the start of the stream. The offset in an
	// *rpc.FrameError within Err is relative to this position.
	Offset int64
	// Frame holds the bytes of one whole frame. It is valid only until the next call of a method of the Stream.
	Frame []byte
	Err   error
}

// Stream splits the bytes of one direction of a connection into frames. The zero value is ready for the first bytes of
// a connection.
type Stream struct {
	inspector rpc.Inspector
	buf       []byte // the start of an incomplete frame
	offset    int64  // the position of buf in the stream
	state     streamState
}

// streamState describes how a Stream treats its next bytes.
type streamState uint8

const (
	stateFresh     streamState = iota // no frame has been read yet
	stateReading                      // frames have been read, and buf starts at a frame boundary
	stateSearching                    // after a gap, waiting for a Feed that starts with a frame
	stateLost                         // the rest of the stream is ignored
)

// Feed adds the next bytes of the stream, and calls emit for each frame that they complete.
func (s *Stream) Feed(b []byte, emit func(Piece)) {
	if s.state == stateSearching && len(s.buf) == 0 && !beginsFrame(b) {
		s.offset += int64(len(b))
		return
	}
	if s.state == stateLost {
		s.offset += int64(len(b))
		return
	}
	s.buf = append(s.buf, b...)
	rest := s.buf
	for len(rest) > 0 {
		n, err := s.inspector.Cut(rest)
		if err != nil {
			s.discardInvalid(rest, err, emit)
			return
		}
		if n == 0 {
			break
		}
		s.state = stateReading
		emit(Piece{Offset: s.offset, Frame: rest[:n]})
		s.offset += int64(n)
		rest = rest[n:]
	}
	s.buf = append(s.buf[:0], rest...)
}

// beginsFrame reports whether b may be the start of a frame: it is long enough for a header, and begins with the
// protocol's magic number.
func beginsFrame(b []byte) bool {
	return len(b) >= frame.HeaderLen && b[0] == 0xda && b[1] == 0xda
}

// discardInvalid discards bytes that cannot be parsed. Unless the stream is searching for a frame after a gap, it reports the
// error and ignores the rest of the stream.
func (s *Stream) discardInvalid(rest []byte, err error, emit func(Piece)) {
	switch s.state {
	case stateSearching: // the bytes only looked like a frame, so keep searching
	case stateFresh:
		emit(Piece{Offset: s.offset, Err: fmt.Errorf("%w: %w", ErrForeign, err)})
	default:
		emit(Piece{Offset: s.offset, Err: fmt.Errorf("%w; %w", err, ErrLost)})
	}
	if s.state != stateSearching {
		s.state = stateLost
	}
	s.offset += int64(len(rest))
	s.buf = nil
}

// Skip records a gap of n missing bytes, or of unknown size if n is 0. The stream then ignores input until a call of
// Feed starts with a frame header.
func (s *Stream) Skip(n int64, emit func(Piece)) {
	if s.state == stateLost {
		return
	}
	if len(s.buf) > 0 {
		emit(Piece{Offset: s.offset, Err: fmt.Errorf("%w: the bytes after its first %d are missing", ErrTruncated, len(s.buf))})
	}
	s.offset += int64(len(s.buf)) + n
	s.buf = nil
	s.state = stateSearching
}

// Close ends the stream, and reports an incomplete frame if there is one.
func (s *Stream) Close(emit func(Piece)) {
	if len(s.buf) > 0 {
		emit(Piece{Offset: s.offset, Err: fmt.Errorf("%w: %s", ErrTruncated, describeTruncation(s.buf))})
	}
	s.buf = nil
	s.state = stateLost
}

// describeTruncation describes how many bytes of an incomplete frame have arrived, for an error message.
func describeTruncation(b []byte) string {
	if len(b) >= frame.HeaderLen0 && b[2] == frame.V0 {
		return fmt.Sprintf("of a message of version 0 only %d bytes are there", len(b)-frame.HeaderLen0)
	}
	if len(b) < frame.HeaderLen {
		return fmt.Sprintf("a header has %d bytes, only %d are there", frame.HeaderLen, len(b))
	}
	n, err := frame.Length(b, frame.MaxLen)
	if err != nil {
		return err.Error()
	}
	return fmt.Sprintf("it announces %d bytes, only %d are there", n, len(b))
}
