package pcap

import (
	"encoding/binary"
	"fmt"
	"io"
	"math"
	"time"
)

// These are the pcapng block types that this package reads. All other blocks are skipped.
const (
	sectionHeader        = 0x0a0d0d0a // the same in both byte orders
	interfaceDescription = 1
	simplePacket         = 3
	enhancedPacket       = 6
)

// maxInterfaces limits the memory that a file's interface descriptions can use.
const maxInterfaces = 1 << 12

// ngFile reads the pcapng format. A file is a sequence of blocks, of which some describe interfaces and some contain
// packets.
type ngFile struct {
	in         io.Reader
	order      binary.ByteOrder
	interfaces []ngInterface // of the current section
	data       []byte
}

type ngInterface struct {
	link uint32
	// ticksPerSecond is the resolution of the interface's timestamps.
	ticksPerSecond float64
}

func (f *ngFile) next() (packet, error) {
	for {
		kind, body, err := f.readBlock()
		if err != nil {
			return packet{}, err
		}
		switch kind {
		case interfaceDescription:
			if err := f.readInterface(body); err != nil {
				return packet{}, err
			}
		case enhancedPacket:
			return f.parseEnhancedPacket(body)
		case simplePacket:
			if len(body) < 4 || len(f.interfaces) == 0 {
				return packet{}, fmt.Errorf("%w: a packet before its interface", ErrFormat)
			}
			// The body has the packet's original length in 4 bytes, and then the
			// data, which may be truncated or padded. There is no timestamp.
			n := min(int64(f.order.Uint32(body)), int64(len(body)-4))
			return packet{link: f.interfaces[0].link, data: body[4 : 4+n]}, nil
		}
	}
}

// readBlock reads one block. It returns the block's type and its body, which lies between the leading and the trailing
// length field.
func (f *ngFile) readBlock() (kind uint32, body []byte, err error) {
	var header [8]byte
	if _, err := io.ReadFull(f.in, header[:]); err != nil {
		return 0, nil, translateEOF(err, "the header of a block")
	}
	if binary.BigEndian.Uint32(header[:]) == sectionHeader {
		return f.readSectionHeader(header[4:])
	}
	if f.order == nil {
		return 0, nil, fmt.Errorf("%w: it does not begin with a section", ErrFormat)
	}
	body, err = f.readBody(f.order.Uint32(header[4:]), 8)
	return f.order.Uint32(header[:]), body, err
}

// readSectionHeader reads the rest of a section header block. Each section has its own byte order and interfaces, so the raw
// length field can only be decoded here.
func (f *ngFile) readSectionHeader(length []byte) (uint32, []byte, error) {
	var magic [4]byte
	if _, err := io.ReadFull(f.in, magic[:]); err != nil {
		return 0, nil, fmt.Errorf("%w: it ends within the header of a section", ErrFormat)
	}
	// The writer stores the magic number in its own byte order.
	switch {
	case binary.LittleEndian.Uint32(magic[:]) == 0x1a2b3c4d:
		f.order = binary.LittleEndian
	case binary.BigEndian.Uint32(magic[:]) == 0x1a2b3c4d:
		f.order = binary.BigEndian
	default:
		return 0, nil, fmt.Errorf("%w: a section of byte order %x", ErrFormat, magic)
	}
	f.interfaces = nil
	body, err := f.readBody(f.order.Uint32(length), 12)
	return sectionHeader, body, err
}

// readBody reads the remainder of a block. length is the block's total size, and consumed is the number of its bytes
// that have already been read. It drops the trailing length field.
func (f *ngFile) readBody(length, consumed uint32) ([]byte, error) {
	if length < consumed+4 || length%4 != 0 || length > maxPacket {
		return nil, fmt.Errorf("%w: a block of %d bytes", ErrFormat, length)
	}
	b, err := readPart(f.in, &f.data, int(length-consumed))
	if err != nil {
		return nil, err
	}
	return b[:len(b)-4], nil
}

// readInterface parses an interface description block.
func (f *ngFile) readInterface(body []byte) error {
	if len(body) < 8 || len(f.interfaces) == maxInterfaces {
		return fmt.Errorf("%w: an interface of %d bytes, after %d others", ErrFormat, len(body), len(f.interfaces))
	}
	described := ngInterface{link: uint32(f.order.Uint16(body)), ticksPerSecond: 1e6}

	// Each option has a 2-byte code, a 2-byte length, and a value that is padded to a multiple of 4 bytes.
	const (
		optionEnd                 = 0
		optionTimestampResolution = 9 // if_tsresol
	)
	for options := body[8:]; len(options) >= 4; {
		code := f.order.Uint16(options)
		n := int(f.order.Uint16(options[2:]))
		padded := (n + 3) &^ 3
		if code == optionEnd || len(options) < 4+padded {
			break
		}
		if code == optionTimestampResolution && n == 1 {
			described.ticksPerSecond = resolution(options[4])
		}
		options = options[4+padded:]
	}
	f.interfaces = append(f.interfaces, described)
	return nil
}

// resolution decodes the if_tsresol option into ticks per second. The value is an exponent of 10, or of 2 if its
// highest bit is set.
func resolution(b byte) float64 {
	if b&0x80 != 0 {
		return math.Pow(2, float64(b&0x7f))
	}
	return math.Pow10(int(b))
}

// parseEnhancedPacket parses an enhanced packet block. Its body begins with five 32-bit fields: the interface's index,
// the high and low halves of the timestamp, the captured length and the original length. The packet's data follows.
func (f *ngFile) parseEnhancedPacket(body []byte) (packet, error) {
	if len(body) < 20 || int64(f.order.Uint32(body)) >= int64(len(f.interfaces)) {
		return packet{}, fmt.Errorf("%w: a packet of an interface that is not described", ErrFormat)
	}
	iface := f.interfaces[f.order.Uint32(body)]
	n := int64(f.order.Uint32(body[12:]))
	if n > int64(len(body)-20) {
		return packet{}, fmt.Errorf("%w: a packet of %d bytes in %d", ErrFormat, n, len(body)-20)
	}
	ticks := uint64(f.order.Uint32(body[4:]))<<32 | uint64(f.order.Uint32(body[8:]))
	return packet{timeOf(ticks, iface.ticksPerSecond), iface.link, body[20 : 20+n]}, nil
}

// timeOf converts a timestamp to a time. It rounds to microseconds, because a float64 is not more precise than that.
func timeOf(ticks uint64, ticksPerSecond float64) time.Time {
	seconds, fraction := math.Modf(float64(ticks) / ticksPerSecond)
	return time.Unix(int64(seconds), int64(math.Round(fraction*1e6))*1000)
}
