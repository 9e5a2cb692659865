package grpc_test

import (
	"context"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"
	gogrpc "google.golang.org/grpc"
	"google.golang.org/protobuf/reflect/protodesc"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/descriptorpb"

	"github.com/qiao-tx/qiao/client/carry"
	qiaogrpc "github.com/qiao-tx/qiao/client/grpc"
	"github.com/qiao-tx/qiao/client/internal/carrytest"
)

// registerCatalog registers the service catalog.Catalog as generated code would. Only its method Search is declared to
// have no side effects.
var registerCatalog = sync.OnceValue(func() error {
	const empty = ".catalog.Empty"
	readOnly := &descriptorpb.MethodOptions{IdempotencyLevel: descriptorpb.MethodOptions_NO_SIDE_EFFECTS.Enum()}
	file, err := protodesc.NewFile(&descriptorpb.FileDescriptorProto{
		Name: new("catalog.proto"), Package: new("catalog"), MessageType: []*descriptorpb.DescriptorProto{{Name: new("Empty")}},
		Service: []*descriptorpb.ServiceDescriptorProto{{Name: new("Catalog"), Method: []*descriptorpb.MethodDescriptorProto{
			{Name: new("Search"), InputType: new(empty), OutputType: new(empty), Options: readOnly},
			{Name: new("Add"), InputType: new(empty), OutputType: new(empty)},
		}}},
	}, nil)
	if err != nil {
		return err
	}
	return protoregistry.GlobalFiles.RegisterFile(file)
})

func TestOnlyAMethodThatMayWriteNeedsAReceipt(t *testing.T) {
	require.NoError(t, registerCatalog())
	withoutReceipt := func(context.Context, string, any, any, *gogrpc.ClientConn, ...gogrpc.CallOption) error { return nil }
	for method, want := range map[string]error{
		"/catalog.Catalog/Add":         carry.ErrNoReceipt,
		"/unknown.Service/Get":         carry.ErrNoReceipt,
		"/catalog.Catalog/Search":      nil,
		"/grpc.health.v1.Health/Check": nil,
	} {
		err := qiaogrpc.UnaryClient(carrytest.BeginWithoutJava(t), method, nil, nil, nil, withoutReceipt)
		require.ErrorIs(t, err, want, method)
	}
}
