package rpc

import (
	"errors"
	"fmt"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/codec"
	"github.com/qiao-tx/qiao/protocol/compress"
	"github.com/qiao-tx/qiao/protocol/frame"
)

// The offsets of the header fields to which a FrameError can point. Package frame documents the layout.
const (
	versionOffset     = 2
	frameLenOffset    = 3
	messageTypeOffset = 9
	codecOffset       = 10
	compressorOffset  = 11
)

// Header holds all the information in a frame other than its message.
type Header struct {
	Version     byte
	MessageType byte
	Codec       byte
	Compressor  byte
	// Names is the Java package of the class names in the body, if the codec sends such names.
	Names codec.Names
	// ID is the request id. It has 64 bits in version 0 frames, and 32 bits otherwise.
	ID int64
	// Head is the head map, nil when there is none.
	Head map[string]string
}

// FrameError describes a frame that cannot be decoded, and the position of the problem.
type FrameError struct {
	// Offset is the position in bytes from the start of the frame. For an error inside a compressed body, it is the
	// position at which the body starts.
	Offset int
	// Err wraps ErrCodec, ErrMessageType, or an error from package frame, package compress or the codec.
	Err error
}

func (e *FrameError) Error() string { return e.Err.Error() }

func (e *FrameError) Unwrap() error { return e.Err }

// Inspector decodes and encodes frames in the same way as a Conn, but without a connection. It is meant for tools such
// as `qiao frame`. The zero value is ready to use. An Inspector is not safe for concurrent use.
type Inspector struct {
	compressors compress.Pool
}

// Cut returns the length of the first frame in b, or 0 if that frame is incomplete. An error is a *FrameError.
func (i *Inspector) Cut(b []byte) (int, error) {
	if len(b) >= frame.VersionLen && b[versionOffset] == frame.V0 {
		return cut0(b)
	}
	if len(b) < frame.HeaderLen {
		// Even an incomplete header can show that the input belongs to another protocol.
		if len(b) >= 2 && (b[0] != 0xda || b[1] != 0xda) {
			return 0, &FrameError{0, fmt.Errorf("%w: it begins with %#02x%02x instead of 0xdada", frame.ErrMagic, b[0], b[1])}
		}
		return 0, nil
	}
	n, err := frame.Length(b, frame.MaxLen)
	if err != nil {
		return 0, &FrameError{headerOffset(err, len(b)), err}
	}
	return lengthIfComplete(n, len(b)), nil
}

// cut0 implements Cut for version 0.
func cut0(b []byte) (int, error) {
	if _, err := frame.VersionOf(b); err != nil {
		return 0, &FrameError{headerOffset(err, len(b)), err}
	}
	if len(b) < frame.HeaderLen0 {
		return 0, nil
	}
	f, bodyLen, err := frame.Header0(b)
	if err != nil {
		return 0, &FrameError{headerOffset(err, len(b)), err}
	}
	if bodyLen != frame.Unmeasured {
		return lengthIfComplete(frame.HeaderLen0+bodyLen, len(b)), nil
	}

	// The header has no length, so the end of the body must be found by decoding it.
	n, complete, err := measure0(&f, b)
	switch {
	case err != nil:
		return 0, &FrameError{frame.HeaderLen0, err}
	case n > frame.MaxLen:
		return 0, &FrameError{frame.HeaderLen0, fmt.Errorf("%w: %d bytes or more, at most %d are allowed", frame.ErrTooLarge, n, frame.MaxLen)}
	case !complete:
		return 0, nil
	}
	return n, nil
}

// lengthIfComplete returns frameLen if at least that many bytes are available, and 0 otherwise.
func lengthIfComplete(frameLen, available int) int {
	if frameLen > available {
		return 0
	}
	return frameLen
}

