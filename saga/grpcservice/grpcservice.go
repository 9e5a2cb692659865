// Package grpcservice lets the states of a saga's state machine call unary gRPC methods, without generated code.
//
// Create an [Invoker] with [New], and put it into saga.Config.Invokers under the ServiceType that your states use.
// [Config] maps each ServiceName to a connection:
//
//	invoker, err := grpcservice.New(grpcservice.Config{
//		Connections: map[string]grpc.ClientConnInterface{"shop.v1.Stock": conn},
//		Descriptors: descriptors,
//	})
//
// A failed call becomes an error, such as "gRPC NotFound", which a state's Catch and Retry can name. Calls may be
// repeated, so services must recognize duplicates by the idempotency key in the metadata [MetadataKey].
package grpcservice

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protodesc"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/descriptorpb"
	"google.golang.org/protobuf/types/dynamicpb"

	"google.golang.org/grpc/codes"

	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/saga"
	"github.com/qiao-tx/qiao/saga/internal/fromtext"
)

// The metadata keys that a call carries in addition to the XID.
const (
	// MetadataKey carries saga.Call.Key, the idempotency key. It is the same for all repetitions of a call.
	MetadataKey = "idempotency-key"
	// MetadataInstance, MetadataState and MetadataCompensates carry the fields of saga.Call with these names.
	MetadataInstance    = "qiao-saga"
	MetadataState       = "qiao-saga-state-bin" // binary, because a state's name need not be ASCII
	MetadataCompensates = "qiao-saga-compensates"
)

// Config configures how an Invoker reaches its services.
type Config struct {
	// Connections maps a state's ServiceName to a connection. The name is the full name of the gRPC service, such as
	// "shop.v1.Orders". The Invoker does not close the connections.
	Connections map[string]grpc.ClientConnInterface
	// Descriptors describes the services, in the form that protoc --descriptor_set_out --include_imports writes. A
	// service without a descriptor is called with JSON messages, using the content subtype "json".
	Descriptors *descriptorpb.FileDescriptorSet
}

// Invoker calls services over gRPC. A state's ServiceMethod is the name of a unary method, and its first Input is the
// request, in protobuf's JSON form. The result is the response in the same form, except that 64-bit integers are
// numbers instead of strings. The class of an error names its status code, as in "gRPC NotFound".
type Invoker struct {
	connections map[string]grpc.ClientConnInterface
	files       *protoregistry.Files
}

// New returns an Invoker. It fails if the descriptors are incomplete.
func New(cfg Config) (*Invoker, error) {
	i := &Invoker{connections: cfg.Connections, files: &protoregistry.Files{}}
	if cfg.Descriptors == nil {
		return i, nil
	}
	files, err := protodesc.NewFiles(cfg.Descriptors)
	if err != nil {
		return nil, fmt.Errorf("saga services over gRPC: descriptors: %w; make them with --include_imports", err)
	}
	i.files = files
	return i, nil
}

// Invoke implements saga.Invoker.
func (i *Invoker) Invoke(ctx context.Context, r saga.Request) (any, error) {
	connection := i.connections[r.Service]
	if connection == nil {
		return nil, illegalArgument(fmt.Errorf("%w %q: no connection; add it to grpcservice.Config.Connections", saga.ErrNoService, r.Service))
	}
	var request any = map[string]any{}
	if len(r.Input) > 0 && r.Input[0] != nil {
		request = r.Input[0]
	}
	requestJSON, err := json.Marshal(request)
	if err != nil {
		return nil, illegalArgument(err)
	}
	ctx = withCall(ctx, r.Call)
	method := "/" + r.Service + "/" + r.Method
	descriptor, err := i.files.FindDescriptorByName(protoreflect.FullName(r.Service))
	if errors.Is(err, protoregistry.NotFound) {
		return callJSON(ctx, connection, method, requestJSON)
	}
	service, ok := descriptor.(protoreflect.ServiceDescriptor)
	if err != nil || !ok {
		return nil, illegalArgument(fmt.Errorf("%q is no service in the descriptors", r.Service))
	}
	m := service.Methods().ByName(protoreflect.Name(r.Method))
	if m == nil || m.IsStreamingClient() || m.IsStreamingServer() {
		return nil, illegalArgument(fmt.Errorf("%w: service %q has no unary method %q", saga.ErrNoService, r.Service, r.Method))
	}
	return i.callProto(ctx, connection, method, m, requestJSON, requestWithTexts(ctx, r.Input))
}

// illegalArgument wraps an error in the configuration or the input, which has prevented the call.
func illegalArgument(err error) error {
	return &saga.Exception{Class: "java.lang.IllegalArgumentException", Message: err.Error(), Cause: err}
}

