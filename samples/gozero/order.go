package main

import (
	"context"
	"crypto/rand"
	"fmt"
	"net/http"

	"github.com/zeromicro/go-zero/core/stores/sqlx"
	"github.com/zeromicro/go-zero/rest"
	"github.com/zeromicro/go-zero/rest/httpc"
	"github.com/zeromicro/go-zero/rest/httpx"
	"github.com/zeromicro/go-zero/zrpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	qiaogrpc "github.com/qiao-tx/qiao/client/grpc"
	qiaohttp "github.com/qiao-tx/qiao/client/http"
	"github.com/qiao-tx/qiao/samples/internal/demo"
	"github.com/qiao-tx/qiao/samples/shop/overgrpc/shoppb"
	"github.com/qiao-tx/qiao/tm"
)

type orderRequest struct {
	Customer string `json:"customer"`
	Item     string `json:"item"`
	Quantity int64  `json:"quantity,range=[1:1000]"`
}

// newOrderServer returns the public server for customers. It has no Qiao middleware, because customers' requests must
// not join transactions.
func newOrderServer(c rest.RestConf, s *orderService) *rest.Server {
	server := rest.MustNewServer(c)
	server.AddRoute(rest.Route{Method: http.MethodPost, Path: "/orders", Handler: func(w http.ResponseWriter, r *http.Request) {
		var in orderRequest
		if err := httpx.Parse(r, &in); err != nil {
			httpx.Error(w, err)
			return
		}
		respond(w, s.place(r.Context(), in))
	}})
	return server
}

type orderService struct {
	tm         *tm.Manager
	db         sqlx.SqlConn
	stock      zrpc.Client
	account    httpc.Service
	accountURL string
}

func newOrderService(m *tm.Manager, db sqlx.SqlConn, c zrpc.RpcClientConf, accountURL string) *orderService {
	stock := zrpc.MustNewClient(c,
		zrpc.WithUnaryClientInterceptor(qiaogrpc.UnaryClient), zrpc.WithStreamClientInterceptor(qiaogrpc.StreamClient))
	account := httpc.NewServiceWithClient("account", &http.Client{Transport: &qiaohttp.Transport{}})
	return &orderService{m, db, stock, account, accountURL}
}

// place places an order in a global transaction, so it changes either all three databases or none. After a lock
// conflict it retries the whole transaction, never a single call.
func (s *orderService) place(ctx context.Context, in orderRequest) error {
	return s.tm.Run(ctx, tm.Options{Name: "place-order", Retries: 1}, func(ctx context.Context) error {
		if err := s.take(ctx, in); err != nil {
			return err
		}
		if err := s.debit(ctx, in); err != nil {
			return err
		}
		_, err := s.db.ExecCtx(ctx, "INSERT INTO orders VALUES (?, ?, ?)", rand.Text(), in.Customer, in.Quantity)
		return err
	})
}

// take asks the stock service to remove the ordered items. It returns errRefused if the stock is too low.
func (s *orderService) take(ctx context.Context, in orderRequest) error {
	_, err := shoppb.NewStockClient(s.stock.Conn()).Take(ctx, &shoppb.Taking{Item: in.Item, Quantity: in.Quantity})
	if status.Code(err) == codes.FailedPrecondition {
		return errRefused
	}
	return err
}

// debit asks the account service to charge the customer. It returns errRefused if the balance is too low.
func (s *orderService) debit(ctx context.Context, in orderRequest) error {
	request := debitRequest{in.Customer, in.Quantity * demo.Price}
	response, err := s.account.Do(ctx, http.MethodPost, s.accountURL+"/debit", request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	// httpc does not turn an HTTP status into an error. Without this check, an unpaid order would commit.
	switch response.StatusCode {
	case http.StatusOK:
		return nil
	case http.StatusUnprocessableEntity:
		return errRefused
	}
	return fmt.Errorf("the account service answered %s", response.Status)
}
