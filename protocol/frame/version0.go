package frame

import (
	"encoding/binary"
	"fmt"
	"math"
)

// HeaderLen0 is the length of the header of version 0.
const HeaderLen0 = 14

// Unmeasured is the body length that Header0 returns if the header has no length. The end of such a body can be found
// only by decoding it.
const Unmeasured = -1

// Offsets of the header fields of version 0. The package comment shows the layout.
const (
	flagsOffset0        = 3
	typeOrLengthOffset0 = 4
	idHighOffset0       = 6
	idLowOffset0        = 10
)

// Flags of the header of version 0.
const (
	flagSeataCodec = 0x10
	flagHeartbeat  = 0x20
	flagOneWay     = 0x40
	flagRequest    = 0x80
	flagsKnown     = flagSeataCodec | flagHeartbeat | flagOneWay | flagRequest
)

// The ids of the only two codecs that version 0 supports.
const (
	codecSeata   = 1
	codecHessian = 22
)

// Header0 parses the first HeaderLen0 bytes of a version 0 frame. It returns the frame without a Body, and the length
// of the body that follows. The length is Unmeasured for the seata codec, because the header does not include it. The
// error wraps ErrMagic, ErrVersion or ErrLength.
func Header0(header []byte) (Frame, int, error) {
	if len(header) < HeaderLen0 {
		return Frame{}, 0, fmt.Errorf("%w: %d bytes, a header of version 0 has %d", ErrLength, len(header), HeaderLen0)
	}
	v, err := VersionOf(header)
	if err != nil {
		return Frame{}, 0, err
	}
	if v != V0 {
		return Frame{}, 0, fmt.Errorf("%w %d: the connection began with version 0", ErrVersion, v)
	}
	flags := header[flagsOffset0]
	if unknown := flags &^ flagsKnown; unknown != 0 {
		return Frame{}, 0, fmt.Errorf("%w 0 with the unknown flags %#02x", ErrVersion, unknown)
	}
	f := Frame{
		Version:     V0,
		MessageType: messageType0(flags),
		Codec:       codecHessian,
		IDHigh:      int32(binary.BigEndian.Uint32(header[idHighOffset0:])),
		ID:          int32(binary.BigEndian.Uint32(header[idLowOffset0:])),
	}
	typeOrLength := int16(binary.BigEndian.Uint16(header[typeOrLengthOffset0:]))
	switch {
	case flags&flagHeartbeat != 0:
		f.Codec = codecSeata
		return f, 0, nil
	case flags&flagSeataCodec != 0:
		f.Codec = codecSeata
		f.TypeCode = typeOrLength
		return f, Unmeasured, nil
	case typeOrLength < 0:
		return Frame{}, 0, fmt.Errorf("%w: a body of %d bytes", ErrLength, typeOrLength)
	}
	return f, int(typeOrLength), nil
}

// messageType0 converts version 0 flags to the message type of later versions. Some peers set the one-way flag on
// responses, where it has no meaning and is ignored.
func messageType0(flags byte) byte {
	request := flags&flagRequest != 0
	switch {
	case flags&flagHeartbeat != 0 && request:
		return HeartbeatRequest
	case flags&flagHeartbeat != 0:
		return HeartbeatResponse
	case request && flags&flagOneWay != 0:
		return OneWay
	case request:
		return Request
	}
	return Response
}

// decode0 implements Decode for version 0. With the seata codec it cannot verify the body's length, so the body's
// decoder must check that the body ends where b ends.
func decode0(b []byte) (Frame, error) {
	f, bodyLen, err := Header0(b)
	if err != nil {
		return Frame{}, err
	}
	if len(b) > MaxLen {
		return Frame{}, fmt.Errorf("%w: %d bytes, at most %d are allowed", ErrTooLarge, len(b), MaxLen)
	}
	f.Body = b[HeaderLen0:]
	if bodyLen != Unmeasured && bodyLen != len(f.Body) {
		return Frame{}, fmt.Errorf("%w: a body of %d bytes announced, %d present", ErrLength, bodyLen, len(f.Body))
	}
	return f, nil
}

// appendHeader0 implements AppendHeader for version 0. It sets the flags as Seata's encoders for that version do, so a
// heartbeat has no codec flag.
func appendHeader0(dst []byte, f *Frame) ([]byte, error) {
	if len(f.Head) > 0 {
		return dst, fmt.Errorf("%w: version 0 has none", ErrHead)
	}
	if f.Compressor != 0 {
		return dst, fmt.Errorf("%w 0 with compressor %d: it knows no compression", ErrVersion, f.Compressor)
	}
	var flags byte
	switch f.MessageType {
	case Request:
		flags = flagRequest
	case OneWay:
		flags = flagRequest | flagOneWay
	case Response:
	case HeartbeatRequest:
		flags = flagRequest | flagOneWay | flagHeartbeat
	case HeartbeatResponse:
		flags = flagHeartbeat
	default:
		return dst, fmt.Errorf("%w 0 with message type %d: it has no flags for it", ErrVersion, f.MessageType)
	}
	typeOrLength := f.TypeCode
	switch {
	case flags&flagHeartbeat != 0:
		typeOrLength = 0
	case f.Codec == codecSeata:
		flags |= flagSeataCodec
	case f.Codec == codecHessian:
		typeOrLength = 0 // seal0 fills in the length
	default:
		return dst, fmt.Errorf("%w 0 with codec %d: it knows seata (1) and hessian (22)", ErrVersion, f.Codec)
	}
	out := binary.BigEndian.AppendUint16(dst, magic)
	out = append(out, V0, flags)
	out = binary.BigEndian.AppendUint16(out, uint16(typeOrLength))
	out = binary.BigEndian.AppendUint32(out, uint32(f.IDHigh))
	return binary.BigEndian.AppendUint32(out, uint32(f.ID)), nil
}

// seal0 implements Seal for version 0, whose header has a length only with the hessian codec.
func seal0(b []byte) error {
	if b[flagsOffset0]&(flagSeataCodec|flagHeartbeat) != 0 {
		return nil
	}
	bodyLen := len(b) - HeaderLen0
	if bodyLen > math.MaxInt16 {
		return fmt.Errorf("%w: a body of %d bytes, at most %d are allowed in version 0", ErrTooLarge, bodyLen, math.MaxInt16)
	}
	binary.BigEndian.PutUint16(b[typeOrLengthOffset0:], uint16(bodyLen))
	return nil
}
