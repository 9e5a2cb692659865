package appbench

import (
	"cmp"
	"runtime"
	"time"
)

// cpuClock returns the CPU time that a database server has used so far.
type cpuClock func() (time.Duration, error)

// costs adds up what the turns of one mode have used.
type costs struct {
	traffic traffic
	// database is nil if the server's processes are unknown, and databaseErr says why it could not be read.
	database    cpuClock
	databaseErr error

	cpu, databaseCPU                         time.Duration
	allocations, statements, prepares, bytes int64
}

// during adds what is used while work runs. Reading the database's clock stays out of this process's share.
func (c *costs) during(work func() error) error {
	c.addDatabase(-1)
	c.addProcess(-1)
	err := work()
	c.addProcess(1)
	c.addDatabase(1)
	return err
}

func (c *costs) addDatabase(sign time.Duration) {
	if c.database == nil {
		return
	}
	used, err := c.database()
	c.databaseCPU += sign * used
	c.databaseErr = cmp.Or(c.databaseErr, err)
}

func (c *costs) addProcess(sign int64) {
	var memory runtime.MemStats
	runtime.ReadMemStats(&memory)
	c.allocations += sign * int64(memory.Mallocs)
	c.cpu += time.Duration(sign) * cpuTime()
	c.statements += sign * c.traffic.statements.Load()
	c.prepares += sign * c.traffic.prepares.Load()
	c.bytes += sign * c.traffic.bytes.Load()
}

// divide sets the figures of r that are known. Behind a Network, those of this process would include the proxies.
func (c *costs) divide(r *Result, orders int64, proxies bool) {
	if orders == 0 || r.Committed == 0 {
		return
	}
	each := func(total float64) *float64 { return new(total / float64(orders)) }
	if !proxies {
		r.Allocations = each(float64(c.allocations))
	}
	if !proxies && c.cpu > 0 {
		r.CPU = each(milliseconds(c.cpu))
	}
	if c.databaseCPU > 0 && c.databaseErr == nil {
		r.DatabaseCPU = each(milliseconds(c.databaseCPU))
	}
	if c.bytes > 0 {
		r.Statements, r.Prepares, r.Bytes = each(float64(c.statements)), each(float64(c.prepares)), each(float64(c.bytes))
	}
}
