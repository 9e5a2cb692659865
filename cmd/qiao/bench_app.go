package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"runtime/pprof"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/qiao-tx/qiao/client"
	"github.com/qiao-tx/qiao/cmd/qiao/appbench"
	"github.com/qiao-tx/qiao/internal/certs"
	"github.com/qiao-tx/qiao/internal/child"
)

// benchAppFlags holds the flags of "qiao bench app", which uses package appbench to measure an application on real
// databases.
type benchAppFlags struct {
	options        appbench.Options
	client         client.Config
	workloads      []string
	modes          []string
	callers        int           // --concurrency; 0 keeps each workload's default
	maxOpenConns   int           // --max-open-conns
	delay          time.Duration // simulated network delay per round trip
	dir            string
	cpuProfileFile string
	tokenFile      string
	tls            certs.Files
	json           bool
}

const benchAppIntroduction = `app measures the throughput, latency and cost of an application that uses the SDK. It
places orders on two databases, in one transaction mode after another, and prints a
Markdown table. Progress goes to standard error.

A basic order runs "UPDATE stock SET n = n - 1 WHERE id = ?" in one database, pauses to
simulate a remote call, and inserts a row in the other database. Each statement has its
own BeginTx and Commit, as with GORM. By default, 32 callers place orders at the same
time. A declined order is rolled back on purpose after its last statement. A failed
order got an unintended error, and is not retried.

By default, app uses temporary SQLite files, and starts its own coordinator. With --dsn,
it creates databases (on PostgreSQL, schemas) named qiao_bench_*, works only in them,
and drops them, also after Ctrl-C. The user in the DSN needs the privilege to create
them. SQLite does not sync its commits to disk here, but the coordinator does.

The columns of the table:
  orders/s, ratio   committed orders per second, and the ratio to the first mode
  p50 ms, p99 ms    latency of committed orders
  CPU ms, allocs    this process's CPU time and heap allocations per order; omitted
                    with --delay
  DB CPU ms,        the database server's CPU time per order, and the ratio to the
  DB ratio          first mode. It includes other clients, so use an idle server. It
                    is shown only if the server runs on this Linux machine, is reached
                    by TCP without a proxy, and you are root or the server's user
  statements,       what the database server receives per order; omitted on SQLite,
  prepares, bytes   and on MySQL and MariaDB with TLS or compression
  committed,        numbers of orders, including the warm-up. The causes of failures
  declined, failed  are listed below the table
  books             "balance" if the sums over the tables have changed by exactly the
                    committed orders. If not, in a mode with a coordinator, the exit
                    code is 1
Rates, latencies and costs exclude the warm-up. Costs include phase two, in which the
branches commit or roll back.

--rate 20 begins 20 orders per second, evenly spaced. Latency then includes any wait
for a free caller.

--turns 5 divides --duration into five turns, and the modes alternate. This keeps their
ratios reliable on a noisy machine. The database must then accept the connections of
all modes at once.

--delay 1ms simulates a network: local proxies add 1 ms to each round trip to the
databases and the coordinator. SQLite runs in this process and is not delayed. The
table then also counts round trips:
  trips             that an order waits for when it runs alone
  holding row       during which the order holds its row
  first order       of the service's first order, which also opens connections and
                    reads the schema
  hot commit        from one commit to the next while orders queue for one row (median)
  hot decline       that a declined order between those two commits adds
The last two apply to workloads in which all orders update one row and some are
declined, under XA and under AT without counters. A busy machine can raise them.

Workloads (--workload). With fewer items, more orders compete for the same row:`

// benchAppHelp builds the command's help text, including the lists of workloads and modes.
func benchAppHelp() string {
	var b strings.Builder
	b.WriteString(benchAppIntroduction)
	for _, w := range appbench.Workloads() {
		fmt.Fprintf(&b, "\n  %-14s %s", w.Name, w.About)
	}
	b.WriteString(`
The last three are derived from the TPC-C specification, but are simplified. Their
rates are not comparable with published TPC-C results.

Modes (--mode). AT is automatic transaction mode, XA is the databases' own two-phase
commit, and TCC is try, confirm, cancel:`)
	for _, m := range appbench.Modes(nil) {
		fmt.Fprintf(&b, "\n  %-14s %s", m.Name, m.About)
		if m.Only != nil {
			fmt.Fprintf(&b, "\n  %-14s (only for %s)", "", strings.Join(m.Only, ", "))
		}
	}
	b.WriteString("\nnone and floor cannot roll back, so none of their orders is declined.")
	return b.String()
}