// Decode decodes b, which must hold exactly one frame. For a heartbeat request or response, the message is a
// *protocol.Heartbeat. An error is a *FrameError.
func (i *Inspector) Decode(b []byte) (Header, protocol.Message, error) {
	f, err := frame.Decode(b)
	if err != nil {
		return Header{}, nil, &FrameError{headerOffset(err, len(b)), err}
	}
	h := Header{
		Version: f.Version, MessageType: f.MessageType,
		Codec: f.Codec, Compressor: f.Compressor, ID: int64(f.ID), Head: f.Head,
	}
	if f.Version == frame.V0 {
		h.ID = int64(f.IDHigh)<<32 | int64(uint32(f.ID))
	}
	if isHeartbeat(f.MessageType) {
		return h, new(protocol.Heartbeat), nil
	}
	if f.MessageType > frame.HeartbeatResponse {
		return h, nil, &FrameError{messageTypeOffset, fmt.Errorf("%w: %d", ErrMessageType, f.MessageType)}
	}
	bodies := bodyReader{compressors: &i.compressors, limit: frame.MaxLen}
	m, names, err := bodies.decode(&f)
	h.Names = names
	if err != nil {
		return h, nil, &FrameError{bodyOffset(&f, len(b), err), err}
	}
	return h, m, nil
}

// Append encodes a frame with the header h and the message m, and appends it to dst. On failure it returns dst
// unchanged. The error may wrap ErrCodec, ErrMessageType, or an error from the codec or from package frame.
func (i *Inspector) Append(dst []byte, h *Header, m protocol.Message) ([]byte, error) {
	f := frame.Frame{
		Version: h.Version, MessageType: h.MessageType, Codec: h.Codec, Compressor: h.Compressor, ID: int32(h.ID), Head: h.Head,
	}
	if f.Version == frame.V0 {
		f.IDHigh = int32(h.ID >> 32)
	} else if int64(f.ID) != h.ID {
		return dst, fmt.Errorf("request id %d: want one of 32 bits in frames of version %d", h.ID, h.Version)
	}
	if f.MessageType > frame.HeartbeatResponse {
		return dst, fmt.Errorf("%w: %d: want 0 (request), 1 (response), 2 (one-way request), 3 (ping) or 4 (pong)", ErrMessageType, f.MessageType)
	}
	_, isHeartbeatMessage := m.(*protocol.Heartbeat)
	if isHeartbeatMessage != isHeartbeat(f.MessageType) {
		return dst, fmt.Errorf("%w: %d does not go with a %v: 3 (ping) and 4 (pong) are those of heartbeats", ErrMessageType, f.MessageType, m.TypeCode())
	}
	if !isHeartbeatMessage {
		var err error
		if f.Version == frame.V0 && f.Codec == CodecSeata {
			f.TypeCode = int16(m.TypeCode())
		}
		f.Body, err = encodeAndCompress(&i.compressors, f.Version, encoding{f.Codec, f.Compressor, h.Names}, m)
		if err != nil {
			return dst, err
		}
	}
	return frame.Append(dst, &f)
}

// CodecName returns the name that Seata's settings use for the codec id, or "unknown".
func CodecName(id byte) string { return codecName(id) }

func isHeartbeat(messageType byte) bool {
	return messageType == frame.HeartbeatRequest || messageType == frame.HeartbeatResponse
}

// headerOffset returns the offset of the header field that err, an error from package frame, refers to. The result is
// at most n, the length of the input.
func headerOffset(err error, n int) int {
	offset := 0
	switch {
	case errors.Is(err, frame.ErrVersion):
		offset = versionOffset
	case errors.Is(err, frame.ErrLength), errors.Is(err, frame.ErrTooLarge):
		offset = frameLenOffset
	case errors.Is(err, frame.ErrHead):
		offset = frame.HeaderLen
	}
	return min(offset, n)
}

// bodyOffset returns the position in an n-byte frame of an error that occurred while decoding its body. For an
// unsupported compressor or codec, that is the header byte with its id.
func bodyOffset(f *frame.Frame, n int, err error) int {
	bodyStart := n - len(f.Body)
	var codecErr *codec.Error
	switch {
	case errors.As(err, &codecErr) && f.Compressor == compress.None:
		return bodyStart + codecErr.Offset
	case errors.Is(err, compress.ErrUnsupported):
		return compressorOffset
	case errors.Is(err, ErrCodec):
		return codecOffset
	}
	return bodyStart
}
