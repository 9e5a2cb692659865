package frame

import (
	"encoding/binary"
	"errors"
	"fmt"
)

// Limits of a frame, in bytes.
const (
	// HeaderLen is the length of the fixed header.
	HeaderLen = 16
	// MaxLen is the longest frame that Seata accepts.
	MaxLen = 8 << 20
	// MaxHeadLen is the maximum combined length of the header and the head map. Seata reads that length as a signed
	// 16-bit number.
	MaxHeadLen = 1<<15 - 1
)

// Frame versions. The first frame on a connection sets the version for both directions.
const (
	// V0 is used by Seata clients before 0.7.
	V0 byte = 0
	// V1 is used by Seata 0.7 and later.
	V1 byte = 1
	// V2 is used by Seata 2.7 and later. Its frame layout is the same as in V1; only the bodies differ.
	V2 byte = 2
)

// VersionLen is the number of bytes at the start of a frame that are needed to determine its version.
const VersionLen = 3

const magic = 0xdada

// Offsets of the header fields. The offsets after versionOffset apply to versions 1 and 2 only. The package comment
// shows the layout.
const (
	versionOffset     = 2
	frameLenOffset    = 3
	headLenOffset     = 7
	messageTypeOffset = 9
	codecOffset       = 10
	compressorOffset  = 11
	idOffset          = 12
)

// Message types.
const (
	Request           byte = 0
	Response          byte = 1
	OneWay            byte = 2
	HeartbeatRequest  byte = 3
	HeartbeatResponse byte = 4
)

// The errors of this package. A decoding error is fatal for the connection, because the start of the next frame is no
// longer known.
var (
	// ErrMagic means that the input lacks the magic number, so it belongs to another protocol.
	ErrMagic = errors.New("not a Seata frame")
	// ErrVersion means that the frame's version is not supported.
	ErrVersion = errors.New("unsupported frame version")
	// ErrLength means that the frame's length fields contradict each other or the size of the input.
	ErrLength = errors.New("wrong frame length")
	// ErrTooLarge means that the frame exceeds the size limit.
	ErrTooLarge = errors.New("frame too large")
	// ErrHead means that the head map cannot be decoded or encoded.
	ErrHead = errors.New("malformed head map")
)

// Frame holds the header fields, the head map and the body of one frame.
type Frame struct {
	// Version is V0, V1 or V2. Note that the zero value is V0, not the current version.
	Version byte
	// MessageType is one of the message types, such as Request or Response. Decode accepts unknown types.
	MessageType byte
	Codec       byte
	Compressor  byte
	ID          int32
	// IDHigh is the upper half of a V0 request id. V0 ids have 64 bits, and the peer expects all of them in the
	// response. IDHigh is 0 in other versions.
	IDHigh int32
	// TypeCode is the type of the message in a V0 frame with the seata codec, and 0 in other frames. Later versions put
	// the type code at the start of the body instead.
	TypeCode int16
	// Head is the head map, or nil if the frame has none. The format distinguishes null values from empty values, but
	// both are decoded as "".
	Head map[string]string
	Body []byte
}

// Append appends f to dst. The error wraps ErrVersion, ErrHead, ErrLength or
// ErrTooLarge; dst is then unchanged.
func Append(dst []byte, f *Frame) ([]byte, error) {
	start := len(dst)
	out, err := AppendHeader(dst, f)
	if err != nil {
		return dst, err
	}
	out = append(out, f.Body...)
	if err := Seal(out[start:]); err != nil {
		return dst, err
	}
	return out, nil
}

// AppendHeader appends f's header and head map to dst, for a caller that
// appends the body itself and then calls Seal on the whole frame. f.Body is
// not used. The error wraps ErrVersion, ErrLength or ErrHead; dst is then
// unchanged.
func AppendHeader(dst []byte, f *Frame) ([]byte, error) {
	if f.Version == V0 {
		return appendHeader0(dst, f)
	}
	if f.Version > V2 {
		return dst, fmt.Errorf("%w %d: versions 0 to 2 can be written", ErrVersion, f.Version)
	}
	start := len(dst)
	out := binary.BigEndian.AppendUint16(dst, magic)
	out = append(out, f.Version)
	out = append(out, 0, 0, 0, 0) // the frame's length, which Seal fills in
	out = append(out, 0, 0)       // the length of header and head map, which is filled in below
	out = append(out, f.MessageType, f.Codec, f.Compressor)
	out = binary.BigEndian.AppendUint32(out, uint32(f.ID))
	if len(f.Head) > 0 {
		var err error
		out, err = appendHead(out, f.Head)
		if err != nil {
			return dst, err
		}
	}
	headLen := len(out) - start
	if headLen > MaxHeadLen {
		return dst, fmt.Errorf("%w: %d bytes with the header, at most %d are allowed", ErrHead, headLen, MaxHeadLen)
	}
	binary.BigEndian.PutUint16(out[start+headLenOffset:], uint16(headLen))
	return out, nil
}

