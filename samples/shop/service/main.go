package service

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"maps"
	"slices"
)

// ErrUsage means that an argument is wrong.
var ErrUsage = errors.New("wrong argument")

// Main parses args and runs the service that they describe. The flag --rpc selects one of transports.
//
// The service stops when ctx ends. Unless in is nil or --standalone is given, it also stops at the end of in. The
// parent process holds the other end of that pipe, so the service does not outlive a parent that dies.
func Main(ctx context.Context, args []string, in io.Reader, transports map[string]Transport, open OpenDatabase) error {
	cfg := Config{Open: open}
	flags := flag.NewFlagSet("service", flag.ContinueOnError)
	flags.SetOutput(io.Discard) // the returned error has the message
	flags.StringVar(&cfg.Name, "service", "", "order, stock, account or points")
	rpc := flags.String("rpc", "http", "what carries the calls")
	mode := flags.String("mode", string(AT), "how changes can be undone")
	flags.StringVar(&cfg.Coordinator, "coordinator", "127.0.0.1:8091", "the coordinator's host:port; of several, a list with commas")
	flags.StringVar(&cfg.Listen, "listen", "", "the service's host:port")
	flags.StringVar(&cfg.DSN, "dsn", "", "the service's database")
	flags.StringVar(&cfg.Peers.Stock, "stock", "", "the stock service's host:port")
	flags.StringVar(&cfg.Peers.Account, "account", "", "the account service's host:port")
	flags.StringVar(&cfg.Peers.Points, "points", "", "the points service's host:port")
	flags.BoolVar(&cfg.Unchecked, "unchecked", false, "begin unchecked transactions, as Seata's coordinator requires")
	slowEvery := flags.Uint64("slow-every", 0, "delay every Nth reply by 3 s, at most once in a transaction")
	standalone := flags.Bool("standalone", false, "do not end with the standard input")
	if err := flags.Parse(args); err != nil {
		return fmt.Errorf("%w: %w", ErrUsage, err)
	}
	transport, ok := transports[*rpc]
	if !ok {
		return fmt.Errorf("%w: no --rpc %q here: want one of %v", ErrUsage, *rpc, slices.Sorted(maps.Keys(transports)))
	}
	if *slowEvery > 0 {
		transport = &slowTransport{Transport: transport, every: *slowEvery}
	}
	var err error
	cfg.Mode, err = ParseMode(*mode)
	if err != nil {
		return fmt.Errorf("%w: --mode: %w", ErrUsage, err)
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	if in != nil && !*standalone {
		go func() { // blocks until the input ends or the process exits
			_, _ = io.Copy(io.Discard, in)
			cancel()
		}()
	}
	return Run(ctx, cfg, transport)
}
