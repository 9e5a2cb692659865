// Package codec defines the types that the codecs for message bodies (packages native, pb and hessian) have in common.
// [Error] reports a failure to encode or decode. [Names] identifies which of Seata's two Java package names a peer
// uses.
package codec

import (
	"errors"
	"fmt"

	"github.com/qiao-tx/qiao/protocol"
)

// The reasons for which a codec fails. A codec always returns them wrapped in an *Error.
var (
	// ErrTruncated means that the body ends in the middle of a field.
	ErrTruncated = errors.New("the body ends within a field")
	// ErrUnknownType means that the codec does not support the type of the message.
	ErrUnknownType = errors.New("unknown message type")
	// ErrNested means that a merged message, which bundles several messages, contains a message that cannot be bundled.
	ErrNested = errors.New("a merged message within a merged message")
	// ErrTooLong means that a string or a list is longer than the format allows.
	ErrTooLong = errors.New("too long for the format")
	// ErrInvalid means that a field has a value that the format does not define.
	ErrInvalid = errors.New("invalid value")
)

// Error describes a failure to encode or decode a message: the message's type, the position in the body, and the cause.
type Error struct {
	// Op is "encode" or "decode".
	Op string
	// Type is the type of the outermost message, or 0 if the type could not be determined.
	Type protocol.TypeCode
	// Offset is the position of the failure, in bytes from the start of the body.
	Offset int
	// Err wraps one of this package's sentinel errors, such as ErrTruncated.
	Err error
}

func (e *Error) Error() string {
	return fmt.Sprintf("%s message type %v at byte %d: %v", e.Op, e.Type, e.Offset, e.Err)
}

func (e *Error) Unwrap() error { return e.Err }

// Names identifies the Java package that prefixes a peer's class names and message names. Seata renamed its package in
// version 2.1. The Protobuf and Hessian codecs send these names, and a Java peer understands only the prefix of its own
// version.
type Names uint8

// Values of Names.
const (
	// Apache stands for org.apache.seata, which Seata 2.1 and later use.
	Apache Names = iota
	// IO stands for io.seata, which Seata used before version 2.1.
	IO
)

// String returns the name of the Java package.
func (n Names) String() string {
	if n == IO {
		return "io.seata"
	}
	return "org.apache.seata"
}
