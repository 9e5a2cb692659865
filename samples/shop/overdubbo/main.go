// Command overdubbo runs a service of the shop whose calls travel over Dubbo or
// Triple.
//
// It implements service.Transport on dubbo-go, and is a separate module because of that dependency.
package main

import (
	"context"
	"fmt"
	"os"
	"os/signal"
	"syscall"

	"github.com/dubbogo/gost/log/logger"

	"github.com/qiao-tx/qiao/samples/shop/databases"
	"github.com/qiao-tx/qiao/samples/shop/service"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	logger.SetLoggerLevel("warn")
	err := service.Main(ctx, os.Args[1:], os.Stdin, map[string]service.Transport{
		"dubbo": transport{overDubbo}, "triple": transport{overTriple},
	}, databases.Open)
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}
