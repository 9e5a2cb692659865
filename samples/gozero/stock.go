package main

import (
	"context"
	"database/sql"
	"errors"

	"github.com/zeromicro/go-zero/core/stores/sqlx"
	"github.com/zeromicro/go-zero/zrpc"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/qiao-tx/qiao/client/carry"
	qiaogrpc "github.com/qiao-tx/qiao/client/grpc"
	"github.com/qiao-tx/qiao/samples/shop/overgrpc/shoppb"
	"github.com/qiao-tx/qiao/tm"
)

// newStockServer returns the zrpc server of the stock service. Qiao's server options
// make the handlers join the caller's global transaction.
func newStockServer(c zrpc.RpcServerConf, register func(*grpc.Server)) *zrpc.RpcServer {
	server := zrpc.MustNewServer(c, register)
	server.AddOptions(qiaogrpc.ServerOptions(carry.Policy{})...)
	return server
}

type stockService struct {
	shoppb.UnimplementedStockServer
	model stockModel
}

// Take removes a quantity of an item from the stock. It reports insufficient stock and lock conflicts with gRPC codes
// that zrpc's circuit breakers do not count.
func (s *stockService) Take(ctx context.Context, in *shoppb.Taking) (*shoppb.Done, error) {
	err := s.model.Take(ctx, in.Item, in.Quantity)
	switch {
	case errors.Is(err, errRefused):
		return nil, status.Error(codes.FailedPrecondition, err.Error())
	case errors.Is(err, tm.ErrLockConflict):
		return nil, status.Error(codes.Aborted, err.Error())
	}
	return &shoppb.Done{}, err
}

// stockModel accesses the table stock through a Redis cache, like a cached model of go-zero.
type stockModel struct{ cachedConn }

const stockKey = "cache:stock:item:"

func (m stockModel) Quantity(ctx context.Context, item string) (n int64, err error) {
	err = m.QueryRowCtx(ctx, &n, stockKey+item, func(ctx context.Context, conn sqlx.SqlConn, v any) error {
		return conn.QueryRowCtx(ctx, v, "SELECT quantity FROM stock WHERE item = ?", item)
	})
	return n, err
}

func (m stockModel) Take(ctx context.Context, item string, n int64) error {
	return refusedIfUnchanged(m.ExecCtx(ctx, func(ctx context.Context, conn sqlx.SqlConn) (sql.Result, error) {
		return conn.ExecCtx(ctx, "UPDATE stock SET quantity = quantity - ? WHERE item = ? AND quantity >= ?", n, item, n)
	}, stockKey+item))
}
