package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/spf13/cobra"

	"github.com/qiao-tx/qiao/client"
	"github.com/qiao-tx/qiao/cmd/qiao/load"
	"github.com/qiao-tx/qiao/internal/certs"
)

// benchFlags holds the flags of "qiao bench", which measures a coordinator with the load generator in package load.
type benchFlags struct {
	options   load.Options
	mode      string
	json      bool
	bare      bool
	dir       string
	tls       certs.Files
	tokenFile string
}

func newBenchCommand() *cobra.Command {
	f := new(benchFlags)
	cmd := &cobra.Command{
		Use:   "bench",
		Short: "Benchmark a coordinator or an application",
		Long: `bench measures the throughput and latency of a coordinator. Each concurrent caller
begins a global transaction, registers branches that lock one row each, commits, and
starts again. No database is involved: bench itself answers the phase-two requests,
with which the coordinator tells each branch to commit. At the end, bench waits for
the last of those requests, and reads the server's CPU and memory use from its metrics.

bench stops if it loses a server. To watch a cluster survive the loss of a node, give
only the other nodes in --target.

--bare measures the upper limit of this machine instead. It makes the same round trips
to a process that only writes the same bytes, with the same number of fsyncs. Compare
a server's rate with that limit, not with results from other machines.

--http runs TCC transactions over HTTP, then over Seata's protocol, and compares the
rates. The server's setting http.allow must include the address that bench listens on.

To measure an application on real databases, use "qiao bench app".

Progress goes to standard error. With --json, the last line of standard output is one
JSON object, in which figures that the server does not publish are null.`,
		Example: `  qiao server --data /var/lib/qiao &
  qiao bench --concurrency 256 --duration 30s
  qiao bench --mode tcc --branches 3 --json
  qiao bench --conflict 0.1          # 10 % of the transactions compete for hot rows
  qiao bench --rate 2000 --concurrency 5000   # the latency at 2,000 transactions a second
  qiao bench --application batch --rate 5000 --concurrency 5000   # run beside a second bench to test fairness
  qiao bench --target 10.0.0.1:8091,10.0.0.2:8091,10.0.0.3:8091   # spread the load over a cluster
  qiao bench --http 127.0.0.1:9000   # with qiao server --http-allow http://127.0.0.1:9000 --http-secret-file …
  qiao bench --bare --concurrency 256
  qiao bench app                     # orders on two databases, in every mode`,
		Args: noArguments,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if err := rejectZeroFlags(cmd, "branches", "concurrency", "connections", "duration"); err != nil {
				return err
			}
			return f.run(cmd)
		},
	}
	flags := cmd.Flags()
	flags.StringVar(&f.options.Target, "target", "127.0.0.1:8091", "the coordinator's `host:port`, or a comma-separated list of cluster nodes")
	flags.StringVar(&f.options.Metrics, "metrics", "", "`URL` of the server's metrics (default http://TARGET/metrics, of each target)")
	flags.StringVar(&f.mode, "mode", string(load.AT), "kind of branches: at, tcc, or empty for none")
	flags.IntVar(&f.options.Branches, "branches", 2, "number of branches per transaction")
	flags.IntVar(&f.options.Concurrency, "concurrency", 64, "number of concurrent callers, each running one transaction at a time")
	flags.IntVar(&f.options.Connections, "connections", 0, "connections that the callers share (default 4, two for each of several targets, or fewer with fewer callers)")
	flags.DurationVar(&f.options.Duration, "duration", 10*time.Second, "how long the load lasts")
	flags.Float64Var(&f.options.Conflict, "conflict", 0, "fraction of the transactions, from 0 to 1, that lock one of a few hot rows")
	flags.Float64Var(&f.options.Rate, "rate", 0, "begin this many transactions per second, regardless of the server's speed; each occupies one of the --concurrency callers (default: as fast as possible)")
	flags.StringVar(&f.options.Application, "application", "qiao-bench", "the application `name` that the benchmark registers with")
	flags.StringVar(&f.options.Participant, "http", "", "compare HTTP with Seata's protocol, and answer the server's calls at this `host:port`")
	flags.BoolVar(&f.json, "json", false, "end with one line of JSON")
	flags.BoolVar(&f.bare, "bare", false, "measure this machine's upper limit instead of a server")
	flags.StringVar(&f.dir, "dir", "", "with --bare: the `directory` to write and fsync in; put it on the server's disk (default: the temporary directory)")
	addTLSFlags(flags, &f.tls)
	flags.StringVar(&f.tokenFile, "token-file", "", "the `file` with a token of the --application, if the server has a credentials-file")
	cmd.AddCommand(newBenchAppCommand())
	return cmd
}

// run validates the flags, runs the selected benchmark and prints its report.
func (f *benchFlags) run(cmd *cobra.Command) error {
	f.options.Mode = load.Mode(f.mode)
	progress := func(p load.Progress) { fmt.Fprintln(cmd.ErrOrStderr(), p) }
	useTLS := f.tls != certs.Files{}

	measure := load.Run
	if f.bare {
		needsRealServer := useTLS || f.options.Mode == load.TCC || f.options.Conflict > 0 || cmd.Flags().Changed("target")
		if needsRealServer {
			return usageError{errors.New("--bare goes with --mode at or empty, and without --target, --conflict and TLS: there is nothing behind it to conflict")}
		}
		measure = f.runBare
	} else if f.dir != "" {
		return usageError{errors.New("--dir goes with --bare only")}
	}

	if useTLS {
		source, err := certs.Open(f.tls, slog.New(slog.DiscardHandler))
		if err != nil {
			return usageError{err}
		}
		f.options.Secure = source.Dial
	}
	if f.tokenFile != "" {
		var err error
		f.options.Token, err = client.TokenFile(f.tokenFile)()
		if err != nil {
			return usageError{fmt.Errorf("--token-file: %w", err)}
		}
	}

	if f.options.Participant != "" {
		return f.compareHTTP(cmd, progress)
	}
	report, err := measure(cmd.Context(), f.options, progress)
	if errors.Is(err, load.ErrOptions) {
		return usageError{err}
	}
	if report == nil {
		return err
	}

	// A failed run can still have a report. Print the report, and return the error too.
	if missing := report.ServerFiguresMissing(); missing != nil {
		fmt.Fprintf(cmd.ErrOrStderr(), "the server's metrics are not available: %v\n", missing)
	}
	if f.json {
		return errors.Join(json.NewEncoder(cmd.OutOrStdout()).Encode(report), err)
	}
	_, printErr := report.WriteTo(cmd.OutOrStdout())
	return errors.Join(printErr, err)
}
