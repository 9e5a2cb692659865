package connect

import (
	nethttp "net/http"
	"reflect"

	goconnect "connectrpc.com/connect"
)

// withOwnHeader returns a request of the same type with a copy of the headers, and a function to call after it was sent.
//
// The caller may send its request again outside of the transaction, so its headers must not keep the XID. They cannot
// be restored afterwards either: net/http may still read them after a cancelled call. Later interceptors may assert
// the request's type, and Connect has no way to clone one, hence the reflection.
func withOwnHeader(request goconnect.AnyRequest) (own goconnect.AnyRequest, sent func()) {
	header := request.Header().Clone()
	original := reflect.ValueOf(request)
	if field[nethttp.Header](original, "header") == nil || field[string](original, "method") == nil {
		return wrapped{request, header}, func() {}
	}
	clone := reflect.New(original.Type().Elem())
	clone.Elem().Set(original.Elem())
	*field[nethttp.Header](clone, "header") = header
	own = clone.Interface().(goconnect.AnyRequest)
	return own, func() { *field[string](original, "method") = own.HTTPMethod() }
}

// field returns the address of a field of a *connect.Request, or nil if request is something else or has no such field.
func field[T any](request reflect.Value, name string) *T {
	if request.Kind() != reflect.Pointer || request.Type().Elem().PkgPath() != reflect.TypeFor[goconnect.Spec]().PkgPath() {
		return nil
	}
	f := request.Elem().FieldByName(name)
	if !f.IsValid() || f.Type() != reflect.TypeFor[T]() {
		return nil
	}
	return (*T)(f.Addr().UnsafePointer())
}

// wrapped replaces the headers of a request that cannot be cloned, such as the wrapper of an earlier interceptor.
type wrapped struct {
	goconnect.AnyRequest
	header nethttp.Header
}

func (w wrapped) Header() nethttp.Header { return w.header }
