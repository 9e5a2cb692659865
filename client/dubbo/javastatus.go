package dubbo

import (
	"net/http"
	"reflect"

	"dubbo.apache.org/dubbo-go/v3/protocol/base"
	"dubbo.apache.org/dubbo-go/v3/protocol/triple/triple_protocol"
)

// This file keeps the error of a Java service with Protobuf messages. Dubbo Java 3.3 sends the error's gRPC status and
// message in the headers of a reply with the HTTP status 500. gRPC requires 200, so dubbo-go discards those headers, and
// reports only "HTTP status 500".

// statusFixer wraps dubbo-go's HTTP client, and gives the status 200 to each reply that has a gRPC error.
type statusFixer struct{ triple_protocol.HTTPClient }

func (f statusFixer) Do(request *http.Request) (*http.Response, error) {
	response, err := f.HTTPClient.Do(request)
	if err != nil {
		return nil, err
	}
	if code := response.Header.Get("Grpc-Status"); code != "" && code != "0" {
		response.StatusCode = http.StatusOK
	}
	return response, nil
}

// keepJavaErrors installs a statusFixer in the triple invoker behind next, which must not be in use yet.
//
// dubbo-go has no option for its HTTP client, so keepJavaErrors sets an unexported field. If a version of dubbo-go lacks
// that field, it does nothing: such a call still fails, but without Java's message.
func keepJavaErrors(next base.Invoker) {
	v := reflect.ValueOf(next)
	if protocolInvoker := field(v, "invoker"); protocolInvoker.IsValid() { // Further filters follow.
		v = protocolInvoker
	}
	for _, name := range []string{"clientManager", "triClient", "protocolClient", "HTTPClient"} {
		v = field(v, name)
	}
	if v.CanAddr() && v.Type() == reflect.TypeFor[triple_protocol.HTTPClient]() {
		client := (*triple_protocol.HTTPClient)(v.Addr().UnsafePointer())
		*client = statusFixer{*client}
	}
}

// field returns the named field of the struct that v holds or points to, or the zero Value.
func field(v reflect.Value, name string) reflect.Value {
	for v.Kind() == reflect.Pointer || v.Kind() == reflect.Interface {
		v = v.Elem()
	}
	if v.Kind() != reflect.Struct {
		return reflect.Value{}
	}
	return v.FieldByName(name)
}
