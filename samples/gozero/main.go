// Gozero is a shop of three go-zero services: order begins a global transaction, stock joins it over zrpc, and account
// over rest. Run it with "go run -tags no_k8s ."; docs/propagation.md explains it.
package main

import (
	"context"
	_ "embed"
	"fmt"
	"net"
	"net/http"
	"time"

	"github.com/alicebob/miniredis/v2"
	"github.com/zeromicro/go-zero/core/conf"
	"github.com/zeromicro/go-zero/core/logx"
	"github.com/zeromicro/go-zero/core/stores/redis"
	"github.com/zeromicro/go-zero/rest"
	"github.com/zeromicro/go-zero/zrpc"
	"google.golang.org/grpc"

	"github.com/qiao-tx/qiao/samples/internal/demo"
	"github.com/qiao-tx/qiao/samples/shop/overgrpc/shoppb"
)

//go:embed shop.yaml
var settings []byte

type config struct {
	Order, Account rest.RestConf
	Stock          zrpc.RpcServerConf
	StockClient    zrpc.RpcClientConf
}

func main() { demo.Main(start) }

func start(ctx context.Context, env *demo.Env) (url string, stop func(), err error) {
	var c config
	if err := conf.LoadFromYamlBytes(settings, &c); err != nil {
		return "", nil, err
	}
	cache, err := miniredis.Run() // so that the sample needs no Redis server
	if err != nil {
		return "", nil, err
	}
	rds := redis.MustNewRedis(redis.RedisConf{Host: cache.Addr(), Type: redis.NodeType, PingTimeout: time.Minute})
	cached, err := newCachedConn(ctx, env.Client.RM(), "stock-cache", newConn(env.Stock), rds)
	if err != nil {
		cache.Close()
		return "", nil, err
	}

	c.Stock.ListenOn = freeAddress()
	c.StockClient.Endpoints = []string{c.Stock.ListenOn}
	listening := make(chan *grpc.Server)
	go newStockServer(c.Stock, func(server *grpc.Server) {
		shoppb.RegisterStockServer(server, &stockService{model: stockModel{cached}})
		listening <- server
	}).Start()
	stock := <-listening

	account, accountURL := serve(newAccountServer(c.Account, newConn(env.Accounts)))
	orders := newOrderService(env.Client.TM(), newConn(env.Orders), c.StockClient, accountURL)
	order, orderURL := serve(newOrderServer(c.Order, orders))
	return orderURL + "/orders", func() {
		order.Close()
		orders.stock.Conn().Close()
		account.Close()
		stock.Stop()
		cache.Close()
	}, nil
}

// serve starts a server on the port that the system chooses. A service with a fixed
// port just calls Start.
//
// serve learns the port through BaseContext, which net/http calls with the listener
// before it accepts requests.
func serve(s *rest.Server) (server *http.Server, url string) {
	listening := make(chan net.Addr)
	go s.StartWithOpts(func(started *http.Server) {
		server = started
		started.BaseContext = func(l net.Listener) context.Context {
			listening <- l.Addr()
			return context.Background()
		}
	})
	url = fmt.Sprint("http://", <-listening)
	return server, url
}

// freeAddress returns a loopback address with a free port. zrpc needs it because it does not reveal the port that the
// system has chosen for it.
func freeAddress() string {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	logx.Must(err)
	defer l.Close()
	return l.Addr().String()
}
