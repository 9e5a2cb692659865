package connbudget

import (
	"math/rand/v2"
	"sync"
	"time"
)

const (
	// maxPollingSources is the largest number of data sources on a server for which each failover watcher polls at its own
	// interval of 3 s.
	maxPollingSources = 30
	// checkSpacing applies above maxPollingSources. It is the average time between two checks of a server, counting all of its
	// watchers together.
	checkSpacing = 100 * time.Millisecond
	// watchFor is how long a database is still checked after its last use.
	watchFor = time.Minute
)

// Watcher is the part of failover.Watcher that this package calls. A watcher checks whether a database's address still
// leads to the same server.
type Watcher interface {
	// Used makes the watcher poll for a minute, and Refresh makes it check once.
	Used()
	Refresh()
}

// Watch keeps a data source's failover watcher active after a phase-two request. If the server has many data sources,
// it spreads their checks out. Nearly every check then has to open a connection, and 500 watchers would open 167
// connections a second.
func (a *Account) Watch(w Watcher) {
	sources := a.server.sources.Load()
	if sources <= maxPollingSources {
		w.Used()
		return
	}
	a.checks.start(w, time.Duration(sources)*checkSpacing, true /* used */)
}

// Check asks a failover watcher for one check, which may be delayed as in Watch. This matters because the coordinator
// requests a check from all data sources of a server whenever another data source registers.
func (a *Account) Check(w Watcher) {
	sources := a.server.sources.Load()
	if sources <= maxPollingSources {
		w.Refresh()
		return
	}
	a.checks.start(w, time.Duration(sources)*checkSpacing, false /* used */)
}

// checkSchedule triggers a watcher's checks at random intervals. It stops after the first check that comes at least
// watchFor after the last use.
type checkSchedule struct {
	mu     sync.Mutex
	usedAt time.Time
	// timer is nil while no check is planned.
	timer *time.Timer
}

// start schedules a check, unless one is already scheduled. If used is set, it also records a use of the database.
func (c *checkSchedule) start(w Watcher, meanInterval time.Duration, used bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if used {
		c.usedAt = time.Now()
	}
	if c.timer == nil {
		c.scheduleNext(w, meanInterval)
	}
}

// scheduleNext starts the timer of the next check. The caller holds mu.
func (c *checkSchedule) scheduleNext(w Watcher, meanInterval time.Duration) {
	c.timer = time.AfterFunc(rand.N(2*meanInterval), func() {
		w.Refresh()
		c.mu.Lock()
		defer c.mu.Unlock()
		c.timer = nil
		if time.Since(c.usedAt) < watchFor {
			c.scheduleNext(w, meanInterval)
		}
	})
}

func (c *checkSchedule) stop() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.usedAt = time.Time{}
	if c.timer != nil {
		c.timer.Stop()
	}
}
