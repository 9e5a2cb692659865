// Command demo is qiao demo without what it does not run, so that it is compiled in a
// fraction of the time: make demo.
//
// It consists of the processes of the demo, the real coordinator on its default store and the shop on SQLite files,
// and the crowd of samples/shop/play.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"log/slog"
	"os"
	"os/signal"
	"syscall"

	"github.com/qiao-tx/qiao/samples/shop/play"
	"github.com/qiao-tx/qiao/samples/shop/service"
	"github.com/qiao-tx/qiao/server/config"
	"github.com/qiao-tx/qiao/server/daemon"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	err := run(ctx, os.Args[1:])
	stop()
	if err != nil && !errors.Is(err, flag.ErrHelp) {
		fmt.Fprintf(os.Stderr, "demo: %v\n", err)
		os.Exit(1)
	}
}

// The first argument of a process that the demo starts.
const (
	coordinatorCommand = "coordinator"
	serviceCommand     = "service"
)

func run(ctx context.Context, args []string) error {
	if len(args) > 0 && args[0] == coordinatorCommand {
		return coordinator(ctx, args[1:])
	}
	if len(args) > 0 && args[0] == serviceCommand {
		return service.Main(ctx, args[1:], os.Stdin, map[string]service.Transport{"http": service.HTTP{}}, openDatabase)
	}
	self, err := os.Executable()
	if err != nil {
		return err
	}
	cfg := play.Crowd{
		Programs: play.Programs{Coordinator: []string{self, coordinatorCommand}, Go: []string{self, serviceCommand}}, Out: os.Stdout,
	}
	flags := flag.NewFlagSet("demo", flag.ContinueOnError)
	flags.IntVar(&cfg.Orders, "orders", 3000, "orders to place")
	flags.IntVar(&cfg.Customers, "concurrency", 32, "customers who order at once")
	if err := flags.Parse(args); err != nil {
		return err
	}
	return play.RunCrowd(ctx, cfg)
}

// coordinator runs until ctx or standard input ends: its other end is held by the demo.
func coordinator(ctx context.Context, args []string) error {
	given := map[string]string{}
	flags := flag.NewFlagSet(coordinatorCommand, flag.ContinueOnError)
	for _, name := range []string{"listen", "data", "first-bytes-timeout", "read-idle-timeout"} {
		flags.Func(name, "as of qiao server", func(value string) error { given[name] = value; return nil })
	}
	if err := flags.Parse(args); err != nil {
		return err
	}
	loaded, err := config.Load(config.Sources{Flags: given})
	if err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	go func() { // ends with the process
		_, _ = io.Copy(io.Discard, os.Stdin)
		cancel()
	}()
	return daemon.Run(ctx, loaded.Config, slog.Default(), daemon.Parts{OpenStore: daemon.OpenEmbedded})
}
