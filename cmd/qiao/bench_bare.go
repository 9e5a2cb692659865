package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"os/exec"
	"strconv"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
	"github.com/prometheus/client_golang/prometheus/promhttp"
	"github.com/spf13/cobra"

	"github.com/qiao-tx/qiao/cmd/qiao/load"
)

// responderCommand is the hidden command that runs a responder. A responder is a minimal stand-in for a coordinator: it
// makes the same round trips and disk writes, but does no other work. "qiao bench --bare" measures it to find the
// machine's upper limit.
const responderCommand = "bench-responder"

// responderAddresses holds the addresses of a responder, which prints them as JSON when it is ready.
type responderAddresses struct{ Target, Metrics string }

// runBare runs the load against a responder. The responder runs in a separate process, so that its CPU time can be
// measured apart from the load generator's.
func (f *benchFlags) runBare(ctx context.Context, o load.Options, progress func(load.Progress)) (report *load.Report, err error) {
	branches := o.Branches
	if o.Mode == load.Empty {
		branches = 0
	}

	self, err := os.Executable()
	if err != nil {
		return nil, err
	}
	child := exec.Command(self, childCommand, responderCommand, "--branches", strconv.Itoa(branches), "--dir", f.dir)
	child.Stderr = os.Stderr
	stdin, err := child.StdinPipe()
	if err != nil {
		return nil, err
	}
	stdout, err := child.StdoutPipe()
	if err != nil {
		return nil, err
	}
	if err := child.Start(); err != nil {
		return nil, err
	}
	// Closing the child's standard input makes it shut down (see newChildCommand).
	defer func() { err = errors.Join(err, stdin.Close(), child.Wait()) }()

	var addresses responderAddresses
	if err := json.NewDecoder(stdout).Decode(&addresses); err != nil {
		return nil, fmt.Errorf("the responder did not start: %w", err)
	}
	o.Target = addresses.Target
	o.Metrics = addresses.Metrics
	return load.Run(ctx, o, progress)
}

func newBenchResponderCommand() *cobra.Command {
	var branches int
	var dir string
	cmd := &cobra.Command{
		Use:    responderCommand,
		Short:  "The other end of bench --bare",
		Hidden: true,
		Args:   noArguments,
		RunE:   func(cmd *cobra.Command, _ []string) error { return runResponder(cmd, branches, dir) },
	}
	cmd.Flags().IntVar(&branches, "branches", 2, "orders of phase two for each transaction")
	cmd.Flags().StringVar(&dir, "dir", "", "where to write (default: the temporary directory)")
	return cmd
}

// runResponder runs a responder on loopback ports, with a temporary file in dir as its log. It prints the responder's
// addresses, and serves until the command's context ends.
func runResponder(cmd *cobra.Command, branches int, dir string) (err error) {
	file, err := os.CreateTemp(dir, "qiao-bench-")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, file.Close(), os.Remove(file.Name())) }()
	responder, err := load.NewResponder(file, branches)
	if err != nil {
		return err
	}

	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return err
	}
	metrics, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return errors.Join(err, listener.Close())
	}
	server := &http.Server{Handler: responderMetrics(responder)}
	go func() { _ = server.Serve(metrics) }() // returns when the server is closed
	defer server.Close()

	addresses := responderAddresses{Target: listener.Addr().String(), Metrics: "http://" + metrics.Addr().String()}
	if err := json.NewEncoder(cmd.OutOrStdout()).Encode(addresses); err != nil {
		return errors.Join(err, listener.Close())
	}
	return responder.Serve(cmd.Context(), listener)
}

// responderMetrics serves the process metrics of a responder, and the number of records that it has written.
func responderMetrics(r *load.Responder) http.Handler {
	registry := prometheus.NewRegistry()
	registry.MustRegister(
		collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}),
		prometheus.NewCounterFunc(prometheus.CounterOpts{Name: "qiao_batches_total", Help: "Records written."},
			func() float64 { return float64(r.Records()) }),
	)
	return promhttp.HandlerFor(registry, promhttp.HandlerOpts{})
}
