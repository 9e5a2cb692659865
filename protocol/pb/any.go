package pb

import (
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/codec"
)

// AppendAny is like Append, but for codec 40, Java's GrpcSerializer. The only difference is that the message is wrapped
// in a google.protobuf.Any.
func AppendAny(dst []byte, m protocol.Message, names codec.Names) ([]byte, error) {
	c := coder{encoding: true, b: dst, names: names}
	if name := nameOf(m.TypeCode()); name != "" {
		c.appendAnyFields(m, name)
	} else {
		c.fail(codec.ErrUnknownType, "%T has no body in protobuf", m)
	}
	if c.err != nil {
		return dst, &codec.Error{Op: "encode", Type: m.TypeCode(), Offset: len(c.b) - len(dst), Err: c.err}
	}
	return c.b, nil
}

// DecodeAny is like Decode, but for codec 40. See AppendAny.
func DecodeAny(body []byte) (protocol.Message, codec.Names, error) {
	c := coder{b: body}
	m := c.readAny(field{end: len(body)})
	if c.err != nil {
		e := &codec.Error{Op: "decode", Offset: c.pos, Err: c.err}
		if m != nil {
			e.Type = m.TypeCode()
		}
		return nil, c.names, e
	}
	return m, c.names, nil
}
