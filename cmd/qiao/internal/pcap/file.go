package pcap

import (
	"bufio"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"time"
)

// Errors of this package.
var (
	// ErrFormat means that the file is neither pcap nor pcapng, or is damaged.
	ErrFormat = errors.New("damaged capture file")
	// ErrLink means that the packets were captured on an unsupported link type.
	ErrLink = errors.New("unsupported kind of link")
)

// maxPacket is the largest accepted packet length. A greater length means that the file is damaged, since tcpdump
// truncates packets at 256 KiB.
const maxPacket = 1 << 20

// packet is one captured packet.
type packet struct {
	at   time.Time
	link uint32
	data []byte // valid only until the next packet is read
}

// packetReader reads the packets of a capture file. next returns io.EOF after the last packet.
type packetReader interface {
	next() (packet, error)
}

// IsFile reports whether b starts with the 4-byte magic number of a pcap or pcapng file.
func IsFile(b []byte) bool {
	if len(b) < 4 {
		return false
	}
	_, _, err := classicOrder(b)
	return err == nil || binary.BigEndian.Uint32(b) == sectionHeader
}

func openFile(r io.Reader) (packetReader, error) {
	in := bufio.NewReaderSize(r, 64<<10)
	magic, err := in.Peek(4)
	if err != nil {
		return nil, fmt.Errorf("%w: it ends within its first 4 bytes", ErrFormat)
	}
	if binary.BigEndian.Uint32(magic) == sectionHeader {
		return &ngFile{in: in}, nil
	}
	return openClassic(in)
}

// classicFile reads the original pcap format: a file header followed by packets.
type classicFile struct {
	in    io.Reader
	order binary.ByteOrder
	nano  bool
	link  uint32
	data  []byte
}

// classicOrder decodes the magic number of a pcap file. It returns the file's byte order, and whether timestamps are in
// nanoseconds rather than microseconds.
func classicOrder(magic []byte) (order binary.ByteOrder, nano bool, err error) {
	for _, order := range []binary.ByteOrder{binary.LittleEndian, binary.BigEndian} {
		switch order.Uint32(magic) {
		case 0xa1b2c3d4:
			return order, false, nil
		case 0xa1b23c4d:
			return order, true, nil
		}
	}
	return nil, false, fmt.Errorf("%w: it begins with %x, which is neither pcap nor pcapng", ErrFormat, magic[:4])
}

func openClassic(in io.Reader) (*classicFile, error) {
	var header [24]byte
	if _, err := io.ReadFull(in, header[:]); err != nil {
		return nil, fmt.Errorf("%w: it ends within its header", ErrFormat)
	}
	order, nano, err := classicOrder(header[:])
	if err != nil {
		return nil, err
	}
	// The link type is the lower 16 bits of its field. The upper bits hold other information.
	return &classicFile{in: in, order: order, nano: nano, link: order.Uint32(header[20:]) & 0xffff}, nil
}

func (f *classicFile) next() (packet, error) {
	var header [16]byte
	if _, err := io.ReadFull(f.in, header[:]); err != nil {
		return packet{}, translateEOF(err, "the header of a packet")
	}
	// A packet header has four 32-bit fields: seconds, fraction of a second, captured length and original length.
	seconds := f.order.Uint32(header[:])
	fraction := f.order.Uint32(header[4:])
	if !f.nano {
		fraction *= 1000
	}
	n := f.order.Uint32(header[8:])
	if n > maxPacket {
		return packet{}, fmt.Errorf("%w: a packet of %d bytes", ErrFormat, n)
	}
	data, err := readPart(f.in, &f.data, int(n))
	return packet{time.Unix(int64(seconds), int64(fraction)), f.link, data}, err
}

// translateEOF translates an error of io.ReadFull. A clean end of the file stays io.EOF. An end in the middle of the named
// part becomes ErrFormat.
func translateEOF(err error, part string) error {
	if errors.Is(err, io.EOF) {
		return io.EOF
	}
	if errors.Is(err, io.ErrUnexpectedEOF) {
		return fmt.Errorf("%w: it ends within %s", ErrFormat, part)
	}
	return err
}

// readPart reads exactly n bytes. It reuses the memory of *buf, and grows it if necessary.
func readPart(in io.Reader, buf *[]byte, n int) ([]byte, error) {
	if cap(*buf) < n {
		*buf = make([]byte, n)
	}
	b := (*buf)[:n]
	if _, err := io.ReadFull(in, b); err != nil {
		if errors.Is(err, io.EOF) {
			err = io.ErrUnexpectedEOF
		}
		return nil, translateEOF(err, "a packet")
	}
	return b, nil
}
