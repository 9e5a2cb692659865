package sagaservice

import (
	"errors"
	"strings"

	"dubbo.apache.org/dubbo-go/v3/protocol/base"
	"dubbo.apache.org/dubbo-go/v3/protocol/dubbo/hessian2"
	"dubbo.apache.org/dubbo-go/v3/protocol/triple/triple_protocol"
	getty "github.com/apache/dubbo-getty"
	"google.golang.org/grpc/codes"

	"github.com/qiao-tx/qiao/saga"
)

// These Java class names are given to errors, so that a state's Catch, Retry and Status can match them.
const (
	illegalArgument  = "java.lang.IllegalArgumentException"
	rpcException     = "org.apache.dubbo.rpc.RpcException"
	connectException = "java.net.ConnectException"
	socketTimeout    = "java.net.SocketTimeoutException"
	ioException      = "java.io.IOException"
)

// invalidCall returns the error for a call that is invalid, for example because of its arguments.
func invalidCall(err error) error {
	return &saga.Exception{Class: illegalArgument, Message: err.Error(), Cause: err}
}

// notSent returns the error for a call that has certainly not reached a provider.
func notSent(err error) error {
	return &saga.Exception{Class: connectException, Also: []string{rpcException, ioException}, Message: err.Error(), NotSent: true, Cause: err}
}

// toException converts the error of a failed call to a *saga.Exception. The exception also records whether the call was
// never sent, or got no reply and so may have run.
func toException(r saga.Request, err error) error {
	prefix := r.Service + "." + r.Method + ": "
	if thrown, ok := hessian2.ToGenericException(err); ok {
		return &saga.Exception{Class: thrown.ExceptionClass, Message: prefix + thrown.ExceptionMessage, Cause: err}
	}
	var status *triple_protocol.Error
	if errors.As(err, &status) {
		return tripleException(prefix, status)
	}
	text := err.Error()
	e := &saga.Exception{Class: rpcException, Message: prefix + text, Cause: err}
	closed := errors.Is(err, base.ErrClientClosed) || errors.Is(err, base.ErrDestroyedInvoker) ||
		errors.Is(err, getty.ErrSessionClosed)
	if closed || isUnsentError(text) {
		return notSent(errors.New(e.Message))
	}
	if strings.HasPrefix(text, "maybe the client read timeout") {
		e.Also = []string{socketTimeout, ioException}
	}
	e.NoAnswer = true
	return e
}

// isUnsentError reports whether text belongs to an error that dubbo-go returns before it has sent anything. It compares
// texts because dubbo-go does not export these errors.
func isUnsentError(text string) bool {
	return text == "session not exist" || text == "client have been closed" ||
		strings.HasPrefix(text, "Failed to connect server ") ||
		strings.Contains(text, "No provider available for the service")
}

// isRefusedConnection reports whether text has the message of Unix or Windows for a refused connection.
func isRefusedConnection(text string) bool {
	return strings.Contains(text, "connection refused") || strings.Contains(text, "target machine actively refused it")
}

// tripleException converts a triple status error to a *saga.Exception. A status has no exception class, so the class is
// derived from its code, unless a Go provider has named a class in the error's text.
func tripleException(prefix string, status *triple_protocol.Error) error {
	text := status.Message()
	if exception, ok := strings.CutPrefix(text, "java exception: "); ok {
		if class, rest, ok := strings.Cut(exception, " - "); ok {
			return &saga.Exception{Class: class, Message: prefix + rest, Cause: status}
		}
	}
	code := codes.Code(status.Code())
	e := &saga.Exception{Class: "gRPC " + code.String(), Also: []string{rpcException}, Message: prefix + text, Cause: status}
	switch code {
	case codes.Unavailable:
		// An error from the wire does not prove that the call was not sent. The provider may be passing on the error of
		// a call that it made itself.
		e.NotSent = !triple_protocol.IsWireError(status) && isRefusedConnection(text)
		e.NoAnswer = !e.NotSent
	case codes.DeadlineExceeded:
		e.Also = append(e.Also, socketTimeout, ioException)
		e.NoAnswer = true
	case codes.Canceled, codes.Internal:
		e.NoAnswer = true
	case codes.Unknown, codes.InvalidArgument, codes.ResourceExhausted:
		if !triple_protocol.IsWireError(status) {
			// dubbo-go could not decode the reply. The call may have succeeded, so its outcome is unknown.
			e.Class = rpcException
			e.Also = []string{ioException}
			e.NoAnswer = true
		}
	}
	return e
}
