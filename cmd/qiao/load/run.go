package load

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"github.com/qiao-tx/qiao/internal/sleep"
	"github.com/qiao-tx/qiao/protocol/rpc"
)

// ErrNotDrained means that some phase-two requests ("orders") had still not arrived
// after DrainTimeout.
var ErrNotDrained = errors.New("phase-two orders are missing")

// ErrNoneCommitted means that requests failed and no transaction committed.
var ErrNoneCommitted = errors.New("no transaction committed")

// responseTimeout limits the wait for the last responses after the load has ended. It also limits connecting.
const responseTimeout = 30 * time.Second

// progressInterval is the interval between progress reports.
const progressInterval = time.Second

// Run generates the load, waits for the phase-two requests of all transactions that it has decided, and returns a
// report. If progress is not nil, it is called once a second, always from the same goroutine.
//
// If the error wraps ErrNotDrained or ErrNoneCommitted, the report is still complete. Any other error wraps ErrOptions
// or ctx's error, or is a connection error.
func Run(ctx context.Context, o Options, progress func(Progress)) (*Report, error) {
	o, err := o.withDefaults()
	if err != nil {
		return nil, err
	}
	if progress == nil {
		progress = func(Progress) {}
	}
	counts := new(runCounters)
	conns, err := connectAll(ctx, o, counts)
	if err != nil {
		return nil, err
	}
	defer func() {
		for _, conn := range conns {
			disconnect(conn)
		}
	}()
	connections := len(conns)
	if o.Participant != "" {
		participant, err := serveParticipant(o.Participant, counts)
		if err != nil {
			return nil, err
		}
		defer participant.Close()
		connections = o.Concurrency
	}
	before, figuresErr := scrapeAll(ctx, o)

	start := time.Now()
	reporter := startProgressReporter(counts, start, progress)
	err = runCallers(ctx, o, conns, counts, start)
	loadEnd := time.Now()
	if err != nil {
		reporter.stop()
		return nil, err
	}
	reporter.draining.Store(true)
	drainErr := drain(ctx, o, counts)
	drainTime := time.Since(loadEnd)
	reporter.stop()
	latency := counts.latency.total()

	r := &Report{
		Mode: o.Mode, Branches: o.Branches, Concurrency: o.Concurrency, Connections: connections,
		Committed: counts.committed.Load(), Conflicts: counts.conflicts.Load(), Errors: counts.errors.Load(), Refused: counts.refused.Load(),
		Registered: counts.registered.Load(), Callbacks: counts.callbacks.Load(),
		P50MS: latency.quantileMS(0.50), P99MS: latency.quantileMS(0.99),
		DrainS: drainTime.Seconds(),
	}
	if first := counts.firstError.Load(); first != nil {
		r.FirstError = (*first).Error()
		if r.Committed == 0 {
			drainErr = errors.Join(fmt.Errorf("%w: the first of %d errors: %w", ErrNoneCommitted, r.Errors, *first), drainErr)
		}
	}
	r.TxPerS = float64(r.Committed) / loadEnd.Sub(start).Seconds()
	if figuresErr != nil {
		r.serverFiguresMissing = figuresErr
		return r, drainErr
	}
	after, figuresErr := scrapeAll(ctx, o)
	if figuresErr != nil {
		r.serverFiguresMissing = figuresErr
		return r, drainErr
	}
	r.setServerFigures(before, after)
	return r, drainErr
}

func connectAll(ctx context.Context, o Options, counts *runCounters) ([]*rpc.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, responseTimeout)
	defer cancel()
	var conns []*rpc.Conn
	targets := o.targets()
	for i := range o.Connections {
		conn, err := connect(ctx, o, targets[i%len(targets)], counts)
		if err != nil {
			for _, conn := range conns {
				disconnect(conn)
			}
			return nil, err
		}
		conns = append(conns, conn)
	}
	return conns, nil
}

// runCallers runs all callers for the load's duration.
func runCallers(ctx context.Context, o Options, conns []*rpc.Conn, counts *runCounters, start time.Time) error {
	ctx, cancel := context.WithTimeout(ctx, o.Duration+responseTimeout)
	defer cancel()
	var nextRow, scheduled atomic.Int64
	nextRow.Store(start.UnixNano()) // rows of earlier runs may still be locked
	targets := o.targets()
	failures := make([]error, o.Concurrency)
	var running sync.WaitGroup
	for i := range o.Concurrency {
		connIndex := i % len(conns)
		c := &caller{
			options: o, conn: conns[connIndex], target: targets[connIndex%len(targets)], counts: counts, nextRow: &nextRow, scheduled: &scheduled,
			random: rand.New(rand.NewPCG(uint64(i), 0)),
		}
		running.Go(func() {
			failures[i] = c.run(ctx, start)
			if failures[i] != nil {
				cancel()
			}
		})
	}
	running.Wait()
	for _, err := range failures {
		if err != nil {
			return err
		}
	}
	return ctx.Err()
}

// drain waits until every branch of a decided transaction has received its phase-two request.
func drain(ctx context.Context, o Options, counts *runCounters) error {
	ctx, cancel := context.WithTimeout(ctx, o.DrainTimeout)
	defer cancel()
	for counts.backlog() > 0 {
		if sleep.For(ctx, time.Millisecond) != nil {
			return fmt.Errorf("%w: of %d branches after %s", ErrNotDrained, counts.backlog(), o.DrainTimeout)
		}
	}
	return nil
}

// progressReporter is a background goroutine that reports the progress once a second.
type progressReporter struct {
	draining atomic.Bool
	quit     chan struct{}
	done     sync.WaitGroup
}

func startProgressReporter(counts *runCounters, start time.Time, report func(Progress)) *progressReporter {
	w := &progressReporter{quit: make(chan struct{})}
	ticker := time.NewTicker(progressInterval)
	w.done.Go(func() {
		defer ticker.Stop()
		lastCommitted := uint64(0)
		lastRefused := uint64(0)
		lastAt := start
		for {
			select {
			case <-w.quit:
				return
			case now := <-ticker.C:
				committed := counts.committed.Load()
				refused := counts.refused.Load()
				latency := counts.latency.endInterval()
				seconds := now.Sub(lastAt).Seconds()
				report(Progress{
					Elapsed: now.Sub(start), Committed: committed,
					Rate: float64(committed-lastCommitted) / seconds, P50MS: latency.quantileMS(0.50), P99MS: latency.quantileMS(0.99),
					Refused:   float64(refused-lastRefused) / seconds,
					Conflicts: counts.conflicts.Load(), Errors: counts.errors.Load(),
					Backlog: counts.backlog(), Draining: w.draining.Load(),
				})
				lastCommitted = committed
				lastRefused = refused
				lastAt = now
			}
		}
	})
	return w
}

func (w *progressReporter) stop() {
	close(w.quit)
	w.done.Wait()
}
