package appbench

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"runtime/pprof"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/qiao-tx/qiao/internal/sleep"
)

// measurement benchmarks one workload (tables and simulated customer orders) in one
// mode (such as AT or XA). It has its own databases and its own service.
// Options.measure calls its stages in this order: open, warmUp, takeTurn (once for
// each turn), conclude and close.
//
// A turn is a slice of the measuring time. Several measurements can run their turns
// alternately, so that a change in the machine's speed affects them equally. The
// books are sums over the tables, which must change by exactly the total of the
// committed orders.
type measurement struct {
	Options
	mode     Mode
	workload Workload

	service  Service
	books    books
	cleanups []func() error
	// progressTicks fires when the next progress line is due.
	progressTicks <-chan time.Time

	// lastOrderID is the id of the latest order. Ids start at 1, so it is also the number of orders so far.
	lastOrderID atomic.Int64
	// costedOrders is the number of orders that costs covers.
	costedOrders int64
	costs        costs
	tally        tally
	result       Result
}

func (o Options) newMeasurement(w Workload, mode Mode, databaseCPU cpuClock) *measurement {
	m := &measurement{Options: o, mode: mode, workload: w, progressTicks: time.Tick(5 * time.Second)}
	m.result = Result{Workload: w.Name, Mode: mode.Name, Callers: w.Callers, baseline: mode.Baseline}
	m.tally = tally{result: &m.result, amounts: make([]int64, len(w.accounts))}
	m.costs.databaseClock = databaseCPU
	return m
}

// measurementStage is one stage of a measurement, such as warmUp.
type measurementStage func(*measurement, context.Context) error

// runStage runs a stage. It adds the names of the workload and the mode to the profiler's labels and to any error.
func (m *measurement) runStage(ctx context.Context, stage measurementStage) (err error) {
	pprof.Do(ctx, pprof.Labels("workload", m.workload.Name, "mode", m.mode.Name), func(ctx context.Context) {
		err = stage(m, ctx)
	})
	if err != nil {
		return fmt.Errorf("%s, %s: %w", m.workload.Name, m.mode.Name, err)
	}
	return nil
}

// open creates two databases with the workload's tables, and starts the service. The caller must call close even if
// open fails.
func (m *measurement) open(ctx context.Context) error {
	s := Setup{Driver: m.Server.Driver, Workload: m.workload}
	for i := range s.DSN {
		dsn, drop, err := m.Server.createDatabase(ctx)
		if err != nil {
			return err
		}
		s.DSN[i] = dsn
		m.cleanups = append(m.cleanups, drop)
	}

	p, err := s.Open(sql.Open)
	if err != nil {
		return err
	}
	m.cleanups = append(m.cleanups, p.Close)
	if err := p.populate(ctx, m.workload.tables); err != nil {
		return err
	}
	m.books, err = openBooks(ctx, p, m.workload.accounts)
	if err != nil {
		return err
	}

	s.traffic = &m.costs.traffic
	m.service, err = m.mode.Open(ctx, s)
	if err != nil {
		return err
	}
	m.cleanups = append(m.cleanups, m.service.Close)
	return nil
}

func (m *measurement) close(context.Context) (err error) {
	for _, cleanup := range slices.Backward(m.cleanups) {
		err = errors.Join(err, cleanup())
	}
	return err
}

// warmUp counts round trips if there is a simulated network, and then runs untimed orders for the warm-up period.
func (m *measurement) warmUp(ctx context.Context) error {
	if m.Network != nil {
		m.result.Trips = m.countTrips(ctx)
	}
	if m.Warmup > 0 {
		m.placeOrders(ctx, time.Now().Add(m.Warmup))
	}
	return m.settle(ctx)
}

// takeTurn runs one timed share of the measurement's duration. A turn begins and ends with no order in flight, so that
// its costs cover only whole orders. Timing starts only when the first orders have had time to finish. Otherwise a
// short turn would understate the throughput of a slow mode.
func (m *measurement) takeTurn(ctx context.Context) error {
	lastIDBefore := m.lastOrderID.Load()
	err := m.costs.measure(func() error {
		length := max(m.Duration/time.Duration(m.Turns), time.Nanosecond)
		rampUp := min(m.Warmup, 2*m.tally.meanLatency())
		m.tally.start(rampUp, length)
		m.placeOrders(ctx, m.tally.until)
		return m.settle(ctx)
	})
	m.costedOrders += m.lastOrderID.Load() - lastIDBefore
	return err
}

// settle waits for phase two to finish. It waits even if ctx is canceled, so that an interrupted run leaves no
// transaction open at the coordinator.
func (m *measurement) settle(ctx context.Context) error {
	return errors.Join(m.books.awaitPhaseTwo(context.WithoutCancel(ctx), m.Settle), ctx.Err())
}

// conclude computes the final figures of the result and checks the books.
func (m *measurement) conclude(ctx context.Context) (err error) {
	r := &m.result
	m.tally.finish()
	m.costs.storeAverages(r, m.costedOrders, m.Network != nil)
	if m.costs.databaseErr != nil {
		fmt.Fprintf(m.Progress, "%s, %s: the database's CPU time is left out: %v\n", r.Workload, r.Mode, m.costs.databaseErr)
	}
	r.Discrepancies, r.UndoLeft, err = m.books.audit(context.WithoutCancel(ctx), m.tally.amounts, m.Settle)
	r.Balanced = len(r.Discrepancies) == 0
	return err
}

// placeOrders places orders from the workload's concurrent callers, and returns when all orders have ended. No order begins
// after until, unless fewer than MinOrders have run. If Rate is positive, the orders
// begin on a fixed schedule, and the time by which an order is late counts toward
// its latency.
func (m *measurement) placeOrders(ctx context.Context, until time.Time) {
	start := time.Now()
	requiredOrders := m.MinOrders - m.lastOrderID.Load() // the number of orders that must run even after until
	var taken atomic.Int64
	var callers sync.WaitGroup
	for range m.workload.Callers {
		callers.Go(func() {
			for {
				n := taken.Add(1) - 1
				now := time.Now()
				due := now
				if m.Rate > 0 {
					due = start.Add(time.Duration(n) * time.Second / time.Duration(m.Rate))
				}
				inTime := now.Before(until) && due.Before(until)
				if n >= requiredOrders && !inTime {
					return
				}
				if sleep.For(ctx, due.Sub(now)) != nil {
					return
				}
				_ = m.place(ctx, m.nextOrder(), max(now.Sub(due), 0)) // place records the error in the tally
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
		case <-m.progressTicks:
			fmt.Fprintf(m.Progress, "%s, %s: %d orders so far\n", m.workload.Name, m.mode.Name, m.lastOrderID.Load())
		case <-done:
			return
		}
	}
}

// nextOrder generates the next order. A baseline mode cannot roll back, so its
// orders are never declined (rolled back on purpose).
func (m *measurement) nextOrder() Order {
	order := m.workload.order(m.lastOrderID.Add(1))
	order.Declined = order.Declined && !m.mode.Baseline
	return order
}

// place runs an order and records its outcome. waited is how long the order has already waited for a free caller, and
// counts toward its latency.
func (m *measurement) place(ctx context.Context, order Order, waited time.Duration) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), m.Timeout)
	defer cancel()
	began := time.Now().Add(-waited)
	err := m.service.Place(ctx, order)
	m.tally.record(order, began, err)
	return err
}
