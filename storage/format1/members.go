package format1

import (
	"encoding/binary"
	"errors"
	"fmt"
)

// Member is a node of the cluster, as recorded in the Raft log.
type Member struct{ Name, Address string }

func membersOf(servers []server) []Member {
	all := make([]Member, len(servers))
	for i, s := range servers {
		all[i] = Member{s.ID, s.Address}
	}
	return all
}

// parseMembers decodes the log entry that lists the cluster's members. The entry is a MessagePack map with the single
// key "Servers". Its value is an array of maps, whose keys are the field names of the type server.
func parseMembers(e *Entry) ([]Member, error) {
	in := msgpackReader{data: e.Data}
	var servers []server
	for range in.elementCount(msgpackFixMap) {
		if in.text() != "Servers" {
			in.malformed = true
		}
		for range in.elementCount(msgpackFixArray) {
			var s server
			for range in.elementCount(msgpackFixMap) {
				switch in.text() {
				case "ID":
					s.ID = in.text()
				case "Address":
					s.Address = in.text()
				case "Suffrage":
					s.Suffrage = int(in.next(1)[0])
				default:
					in.malformed = true
				}
			}
			if s.ID == "" || s.Suffrage != 0 { // Every member must have a name and a vote (Suffrage 0).
				in.malformed = true
			}
			servers = append(servers, s)
		}
	}
	if in.malformed || len(in.data) > 0 || len(servers) == 0 {
		return nil, fmt.Errorf("%w: log entry %d does not name the members", ErrDamaged, e.Index)
	}
	return membersOf(servers), nil
}

// These are the type bytes of MessagePack that the members entry uses. The "fix" types hold the length in their low
// bits.
const (
	msgpackFixMap   = 0x80
	msgpackFixArray = 0x90
	msgpackFixStr   = 0xa0
	msgpackStr8     = 0xd9
	msgpackStr16    = 0xda
)

// msgpackReader decodes the subset of MessagePack that the members entry uses: arrays and maps of up to 15 elements,
// strings, and numbers below 128. Any other input sets malformed, and all later reads return empty values.
type msgpackReader struct {
	data      []byte
	malformed bool
}

// next consumes n bytes. On malformed input it returns up to four zero bytes, so that callers can decode a number from
// the result without a check.
func (p *msgpackReader) next(n int) []byte {
	if n > len(p.data) {
		p.malformed = true
	}
	if p.malformed {
		p.data = nil
		return make([]byte, min(n, 4))
	}
	b := p.data[:n]
	p.data = p.data[n:]
	return b
}

// elementCount reads the header of an array (kind msgpackFixArray) or a map (kind msgpackFixMap), and returns the
// number of elements.
func (p *msgpackReader) elementCount(kind byte) int {
	head := p.next(1)[0]
	if head&0xf0 != kind {
		p.malformed = true
	}
	if p.malformed {
		return 0
	}
	return int(head & 0x0f)
}

func (p *msgpackReader) text() string {
	n := 0
	head := p.next(1)[0]
	switch {
	case head&0xe0 == msgpackFixStr:
		n = int(head & 0x1f)
	case head == msgpackStr8:
		n = int(p.next(1)[0])
	case head == msgpackStr16:
		n = int(binary.BigEndian.Uint16(p.next(2)))
	default:
		p.malformed = true
	}
	text := p.next(n)
	if p.malformed {
		return ""
	}
	return string(text)
}

var errMembersChanged = errors.New("it changes the members, which no release of format 1 did")
