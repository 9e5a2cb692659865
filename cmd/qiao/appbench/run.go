// Package appbench measures throughput, latency and cost as an application sees them. It runs simulated customer orders
// over two databases through the SDK, in modes such as AT, XA and TCC. Afterwards it "checks the books": it verifies
// that the databases changed by exactly the total of the committed orders. To measure the coordinator alone, use
// package load.
//
// Start with [Run]. A [Workload] defines the tables and the orders, and a [Mode] defines how the orders are executed.
package appbench

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"
)

// Options configures Run.
type Options struct {
	Server    Server
	Workloads []Workload
	Modes     []Mode
	// Network, if set, is placed between the service and its databases, and counts round trips. The caller must
	// configure the modes to reach their coordinator through the same network.
	Network *Network
	// Each measurement runs for Warmup, and is then timed for Duration.
	Warmup, Duration time.Duration
	// Turns, if more than 1, splits Duration into that many parts. All modes of a workload are then open at the same
	// time and run in turn, so that a change in the machine's speed affects them equally.
	Turns int
	// Rate, if positive, is the number of orders that begin per second. Otherwise each caller begins its next order as
	// soon as the previous order ends.
	Rate int
	// MinOrders is the minimum number of orders in a measurement. They run even if the time is up.
	MinOrders int64
	// Timeout limits the duration of one order. Settle limits the wait for phase two after the last order.
	Timeout, Settle time.Duration
	// Progress receives a line for each measurement, and periodic lines during long measurements. It must be safe for
	// concurrent use.
	Progress io.Writer
}

// Run measures each workload in each mode, and creates new databases for every measurement. If it fails, it returns the
// results so far along with the error.
func Run(ctx context.Context, o Options) (report Report, err error) {
	o.Turns = max(o.Turns, 1)
	databaseCPU := o.databaseClock(ctx)
	o.Server.DSN, err = o.Server.dsnThrough(o.Network)
	if err != nil {
		return report, err
	}
	stopWatching := o.watchInterrupt(ctx)
	defer stopWatching()

	for _, w := range o.Workloads {
		var reference Result // the result of the first mode, to which the ratios refer
		for _, modes := range o.modeGroups(w) {
			results, err := o.measure(ctx, w, modes, databaseCPU, &report)
			if err != nil {
				return report, err
			}
			for _, r := range results {
				if r.Mode == o.Modes[0].Name {
					reference = r
				}
				r.compareWith(reference)
				fmt.Fprintf(o.Progress, "%s, %s: %.0f orders/s, %d failed\n", r.Workload, r.Mode, r.Rate, r.Failed)
				report.Results = append(report.Results, r)
			}
		}
	}
	return report, nil
}

// databaseClock returns a clock for the database server's CPU time, or nil if the server's processes cannot be
// identified with certainty.
func (o Options) databaseClock(ctx context.Context) cpuClock {
	if o.Server.Driver == "sqlite" {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, waitTimeout)
	defer cancel()
	clock, err := o.Server.cpuClock(ctx)
	if err != nil {
		fmt.Fprintln(o.Progress, "the database's CPU time is left out:", err)
	}
	return clock
}

// modeGroups returns the modes that apply to a workload, in groups that are measured together. If the modes take turns,
// they form a single group. Otherwise each mode is a group by itself.
func (o Options) modeGroups(w Workload) [][]Mode {
	doesNotApply := func(m Mode) bool { return m.Only != nil && !slices.Contains(m.Only, w.Name) }
	modes := slices.DeleteFunc(slices.Clone(o.Modes), doesNotApply)
	if o.Turns > 1 {
		return [][]Mode{modes}
	}
	return slices.Collect(slices.Chunk(modes, 1))
}

// measure runs a workload in a group of modes, which take turns. A mode that the database does not support is skipped
// and recorded in report.
func (o Options) measure(ctx context.Context, w Workload, modes []Mode, databaseCPU cpuClock, report *Report) (results []Result, err error) {
	var measurements []*measurement
	for _, mode := range modes {
		m := o.newMeasurement(w, mode, databaseCPU)
		defer func() { err = errors.Join(err, m.runStage(ctx, (*measurement).close)) }()
		openErr := m.runStage(ctx, (*measurement).open)
		if errors.Is(openErr, errors.ErrUnsupported) {
			report.skip(mode.Name + ": " + errors.Unwrap(openErr).Error())
			continue
		}
		if openErr != nil {
			return nil, openErr
		}
		measurements = append(measurements, m)
	}

	// All measurements finish one stage before the next stage begins. This makes the modes take turns.
	stages := []measurementStage{(*measurement).warmUp}
	for range o.Turns {
		stages = append(stages, (*measurement).takeTurn)
	}
	stages = append(stages, (*measurement).conclude)
	for _, stage := range stages {
		for _, m := range measurements {
			if err := m.runStage(ctx, stage); err != nil {
				return nil, err
			}
		}
	}

	for _, m := range measurements {
		results = append(results, m.result)
	}
	return results, nil
}

// watchInterrupt arranges for two things to happen when ctx is canceled: the network's delay is removed to speed up the
// shutdown, and a message explains why the run does not stop immediately. Call stop to end the watch.
func (o Options) watchInterrupt(ctx context.Context) (stop func()) {
	done := make(chan struct{})
	cancel := context.AfterFunc(ctx, func() {
		defer close(done)
		if o.Network != nil {
			o.Network.SetDelay(0)
		}
		fmt.Fprintln(o.Progress, "interrupted: waiting for running orders and their phase two, then dropping the benchmark's databases")
	})
	return func() {
		if !cancel() { // the function above has already started, so wait for it
			<-done
		}
	}
}
