package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"os/signal"
	"strings"
	"syscall"

	"github.com/spf13/cobra"

	"github.com/qiao-tx/qiao/internal/child"
	"github.com/qiao-tx/qiao/samples/shop/play"
	"github.com/qiao-tx/qiao/samples/shop/service"
)

// Exit codes, as --help lists them.
const (
	exitFailed = 1
	exitUsage  = 2
)

// usageError is a mistake in the command line.
type usageError struct{ error }

func (e usageError) Unwrap() error { return e.error }

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	err := newCommand().ExecuteContext(ctx)
	stop()
	if err == nil {
		return
	}
	fmt.Fprintf(os.Stderr, "shop: %v\n", err)
	if errors.As(err, new(usageError)) || errors.Is(err, play.ErrUsage) || errors.Is(err, service.ErrUsage) {
		os.Exit(exitUsage)
	}
	os.Exit(exitFailed)
}

func newCommand() *cobra.Command {
	cfg := play.Config{Mode: service.AT}
	var java []string
	var asJSON bool
	cmd := &cobra.Command{
		Use:   "shop",
		Short: "A shop of four services, in Go and in Java, and what its transactions do",
		Long: `shop starts a coordinator and the services order, stock, account and points, each
with a database of its own, and places a few orders: one that is placed, one that
the stock refuses, one that the account refuses, and two or three during which a
service is killed. For each it shows the path of the global transaction: which service, in
which language, which branch, what the first phase did and how the second ended.
At the end it checks the books. The last line is "consistent: yes"; or what
differs, "consistent: no" and exit code 1.

It needs the Go tools. Services in Java (Seata's own client, unmodified) need a JDK
and Maven, and a MySQL or MariaDB server, which is started if it is installed. With
Java over dubbo or triple everything runs in a network namespace of its own, since
Dubbo in Java does not listen on loopback addresses: this takes Linux, and root or
user namespaces.

In mode saga the order service is always in Go: it drives a state machine in Seata's
JSON language, samples/shop/service/saga.json. The others are in either language.

Exit codes: 0 consistent, 1 failed or inconsistent, 2 the command line is wrong.`,
		Example: `  go run ./samples/shop
  go run ./samples/shop --rpc http --mode tcc --java stock,account
  go run ./samples/shop --rpc triple --java stock,points
  go run ./samples/shop --mode saga --java stock,account,points
  go run ./samples/shop --rpc grpc --java order --json | jq .orders[0].transaction
  make shop SHOP='--java all'`,
		Args: func(_ *cobra.Command, args []string) error {
			if len(args) > 0 {
				return usageError{fmt.Errorf("unexpected argument %q (see --help)", args[0])}
			}
			return nil
		},
		SilenceErrors: true,
		SilenceUsage:  true,
		RunE: func(cmd *cobra.Command, _ []string) error {
			cfg.Java = expandJavaServices(java)
			return buildAndRun(cmd, cfg, asJSON)
		},
	}
	cmd.SetFlagErrorFunc(func(_ *cobra.Command, err error) error { return usageError{fmt.Errorf("%w (see --help)", err)} })
	flags := cmd.Flags()
	flags.StringVar(&cfg.RPC, "rpc", "http", "what carries the calls between the services: "+strings.Join(play.RPCs, ", "))
	flags.StringVar((*string)(&cfg.Mode), "mode", string(service.AT), "how changes can be undone: "+fmt.Sprint(service.Modes))
	flags.StringSliceVar(&java, "java", nil, "the `services` that run in Java: some of "+strings.Join(service.Names, ",")+", or all")
	flags.StringVar(&cfg.MySQL, "mysql", "", "`DSN` of a MySQL or MariaDB server to make the databases on, user:password@tcp(host:port)/")
	flags.BoolVar(&cfg.NoKill, "no-kill", false, "leave out the orders during which a service is killed")
	flags.BoolVar(&asJSON, "json", false, "print one JSON object at the end, and the story to standard error")
	cmd.AddCommand(newServiceCommand(), newPolyglotCommand())
	cmd.CompletionOptions.DisableDefaultCmd = true
	return cmd
}

// expandJavaServices returns the services that the --java flag names. It expands "all" to every service.
func expandJavaServices(java []string) []string {
	if len(java) == 1 && java[0] == "all" {
		return service.Names
	}
	return java
}

// programsVariable is the environment variable in which rerunIsolated passes the built programs, as JSON, to the
// process inside the network namespace. That process cannot build them itself, because it cannot download anything.
const programsVariable = "QIAO_SHOP_PROGRAMS"

// buildAndRun builds the programs and runs the shop's scripted orders with them. If the shop needs a network namespace,
// buildAndRun runs a second time inside it, and then finds the programs in programsVariable.
func buildAndRun(cmd *cobra.Command, cfg play.Config, asJSON bool) (err error) {
	if built := os.Getenv(programsVariable); built != "" {
		if err := json.Unmarshal([]byte(built), &cfg.Programs); err != nil {
			return fmt.Errorf("%s: %w", programsVariable, err)
		}
		if cfg.NeedsIsolation() {
			cfg.Host = child.IsolatedAddress
		}
		return runStory(cmd.Context(), cfg, asJSON, cmd.OutOrStdout(), cmd.ErrOrStderr())
	}

	if err := cfg.Check(); err != nil {
		return err
	}
	binDir, err := os.MkdirTemp("", "qiao-shop-bin-")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(binDir)) }()
	fmt.Fprintln(cmd.ErrOrStderr(), "building the programs")
	cfg.Programs, err = play.Build(cmd.Context(), binDir, cfg)
	if err != nil {
		return err
	}
	if cfg.NeedsIsolation() {
		return rerunIsolated(cmd, cfg)
	}
	return runStory(cmd.Context(), cfg, asJSON, cmd.OutOrStdout(), cmd.ErrOrStderr())
}

// rerunIsolated runs this program again with the same command line, inside a new network namespace.
func rerunIsolated(cmd *cobra.Command, cfg play.Config) error {
	self, err := os.Executable()
	if err != nil {
		return err
	}
	built, err := json.Marshal(cfg.Programs)
	if err != nil {
		return err
	}
	rerun := exec.CommandContext(cmd.Context(), self, os.Args[1:]...)
	rerun.Env = append(os.Environ(), programsVariable+"="+string(built))
	rerun.Stdout = cmd.OutOrStdout()
	rerun.Stderr = cmd.ErrOrStderr()
	rerun.Cancel = func() error { return rerun.Process.Signal(os.Interrupt) }
	err = child.Isolated(rerun)
	if errors.Is(err, child.ErrNotIsolated) {
		return fmt.Errorf("--java over %s: %w", cfg.RPC, err)
	}
	return err
}

// runStory runs the scripted orders and prints their progress to out. With asJSON, the progress goes to errOut, and out
// receives only the final report.
func runStory(ctx context.Context, cfg play.Config, asJSON bool, out, errOut io.Writer) error {
	cfg.Out = out
	if asJSON {
		cfg.Out = errOut
	}
	report, err := play.Run(ctx, cfg)
	hasReport := err == nil || errors.Is(err, play.ErrInconsistent)
	if !asJSON || !hasReport {
		return err
	}
	encoder := json.NewEncoder(out)
	encoder.SetIndent("", "  ")
	return errors.Join(err, encoder.Encode(report))
}
