package grpc

import (
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/qiao-tx/qiao/protocol/frame"
	"github.com/qiao-tx/qiao/protocol/rpc"
)

// statusCode is a gRPC status code.
type statusCode int

// The status codes with which this package ends streams.
const (
	codeOK                 statusCode = 0
	codeInvalidArgument    statusCode = 3
	codeResourceExhausted  statusCode = 8
	codeFailedPrecondition statusCode = 9
	codeUnimplemented      statusCode = 12
	codeUnavailable        statusCode = 14
)

// ErrUnavailable asks the client to use another coordinator, or to try again later. A stream that is closed with a
// cause that wraps it ends with the gRPC status UNAVAILABLE.
var ErrUnavailable = errors.New("the coordinator is not available")

// statusCodeOf returns the gRPC status code for a stream that is closed with the given cause.
func statusCodeOf(cause error) statusCode {
	var bodyErr *rpc.BodyError
	switch {
	case cause == nil, errors.Is(cause, io.EOF):
		return codeOK
	case errors.Is(cause, rpc.ErrCodec):
		return codeUnimplemented
	case errors.Is(cause, frame.ErrTooLarge):
		return codeResourceExhausted
	case errors.As(cause, &bodyErr), errors.Is(cause, errMessage), errors.Is(cause, frame.ErrHead):
		return codeInvalidArgument
	case errors.Is(cause, ErrUnavailable), errors.Is(cause, rpc.ErrIdle), errors.Is(cause, rpc.ErrOverloaded):
		return codeUnavailable
	}
	return codeFailedPrecondition
}

// encodeStatusMessage encodes s for the header grpc-message. It truncates s to 1 KiB, and percent-encodes "%" and all
// bytes that are not printable ASCII.
func encodeStatusMessage(s string) string {
	const maxBytes = 1 << 10
	if len(s) > maxBytes {
		s = s[:maxBytes]
	}
	var b strings.Builder
	for i := range len(s) {
		if c := s[i]; c < ' ' || c > '~' || c == '%' {
			fmt.Fprintf(&b, "%%%02X", c)
		} else {
			b.WriteByte(c)
		}
	}
	return b.String()
}
