// Package dubboerr classifies the errors of dubbo-go's calls: whether a call has certainly done no work, and whether an
// error is a provider's exception.
package dubboerr

import (
	"errors"
	"net"
	"strings"

	"dubbo.apache.org/dubbo-go/v3/protocol/base"
	"dubbo.apache.org/dubbo-go/v3/protocol/dubbo/hessian2"
	"dubbo.apache.org/dubbo-go/v3/protocol/triple/triple_protocol"
	"github.com/apache/dubbo-go-hessian2/java_exception"
)

// NotSent reports whether err proves that the call never left this process as a whole. An error from the provider proves
// nothing, whatever its text, because the provider may be passing on the error of a call that it made itself.
func NotSent(err error) bool {
	if err == nil || triple_protocol.IsWireError(err) || IsException(err) {
		return false
	}
	if errors.Is(err, base.ErrClientClosed) || errors.Is(err, base.ErrDestroyedInvoker) {
		return true
	}
	if failed, ok := errors.AsType[*net.OpError](err); ok {
		if _, overTriple := errors.AsType[*triple_protocol.Error](err); overTriple {
			return failed.Op == "dial" // A failed write may belong to another call on the connection.
		}
		// The protocol dubbo sends each call with one write, and adds no text to its error. Other protocols may have
		// succeeded in an earlier attempt of their own.
		return failed.Op == "write" && err.Error() == failed.Error()
	}
	// dubbo-go does not export the remaining errors. The first is getty's, which a program with only triple does not link.
	text := err.Error()
	return text == "session Already Closed" || text == "session not exist" || text == "client have been closed" ||
		text == "provider is closing" || strings.HasPrefix(text, "Failed to connect server ") ||
		strings.HasPrefix(text, "failed to create client connection to ") ||
		(strings.HasPrefix(text, "Failed to invoke the method ") && strings.Contains(text, "No provider "))
}

// IsException reports whether err is or wraps a Java exception, which is how the protocol dubbo transports every error
// of a handler.
func IsException(err error) bool {
	for ; err != nil; err = errors.Unwrap(err) {
		if _, _, ok := Exception(err); ok {
			return true
		}
	}
	return false
}

// Exception returns the class and the message of err, if err is a Java exception.
func Exception(err error) (class, message string, ok bool) {
	switch thrown := err.(type) {
	case *java_exception.DubboGenericException:
		return thrown.ExceptionClass, thrown.ExceptionMessage, true
	case java_exception.DubboGenericException:
		return thrown.ExceptionClass, thrown.ExceptionMessage, true
	case *hessian2.GenericException:
		return thrown.ExceptionClass, thrown.ExceptionMessage, true
	case hessian2.GenericException:
		return thrown.ExceptionClass, thrown.ExceptionMessage, true
	case java_exception.Throwabler:
		return thrown.JavaClassName(), thrown.Error(), true
	}
	return "", "", false
}
