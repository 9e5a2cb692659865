package appbench

import (
	"cmp"
	"runtime"
	"time"
)

// cpuClock returns the CPU time that a database server has used so far.
type cpuClock func() (time.Duration, error)

// costs accumulates the CPU time, allocations and database traffic of one
// measurement, that is, of one benchmark workload in one mode. A measurement runs in
// one or more time slices, and measure is called for each slice.
type costs struct {
	traffic traffic
	// databaseClock reads the database server's CPU time. It is nil if the server's processes could not be identified.
	databaseClock cpuClock
	// databaseErr is the first error from reading that clock.
	databaseErr error

	cpu, databaseCPU                         time.Duration
	allocations, statements, prepares, bytes int64
}

// measure runs work and adds its resource usage to the totals. It subtracts each counter's value before the call and
// adds the value after it. The database's clock is read first and last, so that the cost of reading it is not charged
// to this process.
func (c *costs) measure(work func() error) error {
	c.addDatabase(-1)
	c.addProcess(-1)
	err := work()
	c.addProcess(1)
	c.addDatabase(1)
	return err
}

// addDatabase adds the database server's current CPU time to the total, multiplied by sign (1 or -1).
func (c *costs) addDatabase(sign time.Duration) {
	if c.databaseClock == nil {
		return
	}
	used, err := c.databaseClock()
	c.databaseCPU += sign * used
	c.databaseErr = cmp.Or(c.databaseErr, err)
}

// addProcess adds this process's current counters to the totals, multiplied by sign (1 or -1).
func (c *costs) addProcess(sign int64) {
	var memory runtime.MemStats
	runtime.ReadMemStats(&memory)
	c.allocations += sign * int64(memory.Mallocs)
	c.cpu += time.Duration(sign) * cpuTime()
	c.statements += sign * c.traffic.statements.Load()
	c.prepares += sign * c.traffic.prepares.Load()
	c.bytes += sign * c.traffic.bytes.Load()
}

// storeAverages divides the totals by the number of orders and stores the averages in r. Figures that were not measured
// stay nil. If hasProxies is true, the TCP proxies of a simulated network run in
// this process. The process's CPU time and allocations are then omitted, because
// they would include the work of the proxies.
func (c *costs) storeAverages(r *Result, orders int64, hasProxies bool) {
	if orders == 0 || r.Committed == 0 {
		return
	}
	perOrder := func(total float64) *float64 { return new(total / float64(orders)) }
	if !hasProxies {
		r.Allocations = perOrder(float64(c.allocations))
	}
	if !hasProxies && c.cpu > 0 {
		r.CPU = perOrder(milliseconds(c.cpu))
	}
	if c.databaseCPU > 0 && c.databaseErr == nil {
		r.DatabaseCPU = perOrder(milliseconds(c.databaseCPU))
	}
	if c.bytes > 0 {
		r.Statements = perOrder(float64(c.statements))
		r.Prepares = perOrder(float64(c.prepares))
		r.Bytes = perOrder(float64(c.bytes))
	}
}
