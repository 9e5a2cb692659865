// Package appbench measures what an application gets: it runs orders over two databases through the SDK, in each
// mode, and checks the books afterwards. Package load measures the coordinator alone.
package appbench

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"
)

// Options say what to measure.
type Options struct {
	Server    Server
	Workloads []Workload
	Modes     []Mode
	// Network, if set, lies between the service and its databases, and counts round trips. The modes must reach their
	// coordinator through it too.
	Network *Network
	// Each measurement runs for Warmup, and is then timed for Duration.
	Warmup, Duration time.Duration
	// Turns, if more than 1, divides Duration: the modes of a workload are open together and take turns, so that a change
	// in the machine's speed affects them alike.
	Turns int
	// Rate, if positive, is how many orders begin in a second. Otherwise each caller's next order follows at once.
	Rate int
	// MinOrders is how many orders run even if the time is over.
	MinOrders int64
	// Timeout bounds an order, and Settle the wait for phase two after the last one.
	Timeout, Settle time.Duration
	// Progress gets a line for each measurement, and more during long ones. It must be safe for concurrent use.
	Progress io.Writer
}

// Run measures each workload in each mode, on new databases every time. With an error it returns the results so far.
func Run(ctx context.Context, o Options) (report Report, err error) {
	o.Turns = max(o.Turns, 1)
	database := o.databaseClock(ctx)
	o.Server.DSN, err = o.Server.behind(o.Network)
	if err != nil {
		return report, err
	}
	defer o.watchInterrupt(ctx)()
	for _, w := range o.Workloads {
		var reference Result
		for _, modes := range o.groups(w) {
			results, err := o.measure(ctx, w, modes, database, &report)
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

// databaseClock returns nil if the server's processes are not known for certain.
func (o Options) databaseClock(ctx context.Context) cpuClock {
	if o.Server.Driver == "sqlite" {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	clock, err := o.Server.cpuClock(ctx)
	if err != nil {
		fmt.Fprintln(o.Progress, "the database's CPU time is left out:", err)
	}
	return clock
}

// groups returns the modes that apply to a workload, with those together that take turns.
func (o Options) groups(w Workload) [][]Mode {
	modes := slices.DeleteFunc(slices.Clone(o.Modes), func(m Mode) bool { return m.Only != nil && !slices.Contains(m.Only, w.Name) })
	if o.Turns > 1 {
		return [][]Mode{modes}
	}
	return slices.Collect(slices.Chunk(modes, 1))
}

// measure lets modes take their turns, and notes in report those that the database does not support.
func (o Options) measure(ctx context.Context, w Workload, modes []Mode, database cpuClock, report *Report) (results []Result, err error) {
	var open []*measurement
	for _, mode := range modes {
		m := o.newMeasurement(w, mode, database)
		defer func() { err = errors.Join(err, m.do(ctx, (*measurement).close)) }()
		switch err := m.do(ctx, (*measurement).open); {
		case errors.Is(err, errors.ErrUnsupported):
			report.skip(mode.Name + ": " + errors.Unwrap(err).Error())
		case err != nil:
			return nil, err
		default:
			open = append(open, m)
		}
	}
	steps := []step{(*measurement).warmUp}
	steps = append(steps, slices.Repeat([]step{(*measurement).takeTurn}, o.Turns)...)
	steps = append(steps, (*measurement).conclude)
	for _, step := range steps {
		for _, m := range open {
			if err := m.do(ctx, step); err != nil {
				return nil, err
			}
		}
	}
	for _, m := range open {
		results = append(results, m.result)
	}
	return results, nil
}

// watchInterrupt drops the network's delay when ctx ends, and says why the run does not stop at once.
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
		if !cancel() {
			<-done
		}
	}
}