// callProto calls a method that has a descriptor. requestJSON is the request. If it
// does not match the request type, fallback is tried instead. fallback is the same
// request with strings for the values that an earlier service returned as text, such
// as "42" for 42.
func (i *Invoker) callProto(ctx context.Context, c grpc.ClientConnInterface, method string, descriptor protoreflect.MethodDescriptor, requestJSON, fallback []byte) (any, error) {
	in := dynamicpb.NewMessage(descriptor.Input())
	out := dynamicpb.NewMessage(descriptor.Output())
	types := dynamicpb.NewTypes(i.files)
	options := protojson.UnmarshalOptions{Resolver: types}
	if err := options.Unmarshal(requestJSON, in); err != nil {
		fallbackMatches := fallback != nil && options.Unmarshal(fallback, in) == nil
		if !fallbackMatches {
			return nil, illegalArgument(fmt.Errorf("%s: the input is no %s: %w", method, descriptor.Input().FullName(), err))
		}
	}

	var server peer.Peer
	if err := c.Invoke(ctx, method, proto.Message(in), proto.Message(out), grpc.Peer(&server)); err != nil {
		return nil, statusError(method, err, server)
	}
	response, err := (protojson.MarshalOptions{Resolver: types, EmitDefaultValues: true}).Marshal(out)
	if err != nil {
		return nil, fmt.Errorf("%s: the answer: %w", method, err)
	}
	if view, err := decodeJSON(method, response); err == nil {
		// Also keep the response with its 64-bit integers as strings, so that later
		// states can use them either as numbers or as text. It is decoded twice
		// because withNumbers modifies its argument.
		fromtext.FromContext(ctx).SetResult(view)
	}
	v, err := decodeJSON(method, response)
	return withNumbers(v, descriptor.Output()), err
}

// callJSON calls a method that has no descriptor, with JSON messages.
func callJSON(ctx context.Context, c grpc.ClientConnInterface, method string, requestJSON []byte) (any, error) {
	var response []byte
	var server peer.Peer
	if err := c.Invoke(ctx, method, requestJSON, &response, grpc.ForceCodec(jsonCodec{}), grpc.Peer(&server)); err != nil {
		return nil, statusError(method, err, server)
	}
	return decodeJSON(method, response)
}

// decodeJSON decodes a JSON response without losing the digits of its numbers.
func decodeJSON(method string, response []byte) (any, error) {
	if len(response) == 0 {
		return nil, nil
	}
	d := json.NewDecoder(strings.NewReader(string(response)))
	d.UseNumber()
	var v any
	if err := d.Decode(&v); err != nil {
		return nil, &saga.Exception{Message: fmt.Sprintf("%s: the answer is no JSON: %v", method, err), NoAnswer: true, Cause: err}
	}
	return v, nil
}

// withCall adds the XID and the fields of c to the outgoing metadata of ctx. Other metadata is kept.
func withCall(ctx context.Context, c saga.Call) context.Context {
	md, _ := metadata.FromOutgoingContext(ctx)
	md = md.Copy()
	if md == nil {
		md = metadata.MD{}
	}
	if c.XID != "" {
		md.Set(xid.KeyBranchType, xid.TypeSaga)
	}
	fields := map[string]string{
		xid.Key:             c.XID,
		MetadataKey:         c.Key,
		MetadataInstance:    c.Instance,
		MetadataState:       c.State,
		MetadataCompensates: c.Compensates,
	}
	for key, v := range fields {
		if v != "" {
			md.Set(key, v)
		}
	}
	return metadata.NewOutgoingContext(ctx, md)
}

// statusError converts the error of a failed call to a saga.Exception.
//
// The exception is marked NotSent only if dialing has failed and no peer was reached. The status alone does not prove
// that, because a service that was reached may pass on the dial error of another service.
func statusError(method string, err error, server peer.Peer) error {
	const generalClass = "io.grpc.StatusRuntimeException"
	s := status.Convert(err)
	e := &saga.Exception{Class: "gRPC " + s.Code().String(), Also: []string{generalClass}, Message: method + ": " + s.Message(), Cause: err}
	switch s.Code() {
	case codes.Unavailable:
		e.NotSent = server.Addr == nil && strings.Contains(s.Message(), "while dialing")
		e.NoAnswer = !e.NotSent
	case codes.DeadlineExceeded, codes.Canceled, codes.Unknown, codes.Internal:
		e.NoAnswer = true
	case codes.ResourceExhausted:
		if strings.HasPrefix(s.Message(), "grpc: ") {
			// gRPC itself has rejected a message as too long. It may be the response to a successful call, so this must
			// not look like a refusal by the service.
			e.Class = generalClass
			e.Also = nil
			e.NoAnswer = true
		}
	}
	return e
}

// jsonCodec is a gRPC codec that passes already encoded JSON through unchanged.
type jsonCodec struct{}

func (jsonCodec) Name() string { return "json" }

func (jsonCodec) Marshal(v any) ([]byte, error) {
	text, ok := v.([]byte)
	if !ok {
		return nil, fmt.Errorf("want JSON, found a %T", v)
	}
	return text, nil
}

func (jsonCodec) Unmarshal(data []byte, v any) error {
	text, ok := v.(*[]byte)
	if !ok {
		return fmt.Errorf("want JSON, found a %T", v)
	}
	*text = append([]byte(nil), data...)
	return nil
}
