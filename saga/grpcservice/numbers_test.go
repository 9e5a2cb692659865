package grpcservice_test

import (
	"encoding/json"
	"fmt"
	"net"
	"testing"

	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/encoding/prototext"
	"google.golang.org/protobuf/reflect/protodesc"
	"google.golang.org/protobuf/types/descriptorpb"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/qiao-tx/qiao/saga"
	"github.com/qiao-tx/qiao/saga/grpcservice"
	"github.com/qiao-tx/qiao/saga/sagalog"
)

// orders describes a service whose method returns its request as the response.
const orders = `
name: "orders.proto" package: "shop.v1" syntax: "proto3" dependency: "google/protobuf/wrappers.proto"
message_type {
  name: "Order"
  field { name: "id" number: 1 type: TYPE_INT64 label: LABEL_OPTIONAL json_name: "id" }
  field { name: "many" number: 2 type: TYPE_FIXED64 label: LABEL_REPEATED json_name: "many" }
  field { name: "counts" number: 3 type: TYPE_MESSAGE type_name: ".shop.v1.Order.CountsEntry" label: LABEL_REPEATED json_name: "counts" }
  field { name: "per_haps" number: 4 type: TYPE_MESSAGE type_name: ".google.protobuf.Int64Value" label: LABEL_OPTIONAL json_name: "perHaps" }
  field { name: "next" number: 5 type: TYPE_MESSAGE type_name: ".shop.v1.Order" label: LABEL_OPTIONAL json_name: "next" }
  field { name: "text" number: 6 type: TYPE_STRING label: LABEL_OPTIONAL json_name: "text" }
  field { name: "texts" number: 7 type: TYPE_STRING label: LABEL_REPEATED json_name: "texts" }
  nested_type {
    name: "CountsEntry" options { map_entry: true }
    field { name: "key" number: 1 type: TYPE_STRING label: LABEL_OPTIONAL json_name: "key" }
    field { name: "value" number: 2 type: TYPE_SINT64 label: LABEL_OPTIONAL json_name: "value" }
  }
}
service { name: "Orders" method { name: "Echo" input_type: ".shop.v1.Order" output_type: ".shop.v1.Order" } }`

// octets is a gRPC codec that passes the bytes of messages through unchanged.
type octets struct{}

func (octets) Name() string                  { return "proto" }
func (octets) Marshal(v any) ([]byte, error) { return *v.(*[]byte), nil }
func (octets) Unmarshal(data []byte, v any) error {
	*v.(*[]byte) = append([]byte{}, data...)
	return nil
}

func echoingOrders(t *testing.T) *grpcservice.Invoker {
	server := grpc.NewServer(grpc.ForceServerCodec(octets{}), grpc.UnknownServiceHandler(func(_ any, s grpc.ServerStream) error {
		var message []byte
		if err := s.RecvMsg(&message); err != nil {
			return err
		}
		return s.SendMsg(&message)
	}))
	l, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	go func() { _ = server.Serve(l) }()
	t.Cleanup(server.Stop)

	file := &descriptorpb.FileDescriptorProto{}
	require.NoError(t, prototext.Unmarshal([]byte(orders), file))
	i, err := grpcservice.New(grpcservice.Config{
		Descriptors: &descriptorpb.FileDescriptorSet{File: []*descriptorpb.FileDescriptorProto{
			protodesc.ToFileDescriptorProto(wrapperspb.File_google_protobuf_wrappers_proto), file}},
		Connections: map[string]grpc.ClientConnInterface{"shop.v1.Orders": dial(t, l.Addr().String())},
	})
	require.NoError(t, err)
	return i
}

// TestIntegersOf64Bits checks that 64-bit integers come back as numbers with all their digits, wherever they are in a
// message.
func TestIntegersOf64Bits(t *testing.T) {
	i := echoingOrders(t)
	const big = 1694991816469950466
	inner := map[string]any{"id": json.Number(fmt.Sprint(big)), "many": []any{json.Number("18446744073709551615")}, "text": "12", "texts": []any{"7"},
		"counts": map[string]any{"a": json.Number("-9223372036854775808")}, "perHaps": json.Number("9007199254740993")}
	order := map[string]any{"id": json.Number("0"), "many": []any{}, "text": "桥 🌉", "texts": []any{}, "counts": map[string]any{}, "next": inner}
	got, err := i.Invoke(t.Context(), saga.Request{Service: "shop.v1.Orders", Method: "Echo", Input: []any{order}})
	require.NoError(t, err)
	require.Equal(t, order, got)
}

func TestIntegersOf64BitsAreAlsoText(t *testing.T) {
	e, err := saga.Open(t.Context(), saga.Config{Store: sagalog.NewMemory(), Invokers: map[string]saga.Invoker{"grpc": echoingOrders(t)}})
	require.NoError(t, err)
	defer func() { require.NoError(t, e.Close(t.Context())) }()
	const echo = `"Type": "ServiceTask", "ServiceType": "grpc", "ServiceName": "shop.v1.Orders", "ServiceMethod": "Echo"`
	_, err = e.Define(t.Context(), []byte(`{"Name": "m", "StartState": "A", "States": {
	  "A": {`+echo+`, "Input": [{"id": 7, "text": "7", "next": {"many": [8]}}], "Output": {"id": "$.id"}, "CompensateState": "U",
	    "Status": {"id == '7' and id == 7 and next.many.contains('8') and next.getId() == '0' and text != 7": "SU"}},
	  "U": {`+echo+`, "Input": [{"id": "$.[id]", "text": "$.[id]"}], "Output": {"text": "$.text"}}}}`))
	require.NoError(t, err)
	s, err := e.Start(t.Context(), "m", nil, saga.StartOptions{})
	require.NoError(t, err)
	s, err = e.Compensate(t.Context(), s.ID, nil)
	require.NoError(t, err)
	require.Equal(t, map[string]any{"id": int64(7), "text": "7"}, s.Variables)
}
