package main

import (
	"context"
	"crypto/rand"
	"database/sql"
	"errors"
	"fmt"
	"net/http"
	"time"

	"github.com/cloudwego/hertz/pkg/app"
	hertz "github.com/cloudwego/hertz/pkg/app/client"
	"github.com/cloudwego/hertz/pkg/app/server"
	"github.com/cloudwego/hertz/pkg/protocol"
	kitex "github.com/cloudwego/kitex/client"
	"github.com/cloudwego/kitex/transport"

	"github.com/qiao-tx/qiao"
	"github.com/qiao-tx/qiao/samples/cloudwego/kitex_gen/shop"
	"github.com/qiao-tx/qiao/samples/cloudwego/kitex_gen/shop/stock"
	"github.com/qiao-tx/qiao/samples/cloudwego/qiaohertz"
	"github.com/qiao-tx/qiao/samples/cloudwego/qiaokitex"
	"github.com/qiao-tx/qiao/samples/internal/demo"
)

// callTimeout must be longer than 3 s, because a statement in the called service may wait that long for a locked row.
const callTimeout = 30 * time.Second

type orderRequest struct {
	Customer string `json:"customer"`
	Item     string `json:"item"`
	Quantity int64  `json:"quantity" vd:"$>0 && $<=1000"`
}

type orderService struct {
	q          *qiao.App
	db         *sql.DB
	stock      stock.Client
	web        *hertz.Client
	accountURL string
}

func newOrderService(q *qiao.App, db *sql.DB, stockAddress, accountURL string) (*orderService, error) {
	stockClient, err := stock.NewClient("stock",
		kitex.WithSuite(qiaokitex.ClientSuite{}), kitex.WithTransportProtocol(transport.TTHeader),
		kitex.WithHostPorts(stockAddress), kitex.WithConnectTimeout(callTimeout), kitex.WithRPCTimeout(callTimeout))
	if err != nil {
		return nil, err
	}
	web, err := hertz.NewClient(hertz.WithDialTimeout(callTimeout), hertz.WithClientReadTimeout(callTimeout))
	if err != nil {
		return nil, err
	}
	web.Use(qiaohertz.ClientMiddleware)
	return &orderService{q, db, stockClient, web, accountURL}, nil
}

// register adds a public route. It has no Qiao middleware, because customers must not join transactions.
func (s *orderService) register(h *server.Hertz) {
	h.POST("/orders", func(ctx context.Context, c *app.RequestContext) {
		var in orderRequest
		if err := c.BindAndValidate(&in); err != nil {
			c.AbortWithMsg(err.Error(), http.StatusBadRequest)
			return
		}
		respond(c, s.place(ctx, in))
	})
}

// place places an order in a global transaction, so it changes either all three databases or none. After a lock
// conflict it retries the whole transaction.
func (s *orderService) place(ctx context.Context, in orderRequest) error {
	return s.q.RunWith(ctx, qiao.Options{Name: "place-order", Retries: 1}, func(ctx context.Context) error {
		if err := s.take(ctx, in); err != nil {
			return err
		}
		if err := s.debit(ctx, in); err != nil {
			return err
		}
		_, err := s.db.ExecContext(ctx, "INSERT INTO orders VALUES (?, ?, ?)", rand.Text(), in.Customer, in.Quantity)
		return err
	})
}

// take asks the stock service to remove the ordered items. It returns errRefused if the stock is too low.
func (s *orderService) take(ctx context.Context, in orderRequest) error {
	err := s.stock.Take(ctx, in.Item, in.Quantity)
	if _, ok := errors.AsType[*shop.OutOfStock](err); ok {
		return errRefused
	}
	return err
}

// debit asks the account service to charge the customer. It returns errRefused if
// the balance is too low.
func (s *orderService) debit(ctx context.Context, in orderRequest) error {
	var form protocol.Args
	form.Set("customer", in.Customer)
	form.Set("amount", fmt.Sprint(in.Quantity*demo.Price))
	status, body, err := s.web.Post(ctx, nil, s.accountURL+"/debit", &form)
	if err != nil {
		return err
	}
	switch status { // Hertz does not turn an HTTP status into an error. Without this check, an unpaid order would commit.
	case http.StatusOK:
		return nil
	case http.StatusUnprocessableEntity:
		return errRefused
	}
	return fmt.Errorf("the account service answered %d: %s", status, body)
}
