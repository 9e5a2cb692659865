package pcap

import (
	"encoding/binary"
	"fmt"
	"net/netip"
	"time"
)

// segment is a TCP segment.
type segment struct {
	at       time.Time
	from, to netip.AddrPort
	seq      uint32
	syn      bool
	fin, rst bool
	data     []byte
	// truncatedBytes is the number of payload bytes that were not captured.
	truncatedBytes int
}

// Link-layer header types (https://www.tcpdump.org/linktypes.html).
const (
	linkNull     = 0
	linkEthernet = 1
	linkRaw      = 101
	linkLoop     = 108
	linkCooked   = 113
	linkIPv4     = 228
	linkIPv6     = 229
	linkCooked2  = 276
)

// EtherTypes, and the IP protocol number of TCP.
const (
	etherIPv4 = 0x0800
	etherIPv6 = 0x86dd
	etherVLAN = 0x8100
	etherQinQ = 0x88a8
	protoTCP  = 6
)

// stripLinkHeader strips the link-layer header and returns the IP packet, or nil if the link carries another protocol. The
// caller distinguishes IPv4 from IPv6 by the first byte.
func stripLinkHeader(link uint32, b []byte) ([]byte, error) {
	switch link {
	case linkEthernet:
		return afterEtherType(b, 12) // the EtherType follows two 6-byte MAC addresses
	case linkNull, linkLoop: // The header is an address family. It is ignored, because its values differ between systems.
		return skipBytes(b, 4), nil
	case linkRaw, linkIPv4, linkIPv6, 12, 14: // 12 and 14 are platform-specific numbers for raw IP
		return b, nil
	case linkCooked: // Linux's header for "tcpdump -i any": 16 bytes that end with the EtherType
		return afterEtherType(b, 14)
	case linkCooked2: // its second version: 20 bytes that begin with the EtherType
		if len(b) < 20 || !isIP(binary.BigEndian.Uint16(b)) {
			return nil, nil
		}
		return b[20:], nil
	}
	return nil, fmt.Errorf("%w: %d; capture on Ethernet, loopback or \"any\"", ErrLink, link)
}

// afterEtherType returns the IP packet that follows the EtherType at the given offset, skipping VLAN tags. It returns
// nil for other protocols.
func afterEtherType(b []byte, offset int) ([]byte, error) {
	for len(b) >= offset+2 {
		kind := binary.BigEndian.Uint16(b[offset:])
		switch {
		case isIP(kind):
			return b[offset+2:], nil
		case kind != etherVLAN && kind != etherQinQ:
			return nil, nil
		}
		offset += 4
	}
	return nil, nil
}

func isIP(kind uint16) bool { return kind == etherIPv4 || kind == etherIPv6 }

// skipBytes returns b without its first n bytes, or nil if b is shorter than that.
func skipBytes(b []byte, n int) []byte {
	if len(b) < n {
		return nil
	}
	return b[n:]
}

// ipPacket is a parsed IP packet. data is its payload, and truncatedBytes is the number of payload bytes that the
// capture truncated.
type ipPacket struct {
	from, to       netip.Addr
	protocol       byte
	data           []byte
	truncatedBytes int
}

// parseIP parses an IPv4 or IPv6 packet. ok is false if b is not a valid IP packet, or is a fragment.
func parseIP(b []byte) (p ipPacket, ok bool) {
	if len(b) == 0 {
		return p, false
	}
	switch b[0] >> 4 {
	case 4:
		return parseIPv4(b)
	case 6:
		return parseIPv6(b)
	}
	return p, false
}

// parseIPv4 parses an IPv4 header (RFC 791). The low four bits of byte 0 are the
// header's length in 32-bit words. The total length is at offset 2, the fragment
// flags and offset at 6, the protocol at 9, and the two addresses at 12 and 16.
func parseIPv4(b []byte) (p ipPacket, ok bool) {
	if len(b) < 20 {
		return p, false
	}
	headerLength := int(b[0]&15) * 4
	totalLength := int(binary.BigEndian.Uint16(b[2:]))
	const moreFragmentsOrOffset = 0x3fff
	isFragment := binary.BigEndian.Uint16(b[6:])&moreFragmentsOrOffset != 0
	if headerLength < 20 || headerLength > len(b) || isFragment {
		return p, false
	}
	p = ipPacket{
		from: netip.AddrFrom4([4]byte(b[12:])), to: netip.AddrFrom4([4]byte(b[16:])), protocol: b[9],
	}
	return p.withPayload(b[headerLength:], totalLength-headerLength, totalLength == 0)
}

// parseIPv6 parses an IPv6 header (RFC 8200), which has 40 bytes. The payload's
// length is at offset 4, the type of the next header at 6, and the two addresses at
// 8 and 24.
func parseIPv6(b []byte) (p ipPacket, ok bool) {
	if len(b) < 40 {
		return p, false
	}
	p = ipPacket{from: netip.AddrFrom16([16]byte(b[8:])), to: netip.AddrFrom16([16]byte(b[24:])), protocol: b[6]}
	length := int(binary.BigEndian.Uint16(b[4:]))
	rest := b[40:]
	declaredLength := length

	// Skip the extension headers for options and routing. Each begins with the type
	// of the next header, followed by its own length in units of 8 bytes, not
	// counting the first unit.
	const (
		hopByHopOptions    = 0
		routingHeader      = 43
		destinationOptions = 60
	)
	for p.protocol == hopByHopOptions || p.protocol == routingHeader || p.protocol == destinationOptions {
		if len(rest) < 8 {
			return p, false
		}
		n := 8 * (int(rest[1]) + 1)
		if n > len(rest) {
			return p, false
		}
		p.protocol = rest[0]
		rest = rest[n:]
		length -= n
	}
	return p.withPayload(rest, length, declaredLength == 0)
}

// withPayload sets the payload to the first length bytes of b, which removes padding, and records how many bytes were not
// captured. segmentationOffload is true if the IP header's length is 0, which happens when the network card does the segmentation.
// All of b is then the payload.
func (p ipPacket) withPayload(b []byte, length int, segmentationOffload bool) (ipPacket, bool) {
	switch {
	case segmentationOffload:
		length = len(b)
	case length < 0:
		return p, false
	}
	p.data = b[:min(length, len(b))]
	p.truncatedBytes = length - len(p.data)
	return p, true
}

// parseTCP parses the TCP segment in an IP packet. ok is false if the packet has no
// valid segment. The header begins with the two ports and the sequence number. The
// high four bits of byte 12 are the header's length in 32-bit words.
func parseTCP(p ipPacket, at time.Time) (s segment, ok bool) {
	b := p.data
	if p.protocol != protoTCP || len(b) < 20 {
		return s, false
	}
	headerLength := int(b[12]>>4) * 4
	if headerLength < 20 || headerLength > len(b) {
		return s, false
	}
	flags := b[13]
	return segment{
		at:   at,
		from: netip.AddrPortFrom(p.from, binary.BigEndian.Uint16(b)), to: netip.AddrPortFrom(p.to, binary.BigEndian.Uint16(b[2:])),
		seq: binary.BigEndian.Uint32(b[4:]),
		fin: flags&1 != 0, syn: flags&2 != 0, rst: flags&4 != 0,
		data: b[headerLength:], truncatedBytes: p.truncatedBytes,
	}, true
}
