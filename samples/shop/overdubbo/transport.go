package main

import (
	"context"
	"errors"
	"net"
	"strconv"
	"time"

	"dubbo.apache.org/dubbo-go/v3/client"
	_ "dubbo.apache.org/dubbo-go/v3/cluster/cluster/failover"
	_ "dubbo.apache.org/dubbo-go/v3/cluster/loadbalance/random"
	"dubbo.apache.org/dubbo-go/v3/common/constant"
	_ "dubbo.apache.org/dubbo-go/v3/filter/accesslog"
	_ "dubbo.apache.org/dubbo-go/v3/filter/echo"
	_ "dubbo.apache.org/dubbo-go/v3/filter/exec_limit"
	_ "dubbo.apache.org/dubbo-go/v3/filter/generic"
	_ "dubbo.apache.org/dubbo-go/v3/filter/graceful_shutdown"
	_ "dubbo.apache.org/dubbo-go/v3/filter/token"
	_ "dubbo.apache.org/dubbo-go/v3/filter/tps"
	"dubbo.apache.org/dubbo-go/v3/global"
	"dubbo.apache.org/dubbo-go/v3/protocol"
	_ "dubbo.apache.org/dubbo-go/v3/protocol/dubbo"
	_ "dubbo.apache.org/dubbo-go/v3/protocol/triple"
	_ "dubbo.apache.org/dubbo-go/v3/proxy/proxy_factory"
	"dubbo.apache.org/dubbo-go/v3/server"

	"github.com/qiao-tx/qiao"
	qiaodubbo "github.com/qiao-tx/qiao/client/dubbo"
	"github.com/qiao-tx/qiao/samples/shop/service"
)

// callTimeout is the timeout of each call. A whole order may take 10 s.
const callTimeout = 3 * time.Second

// The names of the Java interfaces. The Go and the Java services are published under the same names.
const (
	stockInterface   = "shop.dubbo.StockService"
	accountInterface = "shop.dubbo.AccountService"
	pointsInterface  = "shop.dubbo.PointsService"
)

// protocolOptions holds the dubbo-go options that select a protocol, Dubbo or Triple.
type protocolOptions struct {
	scheme   string
	provider protocol.Option
	consumer []client.ReferenceOption
}

var (
	overDubbo = protocolOptions{
		constant.DubboProtocol, protocol.WithDubbo(),
		[]client.ReferenceOption{client.WithProtocolDubbo()},
	}
	overTriple = protocolOptions{
		constant.TriProtocol, protocol.WithTriple(),
		//lint:ignore SA1019 without it the Triple client of dubbo-go v3.3.2 sends no arguments
		[]client.ReferenceOption{client.WithProtocolTriple(), client.WithIDL(constant.NONIDL)},
	}
)

// transport carries calls over Dubbo or Triple. It is a service.Transport.
type transport struct{ protocolOptions }

// applicationConfig returns the dubbo-go application settings. The remote metadata type keeps dubbo-go's metadata service
// from listening on every network interface.
func applicationConfig() *global.ApplicationConfig {
	return &global.ApplicationConfig{Name: "shop", MetadataType: constant.RemoteMetadataStorageType}
}

// Serve implements service.Transport.
func (t transport) Serve(ctx context.Context, q *qiao.App, address string, own service.Calls) error {
	qiaodubbo.Setup(q) // lets the handlers take part in the caller's transaction
	host, port, err := net.SplitHostPort(address)
	if err != nil {
		return err
	}
	portNumber, err := strconv.Atoi(port)
	if err != nil {
		return err
	}
	s, err := server.NewServer(server.SetServerApplication(applicationConfig()),
		server.WithServerProtocol(t.provider.(protocol.ServerOption), protocol.WithIp(host), protocol.WithPort(portNumber)))
	if err != nil {
		return err
	}

	publish := func(name string, handler any) error {
		return s.RegisterService(handler, server.WithInterface(name), server.WithSerialization(constant.Hessian2Serialization))
	}
	// A process runs only one service, so only that service's functions are set in own.
	switch {
	case own.Take != nil:
		err = publish(stockInterface, &Stock{own.Take, own.PutBack})
	case own.Debit != nil:
		err = publish(accountInterface, &Account{own.Debit, own.Refund})
	case own.Award != nil:
		err = publish(pointsInterface, &Points{own.Award, own.Revoke})
	}
	if err != nil {
		return err
	}

	serveErr := make(chan error, 1)
	// The goroutine runs until the process exits, because a dubbo-go server does not stop earlier.
	go func() { serveErr <- s.Serve() }()
	select {
	case <-ctx.Done():
		return nil
	case err := <-serveErr:
		return errors.Join(errors.New("the dubbo-go server has ended"), err)
	}
}

// Dial implements service.Transport.
func (t transport) Dial(_ context.Context, q *qiao.App, to service.Addresses) (service.Calls, func() error, error) {
	qiaodubbo.Setup(q) // sends the transaction along with each call
	cli, err := client.NewClient(client.SetClientApplication(applicationConfig()))
	if err != nil {
		return service.Calls{}, nil, err
	}
	dial := func(name, address string) (serviceClient, error) {
		conn, err := cli.Dial(name, append([]client.ReferenceOption{
			client.WithURL(t.scheme + "://" + address), client.WithSerialization(constant.Hessian2Serialization),
		}, t.consumer...)...)
		return serviceClient{conn}, err
	}
	stock, stockErr := dial(stockInterface, to.Stock)
	account, accountErr := dial(accountInterface, to.Account)
	points, pointsErr := dial(pointsInterface, to.Points)
	if err := errors.Join(stockErr, accountErr, pointsErr); err != nil {
		return service.Calls{}, nil, err
	}

	// Each of these functions returns a function for service.Calls that calls the named remote method.
	taking := func(method string) func(context.Context, service.Taking) error {
		return func(ctx context.Context, t service.Taking) error {
			return stock.invoke(ctx, method, t.Order, t.Item, t.Quantity)
		}
	}
	debiting := func(method string) func(context.Context, service.Debit) error {
		return func(ctx context.Context, d service.Debit) error {
			return account.invoke(ctx, method, d.Order, d.Customer, d.Amount)
		}
	}
	awarding := func(method string) func(context.Context, service.Award) error {
		return func(ctx context.Context, a service.Award) error {
			return points.invoke(ctx, method, a.Order, a.Customer, a.Points)
		}
	}
	return service.Calls{
		Take: taking("take"), PutBack: taking("putBack"),
		Debit: debiting("debit"), Refund: debiting("refund"),
		Award: awarding("award"), Revoke: awarding("revoke"),
	}, func() error { return nil }, nil
}

// serviceClient is the client of one remote service.
type serviceClient struct{ conn *client.Connection }

// invoke calls a remote method, and converts its result to an error. The result is empty on success, or else the reason for
// a refusal.
func (c serviceClient) invoke(ctx context.Context, method string, arguments ...any) error {
	var reason string
	if err := c.conn.CallUnary(ctx, arguments, &reason, method, client.WithCallRequestTimeout(callTimeout)); err != nil {
		return err
	}
	if refusal := service.Refusal(reason); refusal != nil {
		return refusal
	}
	if reason != "" {
		return errors.New(reason)
	}
	return nil
}
