package main

import (
	"context"
	"database/sql"

	"github.com/go-kratos/kratos/v2/middleware/recovery"
	kgrpc "github.com/go-kratos/kratos/v2/transport/grpc"

	"github.com/qiao-tx/qiao/client/carry"
	qiaogrpc "github.com/qiao-tx/qiao/client/grpc"
	"github.com/qiao-tx/qiao/samples/shop/overgrpc/shoppb"
)

// newStockServer returns the gRPC server of the stock service. Qiao's server options make the handlers join the
// caller's global transaction.
func newStockServer(db *sql.DB) *kgrpc.Server {
	server := kgrpc.NewServer(
		kgrpc.Address("127.0.0.1:0"),
		kgrpc.Timeout(callTimeout),
		kgrpc.Middleware(recovery.Recovery(), transactionErrors),
		kgrpc.Options(qiaogrpc.ServerOptions(carry.Policy{})...),
	)
	shoppb.RegisterStockServer(server, &stockService{db: db})
	return server
}

type stockService struct {
	shoppb.UnimplementedStockServer
	db *sql.DB
}

func (s *stockService) Take(ctx context.Context, in *shoppb.Taking) (*shoppb.Done, error) {
	return &shoppb.Done{}, updateOrRefuse(ctx, s.db, errNoStock,
		"UPDATE stock SET quantity = quantity - ? WHERE item = ? AND quantity >= ?", in.Quantity, in.Item, in.Quantity)
}
