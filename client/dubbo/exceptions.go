package dubbo

import (
	"context"
	"fmt"
	"reflect"
	"slices"

	"dubbo.apache.org/dubbo-go/v3/common/constant"
	"dubbo.apache.org/dubbo-go/v3/protocol/base"
	"dubbo.apache.org/dubbo-go/v3/protocol/invocation"
	"dubbo.apache.org/dubbo-go/v3/protocol/result"
	hessian "github.com/apache/dubbo-go-hessian2"
	"github.com/apache/dubbo-go-hessian2/java_exception"
	"google.golang.org/protobuf/proto"
)

// keyExceptionCode is the reply header in which Dubbo Java says that the reply's value is an exception.
const keyExceptionCode = "tri-exception-code"

// exceptionDecoder turns a Java exception into an error. Over triple, a Java provider without an IDL sends its exception as
// the value of a successful reply. dubbo-go would panic when it stores that value in a typed reply, and would report a
// success for a reply of type any.
type exceptionDecoder struct {
	base.Invoker
	// attempts gets the exception as its final result, because dubbo-go does not retry a handler's error over triple.
	attempts *attempts
}

func (d exceptionDecoder) Invoke(ctx context.Context, inv base.Invocation) result.Result {
	values := inv.ParameterRawValues() // the arguments, followed by the pointer to the reply
	if !repliesInHessian(d.Invoker, inv) || len(values) == 0 {
		return d.Invoker.Invoke(ctx, inv)
	}
	reply := values[len(values)-1]
	if _, isProtobuf := reply.(proto.Message); isProtobuf || reflect.ValueOf(reply).Kind() != reflect.Pointer {
		return d.Invoker.Invoke(ctx, inv)
	}

	var value any
	header, trailer := capture(inv, constant.ResponseHeaderKey), capture(inv, constant.ResponseTrailerKey)
	untyped := copyInvocation(inv)
	invocation.WithParameterRawValues(append(slices.Clone(values[:len(values)-1]), &value))(untyped)
	answer := d.Invoker.Invoke(ctx, untyped)

	thrown, isThrowable := value.(java_exception.Throwabler)
	code := header.Get(keyExceptionCode) + trailer.Get(keyExceptionCode)
	switch {
	case answer.Error() != nil:
		// That includes a reply of null, which must stay an error: it is also how dubbo-go rejects a call.
	case isThrowable:
		answer.SetError(thrown)
		d.attempts.setFinal(answer)
	case code != "" && code != "0": // Hessian has not recognized the exception's class.
		answer.SetError(java_exception.NewRuntimeException(fmt.Sprintf("%.1000s", fmt.Sprint(value))))
		d.attempts.setFinal(answer)
	case value != nil:
		answer.SetError(hessian.ReflectResponse(value, reply))
	}
	return answer
}

// repliesInHessian reports whether inv is a unary call over triple whose reply may be a Hessian value.
func repliesInHessian(next base.Invoker, inv base.Invocation) bool {
	url := next.GetURL()
	serialization := url.GetParam(constant.SerializationKey, constant.ProtobufSerialization)
	return url.Protocol == constant.TriProtocol && isUnary(inv) &&
		(serialization == constant.Hessian2Serialization || serialization == constant.ProtobufSerialization)
}
