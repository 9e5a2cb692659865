package pb

import (
	"fmt"
	"math"
	"strings"
	"unicode/utf8"

	"google.golang.org/protobuf/encoding/protowire"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/codec"
)

const (
	// maxField is the highest field number in any message of the format.
	maxField = 7
	// maxDepth is the maximum nesting depth of Protobuf messages, not counting the list of a merged message.
	maxDepth = 5
	// maxSharedBodyBytes is the size limit, in bytes, up to which all strings decoded from a body share one copy of that body.
	// The strings of a longer body are copied individually.
	maxSharedBodyBytes = 2048
)

// coder either encodes or decodes the fields of a message. Its methods take a field number and a pointer to a field.
// When encoding, they append the field to b. When decoding, they look the field up
// in the current scope, which is the table of the parsed fields of the innermost
// open message. So each message's layout is written only once (see layout.go). Only
// the first error is kept, in err, and it stops further parsing.
//
// Encoding never writes through the pointers, because several goroutines may send the same message concurrently.
type coder struct {
	encoding bool
	b        []byte
	names    codec.Names
	inMerged bool
	err      error

	// The remaining fields are used only for decoding.
	pos        int             // the parse position, which errors report
	sharedCopy string          // the shared copy of b (see maxSharedBodyBytes), made when first needed
	scopes     [maxDepth]scope // the fields of the open messages, outermost first
	depth      int             // the index of the current scope in scopes
}

// scope holds the parsed fields of one Protobuf message, indexed by field number.
type scope [maxField + 1]field

// field is a parsed Protobuf field. The value of a varint field is in varint. The value of a length-delimited field is
// the range from start to end in the body.
type field struct {
	wireType   protowire.Type
	present    bool
	varint     uint64
	start, end int
}

func (c *coder) fail(sentinel error, format string, args ...any) {
	if c.err == nil {
		c.err = fmt.Errorf("%w: %s", sentinel, fmt.Sprintf(format, args...))
	}
}

// message encodes or decodes m. When decoding, the encoded message is b[start:end].
func (c *coder) message(m protocol.Message, start, end int) {
	if list, ok := mergedListOf(m); ok {
		if c.encoding {
			c.appendList(m.TypeCode(), list)
		} else {
			c.readList(list, start, end)
		}
		return
	}
	if !c.encoding {
		c.scopes[c.depth] = scope{}
		c.parse(&c.scopes[c.depth], start, end)
	}
	c.fields(m)
}

// parse splits the Protobuf message in b[start:end] into its fields, and stores them in s. It skips unknown fields. It
// refuses a field that occurs twice, because no peer sends that, and because Protobuf's rules for merging duplicates
// depend on the field's type.
func (c *coder) parse(s *scope, start, end int) {
	c.pos = start
	if c.err != nil {
		return
	}
	for c.pos < end {
		number, f := c.nextField(end)
		if c.err != nil {
			return
		}
		if number > maxField {
			continue
		}
		if s[number].present {
			c.fail(codec.ErrInvalid, "field %d comes twice", number)
			return
		}
		s[number] = f
	}
}

// nextField reads the field at c.pos, and advances c.pos past it.
func (c *coder) nextField(end int) (protowire.Number, field) {
	number, wire, n := protowire.ConsumeTag(c.b[c.pos:end])
	if n < 0 {
		c.failWire(n)
		return 0, field{}
	}
	valuePos := c.pos + n
	f := field{wireType: wire, present: true}
	switch wire {
	case protowire.VarintType:
		f.varint, n = protowire.ConsumeVarint(c.b[valuePos:end])
	case protowire.BytesType:
		var p []byte
		p, n = protowire.ConsumeBytes(c.b[valuePos:end])
		f.end = valuePos + n
		f.start = f.end - len(p)
	case protowire.Fixed32Type:
		_, n = protowire.ConsumeFixed32(c.b[valuePos:end])
	case protowire.Fixed64Type:
		_, n = protowire.ConsumeFixed64(c.b[valuePos:end])
	default:
		c.fail(codec.ErrInvalid, "field %d of wire type %d", number, wire)
		return 0, field{}
	}
	if n < 0 {
		c.failWire(n)
		return 0, field{}
	}
	c.pos = valuePos + n
	return number, f
}

// failWire records the error for n, a negative result of a protowire function.
func (c *coder) failWire(n int) {
	err := protowire.ParseError(n)
	if strings.Contains(err.Error(), "EOF") {
		c.fail(codec.ErrTruncated, "%v", err)
		return
	}
	c.fail(codec.ErrInvalid, "%v", err)
}