func newBenchAppCommand() *cobra.Command {
	f := new(benchAppFlags)
	cmd := &cobra.Command{
		Use:   "app",
		Short: "Benchmark an application under AT, XA and TCC, and without a coordinator",
		Long:  benchAppHelp(),
		Example: `  qiao bench app
  qiao bench app --workload all --dsn 'bench:secret@tcp(127.0.0.1:3306)/'
  qiao bench app --workload flash-sale,tpcc --mode xa,at --dsn 'postgres://bench:secret@127.0.0.1:5432/test'
  qiao bench app --workload wide --mode none,at,xa --turns 5 --duration 10s --rate 20 --dsn 'bench:secret@tcp(127.0.0.1:3306)/'
  qiao bench app --delay 1ms --dsn 'bench:secret@tcp(127.0.0.1:3306)/'
  qiao bench app --target 10.0.0.1:8091,10.0.0.2:8091,10.0.0.3:8091 --json
  qiao bench app --workload uncontended --mode at --duration 20s --cpu-profile at.pprof`,
		Args: noArguments,
		RunE: func(cmd *cobra.Command, _ []string) error {
			// All three steps run, and cmp.Or returns the first error.
			if err := cmp.Or(f.selectRuns(cmd), f.selectDatabase(), f.configureClient(cmd)); err != nil {
				return usageError{err}
			}
			return f.run(cmd)
		},
	}
	flags := cmd.Flags()
	o := &f.options
	flags.StringSliceVar(&f.workloads, "workload", []string{"uncontended", "flash-sale"}, "`names` of workloads, or all")
	flags.StringSliceVar(&f.modes, "mode", []string{"all"}, "`names` of modes; ratios refer to the first")
	flags.StringVar(&o.Server.DSN, "dsn", "", "a database `server`: user:password@tcp(host:port)/ or postgres://user:password@host:port/name")
	flags.StringVar(&o.Server.Driver, "driver", "", "mysql (MariaDB too), pgx (PostgreSQL) or sqlite (default: follows from --dsn)")
	flags.DurationVar(&o.Duration, "duration", 3*time.Second, "how long to measure each workload in each mode")
	flags.DurationVar(&o.Warmup, "warmup", time.Second, "how long to run each workload before measuring")
	flags.IntVar(&o.Turns, "turns", 1, "divide --duration into this many turns, which the modes take alternately")
	flags.IntVar(&o.Rate, "rate", 0, "begin this many orders per second, evenly spaced (default: as fast as possible)")
	flags.DurationVar(&o.Timeout, "timeout", 10*time.Second, "the timeout of an order")
	flags.DurationVar(&f.delay, "delay", 0, "add this network delay to each round trip, and count the round trips")
	flags.IntVar(&f.callers, "concurrency", 0, "number of concurrent callers, each placing one order at a time (default: the workload's, usually 32)")
	flags.IntVar(&f.maxOpenConns, "max-open-conns", 0, "maximum connections to each database, 0 for no limit (default: the workload's)")
	flags.StringSliceVar(&f.client.Addresses, "target", nil, "a running coordinator's `host:port`, or a comma-separated list of cluster nodes (default: start a coordinator)")
	flags.StringVar(&f.client.ApplicationID, "application", "qiao-bench", "the application `name` that the benchmark registers with")
	flags.StringVar(&f.tokenFile, "token-file", "", "the `file` with a token of the --application, if the server has a credentials-file")
	addTLSFlags(flags, &f.tls)
	flags.StringVar(&f.dir, "dir", "", "the `directory` for SQLite's files and the coordinator's log (default: the temporary directory)")
	flags.StringVar(&f.cpuProfileFile, "cpu-profile", "", "write a CPU profile of the application to this `file`, tagged by workload and mode")
	flags.BoolVar(&f.json, "json", false, "print the results as one line of JSON")
	return cmd
}

// selectRuns validates the flags that shape the load, and stores the selected workloads and modes in f.options.
func (f *benchAppFlags) selectRuns(cmd *cobra.Command) (err error) {
	const (
		minTurnDuration  = 10 * time.Millisecond
		minOrdersPerTurn = 10 // with fewer orders, a single order would distort the rate
	)
	o := &f.options
	switch {
	case o.Duration <= 0, o.Timeout <= 0, f.callers <= 0 && cmd.Flags().Changed("concurrency"):
		return errors.New("--duration, --timeout and --concurrency must be more than 0")
	case o.Warmup < 0, f.maxOpenConns < 0:
		return errors.New("--warmup and --max-open-conns must not be negative")
	case o.Rate < 0:
		return errors.New("--rate must not be negative")
	case o.Turns < 1, o.Turns > 1 && o.Duration/time.Duration(o.Turns) < minTurnDuration:
		return errors.New("--turns must be at least 1, and leave each turn 10ms of --duration")
	case o.Rate > 0 && float64(o.Rate)*o.Duration.Seconds() < float64(minOrdersPerTurn*o.Turns):
		return errors.New("at this --rate a turn has fewer than 10 orders: raise --duration, or lower --turns")
	case f.delay < 0, f.delay > time.Second:
		return errors.New("--delay must be between 0 and 1s")
	}

	o.Workloads, err = appbench.Select(appbench.Workloads(), f.workloads)
	if err != nil {
		return fmt.Errorf("--workload %w", err)
	}
	o.Modes, err = appbench.Select(appbench.Modes(&f.client), f.modes)
	if err != nil {
		return fmt.Errorf("--mode %w", err)
	}
	for i := range o.Workloads {
		w := &o.Workloads[i]
		w.Callers = cmp.Or(f.callers, w.Callers)
		if cmd.Flags().Changed("max-open-conns") {
			w.MaxOpenConns = f.maxOpenConns
		}
	}
	o.MinOrders = 1
	o.Settle = 30 * time.Second
	o.Progress = cmd.ErrOrStderr()
	return nil
}

