package sagaservice

import (
	"errors"
	"strings"

	"dubbo.apache.org/dubbo-go/v3/protocol/triple/triple_protocol"
	"google.golang.org/grpc/codes"

	"github.com/qiao-tx/qiao/client/dubbo/internal/dubboerr"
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
	if class, message, ok := dubboerr.Exception(err); ok {
		return &saga.Exception{Class: class, Message: prefix + message, Cause: err}
	}
	var status *triple_protocol.Error
	if errors.As(err, &status) {
		return tripleException(prefix, status)
	}
	text := err.Error()
	e := &saga.Exception{Class: rpcException, Message: prefix + text, Cause: err}
	if dubboerr.NotSent(err) {
		return notSent(errors.New(e.Message))
	}
	if strings.HasPrefix(text, "maybe the client read timeout") {
		e.Also = []string{socketTimeout, ioException}
	}
	e.NoAnswer = true
	return e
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
		e.NotSent = dubboerr.NotSent(status)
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
