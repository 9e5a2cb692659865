// Cloudwego is a shop of three services: order begins a global transaction, stock joins it over Kitex, and account
// over Hertz. Run it with "go run ."; docs/propagation.md explains it.
package main

// To regenerate kitex_gen, run "go install tool", put protoc on the PATH, and run "go generate".
//go:generate kitex -module github.com/qiao-tx/qiao/samples/cloudwego -thrift gen_deep_equal=false,gen_setter=false idl/stock.thrift
//go:generate kitex -module github.com/qiao-tx/qiao/samples/cloudwego -no-fast-api -I idl idl/probe.proto
//go:generate go mod edit -dropreplace github.com/apache/thrift

import (
	"context"
	"log"
	"net"

	hertz "github.com/cloudwego/hertz/pkg/app/server"
	"github.com/cloudwego/hertz/pkg/common/hlog"
	"github.com/cloudwego/kitex/pkg/klog"
	kitex "github.com/cloudwego/kitex/server"

	"github.com/qiao-tx/qiao/samples/internal/demo"
)

func main() {
	klog.SetLevel(klog.LevelWarn)
	hlog.SetLevel(hlog.LevelWarn)
	demo.Main(start)
}

func start(_ context.Context, env *demo.Env) (url string, stop func(), err error) {
	stockAddress, stopStock := serveKitex(func(options ...kitex.Option) kitex.Server {
		return newStockServer(env.Stock, options...)
	})
	accountURL, stopAccount := serveHertz(accountService{env.Accounts}.register)
	orders, err := newOrderService(env.App, env.Orders, stockAddress, accountURL)
	if err != nil {
		stopAccount()
		stopStock()
		return "", nil, err
	}
	orderURL, stopOrder := serveHertz(orders.register)
	return orderURL + "/orders", func() {
		stopOrder()
		stopAccount()
		stopStock()
	}, nil
}

// serveKitex starts a server on a free port. A service with a fixed port just calls Run.
func serveKitex(newServer func(...kitex.Option) kitex.Server) (address string, stop func()) {
	listener := listen()
	exit := make(chan error)
	server := newServer(kitex.WithListener(listener), kitex.WithExitSignal(func() <-chan error { return exit }))
	go func() {
		if err := server.Run(); err != nil {
			log.Print(err)
		}
	}()
	return listener.Addr().String(), func() { close(exit) }
}

// serveHertz starts a server on a free port. A service with a fixed port just calls Spin.
func serveHertz(register func(*hertz.Hertz)) (url string, stop func()) {
	listener := listen()
	server := hertz.Default(hertz.WithListener(listener))
	register(server)
	go func() {
		if err := server.Run(); err != nil {
			log.Print(err)
		}
	}()
	return "http://" + listener.Addr().String(), func() { _ = server.Close() }
}

func listen() net.Listener {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		log.Fatal(err)
	}
	return listener
}
