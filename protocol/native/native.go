package native

import (
	"encoding/binary"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/codec"
)

// Limits of the format.
const (
	// MaxText is the maximum size in bytes of a string with a 2-byte length. Seata reads that length as a signed
	// number.
	MaxText = 1<<15 - 1
	// MaxMerged is the maximum number of messages in a merged message. Seata reads that count as a signed 16-bit
	// number.
	MaxMerged = 1<<15 - 1
)

// The errors of this package, which are the same as in package codec. They are always wrapped in an *Error.
var (
	ErrTruncated   = codec.ErrTruncated
	ErrUnknownType = codec.ErrUnknownType
	ErrNested      = codec.ErrNested
	ErrTooLong     = codec.ErrTooLong
	ErrInvalid     = codec.ErrInvalid
)

// Error describes a failure to encode or decode a message. See [codec.Error].
type Error = codec.Error

// Append encodes m and appends the body to dst. It does not modify m.
//
// On failure it returns dst unchanged and an *Error, which wraps ErrUnknownType, ErrNested, ErrTooLong or ErrInvalid. A
// Heartbeat has no body, and so fails with ErrUnknownType.
func Append(dst []byte, m protocol.Message) ([]byte, error) {
	c := coder{encoding: true, b: dst}
	c.appendWithTypeCode(m)
	return c.finishEncoding(dst, m)
}

// finishEncoding returns the result of encoding m: the extended buffer, or dst and an *Error.
func (c *coder) finishEncoding(dst []byte, m protocol.Message) ([]byte, error) {
	if c.err != nil {
		return dst, &Error{Op: "encode", Type: m.TypeCode(), Offset: len(c.b) - len(dst), Err: c.err}
	}
	return c.b, nil
}

// Decode decodes the message in body. The message does not alias body. An error is an *Error that wraps ErrTruncated,
// ErrUnknownType, ErrNested, ErrTooLong or ErrInvalid.
func Decode(body []byte) (protocol.Message, error) {
	c := coder{b: body}
	return c.decodeBody()
}

// decodeBody decodes the message in c.b, and wraps a failure in an *Error.
func (c *coder) decodeBody() (protocol.Message, error) {
	body := c.b
	m := c.readWithTypeCode()
	if c.err != nil {
		e := &Error{Op: "decode", Offset: c.pos, Err: c.err}
		if len(body) >= 2 {
			e.Type = protocol.TypeCode(binary.BigEndian.Uint16(body))
		}
		return nil, e
	}
	return m, nil
}
