// Command kratos is a sample shop of three Kratos services. The order service begins a global transaction. The stock
// service joins it over gRPC, and the account service over HTTP.
//
// Run it with "go run .". Start reading at order.go; docs/propagation.md explains the sample.
package main

import (
	"context"
	"errors"
	"time"

	"github.com/go-kratos/kratos/v2"
	"github.com/go-kratos/kratos/v2/log"

	"github.com/qiao-tx/qiao/samples/internal/demo"
)

// A statement may wait 3 s for a locked row. Kratos's default timeouts are shorter than that (1 s in servers and 2 s in
// clients), so the sample raises them.
const (
	callTimeout  = 10 * time.Second
	orderTimeout = 45 * time.Second // covers two attempts with two calls each
)

func main() {
	log.SetLogger(log.NewFilter(log.DefaultLogger, log.FilterLevel(log.LevelWarn)))
	demo.Main(start)
}

func start(ctx context.Context, env *demo.Env) (url string, stop func(), err error) {
	stock := newStockServer(env.Stock)
	account := newAccountServer(env.Accounts)
	stockURL, stockErr := stock.Endpoint()
	accountURL, accountErr := account.Endpoint()
	if err := errors.Join(stockErr, accountErr); err != nil {
		return "", nil, err
	}
	orders := &orderService{tm: env.Client.TM(), db: env.Orders}
	if err := orders.dial(ctx, stockURL.Host, accountURL.Host); err != nil {
		return "", nil, err
	}
	order := newOrderServer(orders)
	orderURL, err := order.Endpoint()
	if err != nil {
		return "", nil, errors.Join(err, orders.close())
	}
	app := kratos.New(kratos.Name("shop"), kratos.Server(stock, account, order))
	done := make(chan error, 1)
	go func() { done <- app.Run() }()
	return orderURL.String() + "/orders", func() {
		if err := errors.Join(orders.close(), app.Stop(), <-done); err != nil {
			log.Error(err)
		}
	}, nil
}