// lookupField returns the field with the given number from the current scope. An absent field has the zero value. A field that
// is present must have the given wire type.
func (c *coder) lookupField(number protowire.Number, wire protowire.Type) field {
	f := c.scopes[c.depth][number]
	if f.present && f.wireType != wire && c.err == nil {
		c.fail(codec.ErrInvalid, "field %d has wire type %d, not %d", number, f.wireType, wire)
		return field{}
	}
	return f
}

// openNested starts the nested message in the field with the given number. The
// caller must pass the returned mark to closeNested. When encoding, the mark is the
// position in b at which the nested message starts.
func (c *coder) openNested(number protowire.Number) (mark int) {
	if c.encoding {
		c.b = protowire.AppendTag(c.b, number, protowire.BytesType)
		c.b = append(c.b, 0) // reserve one byte for the length
		return len(c.b)
	}
	f := c.lookupField(number, protowire.BytesType)
	c.depth++
	inner := &c.scopes[c.depth]
	*inner = scope{}
	if f.present && c.err == nil {
		c.parse(inner, f.start, f.end)
	}
	return 0
}

// closeNested ends a nested message. When encoding, it writes the message's length into the byte that openNested has
// reserved, and moves the message if the length needs more bytes.
func (c *coder) closeNested(mark int) {
	if !c.encoding {
		c.depth--
		return
	}
	n := len(c.b) - mark
	if extraBytes := protowire.SizeVarint(uint64(n)) - 1; extraBytes > 0 {
		c.b = append(c.b, make([]byte, extraBytes)...)
		copy(c.b[mark+extraBytes:], c.b[mark:mark+n])
	}
	protowire.AppendVarint(c.b[:mark-1], uint64(n)) // overwrites the reserved bytes in place
}

func (c *coder) int64(number protowire.Number, v *int64) {
	if c.encoding {
		c.appendVarintField(number, uint64(*v))
		return
	}
	*v = int64(c.lookupField(number, protowire.VarintType).varint)
}

// appendVarintField appends a varint field. It omits a zero value, as all Protobuf encoders do.
func (c *coder) appendVarintField(number protowire.Number, n uint64) {
	if n != 0 {
		c.b = protowire.AppendTag(c.b, number, protowire.VarintType)
		c.b = protowire.AppendVarint(c.b, n)
	}
}

// integer encodes or decodes an integer or an enumeration, and fails unless the value is between low and high,
// inclusive.
func integer[T ~int8 | ~uint8 | ~int16 | ~int32](c *coder, number protowire.Number, v *T, low, high int64) {
	n := int64(*v)
	if !c.encoding {
		// Protobuf decodes an int32 from the lower 32 bits of the varint.
		n = int64(int32(c.lookupField(number, protowire.VarintType).varint))
	}
	if n < low || n > high {
		c.fail(codec.ErrInvalid, "field %d is %d, not from %d to %d", number, n, low, high)
		return
	}
	if c.encoding {
		c.appendVarintField(number, uint64(n))
	} else {
		*v = T(n)
	}
}

func (c *coder) int32(number protowire.Number, v *int32) {
	integer(c, number, v, math.MinInt32, math.MaxInt32)
}

func (c *coder) flag(number protowire.Number, v *bool) {
	if c.encoding {
		c.appendVarintField(number, protowire.EncodeBool(*v))
		return
	}
	*v = protowire.DecodeBool(c.lookupField(number, protowire.VarintType).varint)
}

// str encodes or decodes a string. Invalid UTF-8 is an error: Protobuf forbids it, and Java would drop the message.
func (c *coder) str(number protowire.Number, s *string) {
	if c.encoding {
		if !utf8.ValidString(*s) {
			c.fail(codec.ErrInvalid, "field %d is not UTF-8; set seata.transport.serialization=seata, which carries any bytes", number)
		} else if *s != "" {
			c.b = protowire.AppendTag(c.b, number, protowire.BytesType)
			c.b = protowire.AppendString(c.b, *s)
		}
		return
	}
	f := c.lookupField(number, protowire.BytesType)
	if c.err != nil {
		return
	}
	if f.start == f.end { // the string is absent or empty
		return
	}
	if !utf8.Valid(c.b[f.start:f.end]) {
		c.fail(codec.ErrInvalid, "field %d is not UTF-8", number)
		return
	}
	if len(c.b) > maxSharedBodyBytes {
		*s = string(c.b[f.start:f.end])
		return
	}
	if c.sharedCopy == "" {
		c.sharedCopy = string(c.b)
	}
	*s = c.sharedCopy[f.start:f.end]
}
