package grpc_test

import (
	"context"
	"fmt"
	"log"
	"net"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/health/grpc_health_v1"

	"github.com/qiao-tx/qiao/client"
	"github.com/qiao-tx/qiao/client/carry"
	qiaogrpc "github.com/qiao-tx/qiao/client/grpc"
	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/server/servertest"
	"github.com/qiao-tx/qiao/tm"
)

// exampleService stands in for your own service. It implements gRPC's health service, so that no code has to be generated.
type exampleService struct {
	grpc_health_v1.UnimplementedHealthServer
	xids chan string
}

func (s *exampleService) Check(ctx context.Context, _ *grpc_health_v1.HealthCheckRequest) (*grpc_health_v1.HealthCheckResponse, error) {
	s.xids <- xid.FromContext(ctx) // statements that use this ctx join the caller's transaction
	return &grpc_health_v1.HealthCheckResponse{}, nil
}

// The handler of another service runs in the caller's global transaction.
func Example() {
	ctx := context.Background()
	coordinator, err := servertest.NewServer() // in production: qiao server
	if err != nil {
		log.Fatal(err)
	}
	defer coordinator.Close()
	c, err := client.Open(ctx, client.Config{Addresses: []string{coordinator.Address}, ApplicationID: "shop"})
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close(ctx)

	// The called service.
	server := grpc.NewServer(qiaogrpc.ServerOptions(carry.Policy{})...)
	service := &exampleService{xids: make(chan string, 1)}
	grpc_health_v1.RegisterHealthServer(server, service)
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		log.Fatal(err)
	}
	go func() { _ = server.Serve(listener) }()
	defer server.Stop()

	// The calling service.
	conn, err := grpc.NewClient(listener.Addr().String(),
		append(qiaogrpc.DialOptions(), grpc.WithTransportCredentials(insecure.NewCredentials()))...)
	if err != nil {
		log.Fatal(err)
	}
	defer func() { _ = conn.Close() }()
	err = c.TM().Run(ctx, tm.Options{Name: "order"}, func(ctx context.Context) error {
		if _, err := grpc_health_v1.NewHealthClient(conn).Check(ctx, &grpc_health_v1.HealthCheckRequest{}); err != nil {
			return err // rolls back
		}
		fmt.Println("same transaction:", <-service.xids == xid.FromContext(ctx))
		return nil
	})
	if err != nil {
		log.Fatal(err)
	}
	// Output: same transaction: true
}