// selectDatabase validates --driver and --dsn. If no driver is given, it infers the driver from the DSN.
func (f *benchAppFlags) selectDatabase() error {
	s := &f.options.Server
	switch {
	case s.Driver != "":
	case s.DSN == "":
		s.Driver = "sqlite"
	case strings.HasPrefix(s.DSN, "postgres://"), strings.HasPrefix(s.DSN, "postgresql://"):
		s.Driver = "pgx"
	case strings.Contains(s.DSN, "@"), strings.Contains(s.DSN, ")/"):
		s.Driver = "mysql"
	default:
		return errors.New("--dsn: want user:password@tcp(host:port)/ or postgres://user:password@host:port/name, " +
			"or name the --driver; SQLite needs no --dsn")
	}
	if err := checkDatabase(s.Driver, s.DSN); err != nil {
		return err
	}
	needsDSN := s.Driver != "sqlite"
	hasDSN := s.DSN != ""
	if needsDSN != hasDSN {
		return errors.New("mysql and pgx need --dsn; sqlite takes none, as it works on new files in --dir")
	}
	return nil
}

// configureClient applies the TLS and token flags to the configuration of the SDK client.
func (f *benchAppFlags) configureClient(cmd *cobra.Command) error {
	f.client.Logger = slog.New(slog.NewTextHandler(cmd.ErrOrStderr(), &slog.HandlerOptions{Level: slog.LevelError}))
	secure := f.tls != certs.Files{}
	if len(f.client.Addresses) == 0 && (secure || f.tokenFile != "") {
		return errors.New("TLS and --token-file go with --target only")
	}
	if secure && f.delay > 0 {
		return errors.New("--delay does not go with TLS: the certificate would not match the address of the proxy")
	}
	if f.tokenFile != "" {
		f.client.Token = client.TokenFile(f.tokenFile)
		if _, err := f.client.Token(); err != nil {
			return fmt.Errorf("--token-file: %w", err)
		}
	}
	if secure {
		source, err := certs.Open(f.tls, f.client.Logger)
		if err != nil {
			return err
		}
		f.client.TLS = source.Lasting()
	}
	return nil
}

// run starts a coordinator and delay proxies if they are needed, runs the benchmark and prints its report.
func (f *benchAppFlags) run(cmd *cobra.Command) (err error) {
	dir, err := os.MkdirTemp(f.dir, "qiao-bench-")
	if err != nil {
		return fmt.Errorf("--dir: %w", err)
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	f.options.Server.DSN = cmp.Or(f.options.Server.DSN, dir) // for SQLite, the DSN is the directory for its files

	if len(f.client.Addresses) == 0 {
		coordinator, startErr := startBenchCoordinator(cmd.Context(), dir)
		if startErr != nil {
			return startErr
		}
		defer func() { err = errors.Join(err, coordinator.Stop()) }()
		f.client.Addresses = []string{coordinator.Address}
	}

	if f.delay > 0 {
		f.options.Network = appbench.NewNetwork(f.delay)
		defer f.options.Network.Close()
		for i, address := range f.client.Addresses {
			f.client.Addresses[i], err = f.options.Network.Proxy("tcp", address)
			if err != nil {
				return fmt.Errorf("--delay: %w", err)
			}
		}
	}

	if f.cpuProfileFile != "" {
		file, err := os.Create(f.cpuProfileFile)
		if err != nil {
			return fmt.Errorf("--cpu-profile: %w", err)
		}
		defer file.Close()
		if err := pprof.StartCPUProfile(file); err != nil {
			return err
		}
		defer pprof.StopCPUProfile()
	}

	report, err := appbench.Run(cmd.Context(), f.options)
	if len(report.Results) == 0 {
		reason := cmp.Or(strings.Join(report.Skipped, "; "), "no --mode applies to this --workload")
		return cmp.Or(err, errors.New("nothing was measured: "+reason))
	}
	if f.json {
		return errors.Join(err, report.Err(), json.NewEncoder(cmd.OutOrStdout()).Encode(report))
	}
	_, printErr := fmt.Fprint(cmd.OutOrStdout(), report.Markdown())
	return errors.Join(err, report.Err(), printErr)
}

// startBenchCoordinator starts a server with the embedded store. The server runs as a separate process, as in
// production, so it does not appear in the application's CPU time or profile.
func startBenchCoordinator(ctx context.Context, dir string) (*child.Process, error) {
	self, err := os.Executable()
	if err != nil {
		return nil, err
	}
	var ports child.Ports
	defer ports.Release()
	address, err := ports.Free("127.0.0.1")
	if err != nil {
		return nil, err
	}
	p := &child.Process{
		Name: "coordinator", Address: address, Health: "/health", Log: filepath.Join(dir, "coordinator.log"),
		Command: []string{self, childCommand, privateChildFlag, "server", "--listen", address, "--data", filepath.Join(dir, "data")},
	}
	if err := p.Start(ctx); err != nil {
		return nil, errors.Join(err, p.Stop())
	}
	return p, nil
}
