package native

import (
	"encoding/binary"
	"fmt"

	"github.com/qiao-tx/qiao/internal/clip"
	"github.com/qiao-tx/qiao/protocol"
)

// maxSharedBodyBytes is the size limit, in bytes, up to which all strings decoded from a body share one copy of that body. This
// saves allocations. The strings of a longer body are copied individually, so that a short but long-lived string does
// not keep a large body in memory.
const maxSharedBodyBytes = 2048

// coder either encodes or decodes the fields of a message. Its methods take a pointer to a field. When encoding, they
// append the field to b. When decoding, they read the field from b at pos. So each message's layout is written only
// once (see layout.go). The first error is recorded in err, and later reads do nothing.
//
// Encoding never writes through the pointers, because several goroutines may send the same message concurrently.
type coder struct {
	encoding   bool
	b          []byte
	pos        int    // the read position, when decoding
	sharedCopy string // the shared copy of b (see maxSharedBodyBytes), made when first needed
	inMerged   bool
	v2         bool // frame version 2: registration responses begin with a result code
	stream     bool // b may hold only the start of the message (see Next)
	missing    int  // in a stream, the minimum number of further bytes needed
	err        error
}

func (c *coder) fail(sentinel error, format string, args ...any) {
	if c.err == nil {
		c.err = fmt.Errorf("%w: %s", sentinel, fmt.Sprintf(format, args...))
	}
}

func (c *coder) remaining() int { return len(c.b) - c.pos }

// take consumes and returns the next n bytes. If too few remain, it sets c.err and returns nil.
func (c *coder) take(n int) []byte {
	if c.err != nil {
		return nil
	}
	if n > c.remaining() {
		c.failTruncated(n)
		return nil
	}
	p := c.b[c.pos : c.pos+n]
	c.pos += n
	return p
}

// failTruncated records the error that fewer than n bytes remain. In a stream, it also records how many bytes are missing, so
// that the caller can wait for them. Inside a merged message it does not: a merged message has arrived completely
// before its parts are read, so the missing bytes will never come.
func (c *coder) failTruncated(n int) {
	if c.stream && !c.inMerged {
		c.missing = n - c.remaining()
	}
	c.fail(ErrTruncated, "%d bytes wanted, %d remain", n, c.remaining())
}

// atEnd reports whether a body that is being decoded ends here, between two fields.
// It is always false for a stream, whose end may just not have arrived yet. Streams
// occur only in frame version 0, and peers that use that version never omit fields.
func (c *coder) atEnd() bool { return !c.encoding && !c.stream && c.remaining() == 0 }

func (c *coder) int16(v *int16) {
	if c.encoding {
		c.b = binary.BigEndian.AppendUint16(c.b, uint16(*v))
	} else if p := c.take(2); p != nil {
		*v = int16(binary.BigEndian.Uint16(p))
	}
}

func (c *coder) int32(v *int32) {
	if c.encoding {
		c.b = binary.BigEndian.AppendUint32(c.b, uint32(*v))
	} else if p := c.take(4); p != nil {
		*v = int32(binary.BigEndian.Uint32(p))
	}
}

func (c *coder) int64(v *int64) {
	if c.encoding {
		c.b = binary.BigEndian.AppendUint64(c.b, uint64(*v))
	} else if p := c.take(8); p != nil {
		*v = int64(binary.BigEndian.Uint64(p))
	}
}

// octet encodes or decodes a one-byte enumeration. It accepts values that Seata 2.5.0 does not know, because later
// versions add values.
func octet[T ~int8 | ~uint8](c *coder, v *T) {
	if c.encoding {
		c.b = append(c.b, byte(*v))
	} else if p := c.take(1); p != nil {
		*v = T(p[0])
	}
}

// flag encodes or decodes a boolean in one byte. Only the value 1 is true.
func (c *coder) flag(v *bool) {
	var n uint8
	if *v {
		n = 1
	}
	octet(c, &n)
	if !c.encoding {
		*v = n == 1
	}
}

// flag16 encodes or decodes a boolean in two bytes.
func (c *coder) flag16(v *bool) {
	var n int16
	if *v {
		n = 1
	}
	c.int16(&n)
	if !c.encoding {
		*v = n == 1
	}
}

// str16 encodes or decodes a string with a 2-byte length.
func (c *coder) str16(s *string) {
	if c.encoding && len(*s) > MaxText {
		c.fail(ErrTooLong, "a text of %d bytes, at most %d fit", len(*s), MaxText)
		return
	}
	n := int16(len(*s))
	c.int16(&n)
	c.stringBytes(s, int(n))
}

// truncatedStr16 is like str16, but truncates a string that is too long instead of failing.
func (c *coder) truncatedStr16(s *string) {
	t := *s
	if c.encoding {
		t = clip.Prefix(t, MaxText)
	}
	c.str16(&t)
	if !c.encoding {
		*s = t
	}
}

// str32 encodes or decodes a string with a 4-byte length. The length needs no overflow check, because a body of that
// size would exceed the frame limit.
func (c *coder) str32(s *string) {
	n := int32(len(*s))
	c.int32(&n)
	c.stringBytes(s, int(n))
}

// stringBytes encodes or decodes the n bytes of a string that follow its length.
func (c *coder) stringBytes(s *string, n int) {
	switch {
	case c.err != nil:
	case c.encoding:
		c.b = append(c.b, *s...)
	case n < 0:
		c.fail(ErrInvalid, "a text of %d bytes", n)
	default:
		start := c.pos
		p := c.take(n)
		if len(p) == 0 {
			return
		}
		if len(c.b) > maxSharedBodyBytes {
			*s = string(p)
			return
		}
		if c.sharedCopy == "" {
			c.sharedCopy = string(c.b)
		}
		*s = c.sharedCopy[start:c.pos]
	}
}

// appendWithTypeCode appends the type code of m, and then its fields.
func (c *coder) appendWithTypeCode(m protocol.Message) {
	code := int16(m.TypeCode())
	c.int16(&code)
	c.fields(m)
}

// readWithTypeCode reads a type code and the message of that type.
func (c *coder) readWithTypeCode() protocol.Message {
	var code int16
	c.int16(&code)
	if c.err != nil {
		return nil
	}
	return c.readMessage(protocol.TypeCode(code))
}

// readMessage reads the fields of a message with the given type code.
func (c *coder) readMessage(code protocol.TypeCode) protocol.Message {
	m := protocol.New(code)
	if m == nil {
		c.fail(ErrUnknownType, "%d; is the peer newer than Seata %s?", code, protocol.SeataVersion)
		return nil
	}
	c.fields(m)
	return m
}
