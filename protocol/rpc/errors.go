package rpc

import (
	"errors"
	"fmt"

	"github.com/qiao-tx/qiao/protocol"
)

// The errors of a connection. The methods that send messages return them wrapped in an *Error.
var (
	// ErrClosed means that the connection is closed. Conn.Err returns the cause.
	ErrClosed = errors.New("the connection is closed")
	// ErrTimeout means that the response did not arrive in time.
	ErrTimeout = errors.New("no answer in time")
	// ErrOverloaded means that the write queue is full, because the peer reads too slowly. Try again later, or close
	// the connection.
	ErrOverloaded = errors.New("too many bytes wait to be written")
	// ErrIdle is the cause for closing a connection on which nothing was received for too long.
	ErrIdle = errors.New("nothing was received for too long")
	// ErrCodec means that a codec or compressor is not supported. Receiving a body in an unsupported encoding closes
	// the connection.
	ErrCodec = errors.New("unsupported codec or compressor")
	// ErrMessageType is the cause for closing a connection that has received a frame with an unknown message type.
	ErrMessageType = errors.New("unknown frame message type")
)

// Error describes why a message was not sent, or why a request got no response.
type Error struct {
	// Op is "call", "send" or "reply".
	Op string
	// Type is the message's type.
	Type protocol.TypeCode
	// Sent is true if the message may have been sent, so the peer may have acted on it. If Sent is false, the peer has
	// certainly not received the message, and the request may be retried on another connection.
	Sent bool
	// Err wraps ErrClosed, ErrTimeout, ErrOverloaded, the context's error, or the error from encoding the message.
	Err error
}

func (e *Error) Error() string {
	sent := "it was not sent"
	if e.Sent {
		sent = "it may have been sent"
	}
	return fmt.Sprintf("%s %v: %v; %s", e.Op, e.Type, e.Err, sent)
}

func (e *Error) Unwrap() error { return e.Err }

// SafeToRetry reports whether err guarantees that the message was not sent.
func SafeToRetry(err error) bool {
	var e *Error
	return errors.As(err, &e) && !e.Sent
}

// BodyError is the cause for closing a connection that has received a frame whose body cannot be decoded. The peer is
// either broken or uses a different protocol.
type BodyError struct {
	// Type is the message type code at the head of the body, if it has one.
	Type       protocol.TypeCode
	Codec      byte
	Compressor byte
	// RequestID is the frame's id.
	RequestID int32
	// Err wraps ErrCodec or the codec's error.
	Err error
}

func (e *BodyError) Error() string {
	if errors.Is(e.Err, ErrCodec) {
		return fmt.Sprintf("request id %d: %v", e.RequestID, e.Err)
	}
	return fmt.Sprintf("message type %v, request id %d, codec %d: %v", e.Type, e.RequestID, e.Codec, e.Err)
}

func (e *BodyError) Unwrap() error { return e.Err }
