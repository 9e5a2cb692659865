package native

import (
	"github.com/qiao-tx/qiao/protocol"
)

// AppendFields is like Append, but omits the type code at the start of the body. It is used for version 0 frames, which
// carry the type code in their header.
func AppendFields(dst []byte, m protocol.Message) ([]byte, error) {
	c := coder{encoding: true, b: dst}
	c.fields(m)
	return c.finishEncoding(dst, m)
}

// Next decodes a message with the given type code from the start of b. It is used for version 0 frames, which do not
// transmit the length of the body, so b may hold more or less than one message.
//
// If b holds the whole message, Next returns the message and its length n. If b ends inside the message, m and err are
// nil, and the caller must read at least n more bytes before it tries again. Errors are as in Decode.
func Next(code protocol.TypeCode, b []byte) (m protocol.Message, n int, err error) {
	c := coder{b: b, stream: true}
	m = c.readMessage(code)
	switch {
	case c.missing > 0:
		return nil, c.missing, nil
	case c.err != nil:
		return nil, 0, &Error{Op: "decode", Type: code, Offset: c.pos, Err: c.err}
	case c.inMerged:
		return m, len(c.b), nil // readMerged has truncated c.b to the declared length
	}
	return m, c.pos, nil
}

// AppendV2 is like Append, for version 2 frames. In that version, a registration response begins with a result code,
// followed by a message if the registration failed.
func AppendV2(dst []byte, m protocol.Message) ([]byte, error) {
	c := coder{encoding: true, b: dst, v2: true}
	c.appendWithTypeCode(m)
	return c.finishEncoding(dst, m)
}

// DecodeV2 is like Decode, for version 2 frames. See AppendV2.
func DecodeV2(body []byte) (protocol.Message, error) {
	c := coder{b: body, v2: true}
	return c.decodeBody()
}
