// Kratos is a shop of three Kratos services: order begins a global transaction, stock joins it over gRPC, and account
// over HTTP. Run it with "go run ."; docs/propagation.md explains it.
package main

import (
	"context"
	"errors"
	"time"

	"github.com/go-kratos/kratos/v2"
	"github.com/go-kratos/kratos/v2/log"

	"github.com/qiao-tx/qiao/samples/internal/demo"
)

// Kratos's defaults, 1 s in servers and 2 s in clients, are shorter than the 3 s that a statement waits for a row.
const (
	callTimeout  = 10 * time.Second
	orderTimeout = 45 * time.Second // two attempts of two calls
)

func main() {
	log.SetLogger(log.NewFilter(log.DefaultLogger, log.FilterLevel(log.LevelWarn)))
	demo.Main(start)
}

func start(ctx context.Context, env *demo.Env) (url string, stop func(), err error) {
	stock, account := newStockServer(env.Stock), newAccountServer(env.Accounts)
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
