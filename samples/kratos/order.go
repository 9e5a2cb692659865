package main

import (
	"context"
	"crypto/rand"
	"database/sql"
	"errors"
	"net/http"

	kerrors "github.com/go-kratos/kratos/v2/errors"
	"github.com/go-kratos/kratos/v2/middleware/circuitbreaker"
	"github.com/go-kratos/kratos/v2/middleware/recovery"
	kgrpc "github.com/go-kratos/kratos/v2/transport/grpc"
	khttp "github.com/go-kratos/kratos/v2/transport/http"
	"google.golang.org/grpc"

	qiaogrpc "github.com/qiao-tx/qiao/client/grpc"
	qiaohttp "github.com/qiao-tx/qiao/client/http"
	"github.com/qiao-tx/qiao/samples/internal/demo"
	"github.com/qiao-tx/qiao/samples/shop/overgrpc/shoppb"
	"github.com/qiao-tx/qiao/tm"
)

// newOrderServer returns the HTTP server of the order service. Its requests come from customers, so it does not join a
// global transaction that a request's headers name.
func newOrderServer(s *orderService) *khttp.Server {
	server := khttp.NewServer(
		khttp.Address("127.0.0.1:0"),
		khttp.Timeout(orderTimeout),
		khttp.Middleware(recovery.Recovery(), transactionErrors),
	)
	server.Route("/").POST("/orders", handler(s.place))
	return server
}

type orderService struct {
	tm      *tm.Manager
	db      *sql.DB
	stock   *grpc.ClientConn
	account *khttp.Client
}

// dial connects to the stock and account services. Qiao's dial options and HTTP transport send the global transaction
// along with each call.
func (s *orderService) dial(ctx context.Context, stock, account string) (err error) {
	s.stock, err = kgrpc.DialInsecure(ctx,
		kgrpc.WithEndpoint(stock),
		kgrpc.WithTimeout(callTimeout),
		kgrpc.WithMiddleware(circuitbreaker.Client()),
		kgrpc.WithOptions(qiaogrpc.DialOptions()...),
	)
	if err != nil {
		return err
	}
	s.account, err = khttp.NewClient(ctx,
		khttp.WithEndpoint(account),
		khttp.WithTimeout(callTimeout),
		khttp.WithMiddleware(circuitbreaker.Client()),
		khttp.WithTransport(&qiaohttp.Transport{}),
	)
	return err
}

func (s *orderService) close() error { return errors.Join(s.stock.Close(), s.account.Close()) }

type orderRequest struct {
	Customer string `json:"customer"`
	Item     string `json:"item"`
	Quantity int64  `json:"quantity"`
}

// place runs an order in a global transaction, so it changes all three databases or none. After a lock conflict it
// retries the whole transaction, never a single call.
func (s *orderService) place(ctx context.Context, in *orderRequest) error {
	if in.Quantity < 1 || in.Quantity > 1000 {
		return kerrors.BadRequest("QUANTITY", "order from 1 to 1000 items")
	}
	return s.tm.Run(ctx, tm.Options{Name: "place-order", Retries: 1}, func(ctx context.Context) error {
		taking := &shoppb.Taking{Item: in.Item, Quantity: in.Quantity}
		if _, err := shoppb.NewStockClient(s.stock).Take(ctx, taking); err != nil {
			return forCustomer(err)
		}
		debit := &shoppb.Debiting{Customer: in.Customer, Amount: in.Quantity * demo.Price}
		if err := s.account.Invoke(ctx, http.MethodPost, "/debit", debit, &shoppb.Done{}); err != nil {
			return forCustomer(err)
		}
		_, err := s.db.ExecContext(ctx, "INSERT INTO orders VALUES (?, ?, ?)", rand.Text(), in.Customer, in.Quantity)
		return err
	})
}
