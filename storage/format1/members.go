package format1

import (
	"encoding/binary"
	"errors"
	"fmt"
)

// Member is one node as the log has it.
type Member struct{ Name, Address string }

func membersOf(servers []server) []Member {
	all := make([]Member, len(servers))
	for i, s := range servers {
		all[i] = Member{s.ID, s.Address}
	}
	return all
}

// parseMembers reads the entry with the members: in MessagePack a map with the key Servers, whose value is a list of maps
// with the keys of server.
func parseMembers(e *Entry) ([]Member, error) {
	in := msgpackReader{data: e.Data}
	var servers []server
	for range in.size(0x80) {
		if in.text() != "Servers" {
			in.bad = true
		}
		for range in.size(0x90) {
			var s server
			for range in.size(0x80) {
				switch in.text() {
				case "ID":
					s.ID = in.text()
				case "Address":
					s.Address = in.text()
				case "Suffrage":
					s.Suffrage = int(in.next(1)[0])
				default:
					in.bad = true
				}
			}
			in.bad = in.bad || s.ID == "" || s.Suffrage != 0
			servers = append(servers, s)
		}
	}
	if in.bad || len(in.data) > 0 || len(servers) == 0 {
		return nil, fmt.Errorf("%w: log entry %d does not name the members", ErrDamaged, e.Index)
	}
	return membersOf(servers), nil
}

// msgpackReader reads the few forms of MessagePack that occur: lists and maps of up to 15, texts, and numbers below 128. After
// anything else bad is true, and all that is read is empty.
type msgpackReader struct {
	data []byte
	bad  bool
}

func (p *msgpackReader) next(n int) []byte {
	if p.bad = p.bad || n > len(p.data); p.bad {
		p.data = nil
		return make([]byte, min(n, 4))
	}
	b := p.data[:n]
	p.data = p.data[n:]
	return b
}

// size reads the head of a list (0x90) or map (0x80).
func (p *msgpackReader) size(kind byte) int {
	head := p.next(1)[0]
	if p.bad = p.bad || head&0xf0 != kind; p.bad {
		return 0
	}
	return int(head & 0x0f)
}

func (p *msgpackReader) text() string {
	n := 0
	switch head := p.next(1)[0]; {
	case head&0xe0 == 0xa0:
		n = int(head & 0x1f)
	case head == 0xd9:
		n = int(p.next(1)[0])
	case head == 0xda:
		n = int(binary.BigEndian.Uint16(p.next(2)))
	default:
		p.bad = true
	}
	text := p.next(n)
	if p.bad {
		return ""
	}
	return string(text)
}

var errOtherMembers = errors.New("it changes the members, which no release of format 1 did")