// Seal completes a frame by writing its length into the header. b must be exactly one frame: the output of
// AppendHeader, followed by the body. The error wraps ErrTooLarge.
func Seal(b []byte) error {
	if len(b) > MaxLen {
		return fmt.Errorf("%w: %d bytes, at most %d are allowed; split the work into smaller branches", ErrTooLarge, len(b), MaxLen)
	}
	if b[versionOffset] == V0 {
		return seal0(b)
	}
	binary.BigEndian.PutUint32(b[frameLenOffset:], uint32(len(b)))
	return nil
}

// VersionOf returns the version of the frame that begins with b. The error wraps ErrMagic or ErrVersion, or ErrLength
// if b is shorter than VersionLen.
func VersionOf(b []byte) (byte, error) {
	if len(b) < VersionLen {
		return 0, fmt.Errorf("%w: %d bytes, the version is in the first %d", ErrLength, len(b), VersionLen)
	}
	if m := binary.BigEndian.Uint16(b); m != magic {
		return 0, fmt.Errorf("%w: it begins with %#04x instead of %#04x; is the peer a Seata client or server?", ErrMagic, m, magic)
	}
	if v := b[versionOffset]; v > V2 {
		return 0, fmt.Errorf("%w %d: versions 0 to 2 are spoken here, those of all Seata releases to 2.7; use a peer of those", ErrVersion, v)
	}
	return b[versionOffset], nil
}

// Length validates the first HeaderLen bytes of a frame of version 1 or 2, and returns the length of the whole frame,
// which is at most max. Call it before you allocate a buffer for the frame. The error wraps ErrMagic, ErrVersion,
// ErrLength or ErrTooLarge. For version 0, use Header0.
func Length(header []byte, max int) (int, error) {
	if len(header) < HeaderLen {
		return 0, fmt.Errorf("%w: %d bytes, a header has %d", ErrLength, len(header), HeaderLen)
	}
	v, err := VersionOf(header)
	if err != nil {
		return 0, err
	}
	if v == V0 {
		return 0, fmt.Errorf("%w 0: the connection began with a later one", ErrVersion)
	}
	frameLen := binary.BigEndian.Uint32(header[frameLenOffset:])
	headLen := binary.BigEndian.Uint16(header[headLenOffset:])
	if headLen < HeaderLen || headLen > MaxHeadLen || uint32(headLen) > frameLen {
		return 0, fmt.Errorf("%w: frame of %d bytes with a header of %d", ErrLength, frameLen, headLen)
	}
	if uint64(frameLen) > uint64(max) {
		return 0, fmt.Errorf("%w: %d bytes announced, at most %d are allowed", ErrTooLarge, frameLen, max)
	}
	return int(frameLen), nil
}

// Decode parses b, which must hold exactly one frame. The result's Body aliases b. The error wraps one of this
// package's sentinel errors.
func Decode(b []byte) (Frame, error) {
	if len(b) >= VersionLen && b[versionOffset] == V0 {
		return decode0(b)
	}
	frameLen, err := Length(b, MaxLen)
	if err != nil {
		return Frame{}, err
	}
	if frameLen != len(b) {
		return Frame{}, fmt.Errorf("%w: %d announced, %d present", ErrLength, frameLen, len(b))
	}
	headLen := binary.BigEndian.Uint16(b[headLenOffset:])
	head, err := decodeHead(b[HeaderLen:headLen])
	if err != nil {
		return Frame{}, err
	}
	return Frame{
		Version:     b[versionOffset],
		MessageType: b[messageTypeOffset],
		Codec:       b[codecOffset],
		Compressor:  b[compressorOffset],
		ID:          int32(binary.BigEndian.Uint32(b[idOffset:])),
		Head:        head,
		Body:        b[headLen:],
	}, nil
}
