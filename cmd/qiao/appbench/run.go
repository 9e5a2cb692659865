// Package appbench measures what an application gets: it runs orders over two databases through the SDK, in each
// mode, and checks the books afterwards. Package load measures the coordinator alone.
package appbench

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"io"
	"runtime/pprof"
	"slices"
	"sync"
	"sync/atomic"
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
	// MinOrders is how many orders run even if the time is over.
	MinOrders int64
	// Timeout bounds an order, and Settle the wait for phase two after the last one.
	Timeout, Settle time.Duration
	// Progress gets a line for each measurement, and more during long ones. It must be safe for concurrent use.
	Progress io.Writer
}

// Run measures each workload in each mode, on new databases every time. With an error it returns the results so far.
func Run(ctx context.Context, o Options) (report Report, err error) {
	if o.Server.DSN, err = o.Server.behind(o.Network); err != nil {
		return report, err
	}
	defer o.watchInterrupt(ctx)()
	for _, w := range o.Workloads {
		var reference float64
		for _, m := range o.Modes {
			if m.Only != nil && !slices.Contains(m.Only, w.Name) {
				continue
			}
			r := Result{Workload: w.Name, Mode: m.Name, Callers: w.Callers, baseline: m.Baseline}
			err := o.onScratch(ctx, w, func(s Setup, b books) (err error) {
				pprof.Do(ctx, pprof.Labels("workload", w.Name, "mode", m.Name), func(ctx context.Context) {
					err = o.measure(ctx, m, s, b, &r)
				})
				return err
			})
			if errors.Is(err, errors.ErrUnsupported) {
				if note := m.Name + ": " + err.Error(); !slices.Contains(report.Skipped, note) {
					report.Skipped = append(report.Skipped, note)
				}
				continue
			}
			if err != nil {
				return report, fmt.Errorf("%s, %s: %w", w.Name, m.Name, err)
			}
			if m.Name == o.Modes[0].Name {
				reference = r.Rate
			}
			if reference > 0 {
				r.Ratio = new(r.Rate / reference)
			}
			fmt.Fprintf(o.Progress, "%s, %s: %.0f orders/s, %d failed\n", w.Name, m.Name, r.Rate, r.Failed)
			report.Results = append(report.Results, r)
		}
	}
	return report, nil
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

// onScratch calls work with two new databases that hold the workload's tables, and drops them.
func (o Options) onScratch(ctx context.Context, w Workload, work func(Setup, books) error) (err error) {
	s := Setup{Driver: o.Server.Driver, Workload: w}
	for i := range s.DSN {
		var drop func() error
		if s.DSN[i], drop, err = o.Server.create(ctx); err != nil {
			return err
		}
		defer func() { err = errors.Join(err, drop()) }()
	}
	p, err := s.Open(sql.Open)
	if err != nil {
		return err
	}
	defer p.Close()
	if err := p.populate(ctx, w.tables); err != nil {
		return err
	}
	b, err := openBooks(ctx, p, w.accounts)
	if err != nil {
		return err
	}
	return work(s, b)
}

func (o Options) measure(ctx context.Context, m Mode, s Setup, b books, r *Result) error {
	service, err := m.Open(ctx, s)
	if err != nil {
		return err
	}
	cpu := cpuTime()
	committed := o.drive(ctx, m, s.Workload, service, r)
	if used := cpuTime() - cpu; used > 0 && r.Committed > 0 && o.Network == nil { // it would include the proxies
		r.CPU = new(milliseconds(used) / float64(r.Committed+r.Declined+r.Failed))
	}
	// An interrupted run waits for phase two as well, so that it leaves nothing open at the coordinator.
	r.Discrepancies, r.UndoLeft, err = b.audit(context.WithoutCancel(ctx), committed, o.Settle)
	r.Balanced = len(r.Discrepancies) == 0
	return errors.Join(err, service.Close(), ctx.Err())
}

// drive runs the callers, fills in r, and returns what the committed orders add to each account.
func (o Options) drive(ctx context.Context, m Mode, w Workload, service Service, r *Result) []int64 {
	t := &tally{result: r, amounts: make([]int64, len(w.accounts))}
	var last atomic.Int64
	placeNext := func(ctx context.Context) error {
		order := w.order(last.Add(1))
		order.Declined = order.Declined && !r.baseline
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), o.Timeout)
		defer cancel()
		began := time.Now()
		err := service.Place(ctx, order)
		t.record(order, began, err)
		return err
	}
	if o.Network != nil {
		r.Trips = o.countTrips(ctx, m, placeNext)
	}
	t.start(o.Warmup, o.Duration)
	var callers sync.WaitGroup
	for range w.Callers {
		callers.Go(func() {
			for ctx.Err() == nil && (time.Now().Before(t.until) || last.Load() < o.MinOrders) {
				_ = placeNext(ctx) // the tally has it
			}
		})
	}
	done := make(chan struct{})
	go func() {
		callers.Wait()
		close(done)
	}()
	for {
		select {
		case <-time.After(5 * time.Second):
			fmt.Fprintf(o.Progress, "%s, %s: %d orders so far\n", r.Workload, r.Mode, last.Load())
		case <-done:
			t.finish()
			return t.amounts
		}
	}
}
