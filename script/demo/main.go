// Command demo runs the same demonstration as "qiao demo". It links only the code that the demonstration needs, so it
// compiles in a fraction of the time. "make demo" runs it.
//
// The program starts copies of itself as child processes: the real coordinator on its default store, and the shop's
// services on SQLite files. Then it places orders with play.RunCrowd from samples/shop/play.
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

	"github.com/qiao-tx/qiao/samples/shop/databases"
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

// The first argument of a child process selects its role.
const (
	coordinatorCommand = "coordinator"
	serviceCommand     = "service"
)

func run(ctx context.Context, args []string) error {
	if len(args) > 0 && args[0] == coordinatorCommand {
		return runCoordinator(ctx, args[1:])
	}
	if len(args) > 0 && args[0] == serviceCommand {
		return service.Main(ctx, args[1:], os.Stdin, map[string]service.Transport{"http": service.HTTP{}}, databases.Open)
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

// runCoordinator runs the coordinator until ctx ends or standard input is closed. The demo's main process holds the other
// end of that pipe, so the coordinator does not outlive it.
func runCoordinator(ctx context.Context, args []string) error {
	flagValues := map[string]string{}
	flags := flag.NewFlagSet(coordinatorCommand, flag.ContinueOnError)
	for _, name := range []string{"listen", "data", "first-bytes-timeout", "read-idle-timeout"} {
		flags.Func(name, "as of qiao server", func(value string) error { flagValues[name] = value; return nil })
	}
	if err := flags.Parse(args); err != nil {
		return err
	}
	loaded, err := config.Load(config.Sources{Flags: flagValues})
	if err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	go func() { // blocks until the input ends or the process exits
		_, _ = io.Copy(io.Discard, os.Stdin)
		cancel()
	}()
	return daemon.Run(ctx, loaded.Config, slog.Default(), daemon.Parts{OpenStore: daemon.OpenEmbedded})
}
