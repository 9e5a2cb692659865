package connbudget

import (
	"context"
	"database/sql/driver"
	"fmt"
	"regexp"
	"sync"
	"time"

	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/internal/sleep"
	"github.com/qiao-tx/qiao/internal/sqlerr"
)

// Each data source keeps a few internal connections, for example for phase two.
// Hundreds of data sources in one process could fill a database server with them. So
// the data sources of one server share a limit on these connections, called the
// budget. The limit is in force only if the server has many data sources.

// serverKey identifies a database server.
type serverKey struct {
	dialect schema.Dialect
	address string
}

var (
	serversMu sync.Mutex
	servers   = map[serverKey]*server{}
)

// addressInID matches the host and port in a default resource ID, or in a resource ID of seata-go.
var addressInID = regexp.MustCompile(`://[^/]*|tcp\([^)]*\)`)

// Account is one data source's membership in the connection budget of its server.
type Account struct {
	key       serverKey
	server    *server
	leaveOnce sync.Once
	checks    checkSchedule
}

// Join adds a data source to the budget of the server whose address is in its resource id. All ids without an address,
// such as "tenant-7", count as one server. The caller must call Leave.
func Join(d schema.Dialect, resourceID string) *Account {
	if maxConnectionsQueries[d] == "" {
		return Alone()
	}
	key := serverKey{d, addressInID.FindString(resourceID)}
	serversMu.Lock()
	defer serversMu.Unlock()
	if servers[key] == nil {
		servers[key] = newServer()
	}
	servers[key].sources.Add(1)
	return &Account{key: key, server: servers[key]}
}

// Alone returns an account that does not share its budget, and so has no limit.
func Alone() *Account { return &Account{server: newServer()} }

// SharesServer reports whether both accounts are known to belong to the same server.
func (a *Account) SharesServer(other *Account) bool {
	return a == other || a.key == other.key && a.key.address != ""
}

// Leave removes the data source from the budget.
func (a *Account) Leave() {
	a.leaveOnce.Do(func() {
		a.checks.stop()
		serversMu.Lock()
		defer serversMu.Unlock()
		if a.server.sources.Add(-1) == 0 {
			delete(servers, a.key)
		}
	})
}

// RunJob runs job, but lets only maxJobs jobs of a server run at a time. Use it for work that all data sources may
// start at the same moment, such as opening. Otherwise the jobs would take each other's connections between statements,
// and fill the queue in which rollbacks wait.
//
// If no running job ends within jobsStallAfter, job starts anyway. The running jobs may be waiting for a lock, or for a
// different server if the resource IDs contain no address.
func (a *Account) RunJob(ctx context.Context, job func() error) error {
	s := a.server
	for {
		endedBefore := s.jobsEnded.Load()
		select {
		case s.jobs <- struct{}{}:
			defer func() {
				s.jobsEnded.Add(1)
				<-s.jobs
			}()
			return job()
		case <-time.After(jobsStallAfter):
			if s.jobsEnded.Load() == endedBefore {
				return job()
			}
		case <-ctx.Done():
			return fmt.Errorf("wait for the other data sources of this database server: %w", ctx.Err())
		}
	}
}

// Tracker counts idle connections that are kept outside of a Pool.
type Tracker struct{ holder holder }

// Track returns a Tracker for a set of idle connections. count must return their number, and closeAll must close them.
func (a *Account) Track(count func() int, closeAll func()) *Tracker {
	countConnections := func() (open, idle int) {
		n := count()
		return n, n // every tracked connection is idle
	}
	return &Tracker{holder{account: a, closeIdle: closeAll, count: countConnections}}
}

// Added must be called after each addition to the idle connections. If the budget is then exceeded, it closes idle
// connections of other data sources.
func (t *Tracker) Added() {
	h := &t.holder
	s := h.account.server
	if !s.limitApplies() {
		return
	}
	h.touch()
	s.mu.Lock()
	s.holders[h] = struct{}{}
	s.mu.Unlock()
	s.trim(h.account)
}

const (
	// closeLag is how long a server may still count a connection after it was closed.
	closeLag      = time.Second
	retryInterval = 10 * time.Millisecond
)

// Displace calls connect. If that fails because the server has too many connections, and the budget is in force, it
// closes the idle connections of the other data sources and retries for up to closeLag. It returns connect's last
// error.
func (a *Account) Displace(ctx context.Context, connect func() error) error {
	err := connect()
	began := time.Now()
	for sqlerr.TooManyConnections(err) && a.server.limitApplies() && time.Since(began) < closeLag {
		lastClosedAt := a.server.closeIdleOfOthers(a)
		if time.Since(lastClosedAt) > closeLag {
			break // no connection was closed recently, so waiting would not make room
		}
		if sleep.For(ctx, retryInterval) != nil {
			break
		}
		err = connect()
	}
	return err
}

// Displacing wraps inner so that each Connect goes through Displace.
func (a *Account) Displacing(inner driver.Connector) driver.Connector {
	return displacingConnector{inner, a}
}

// displacingConnector is a connector that connects through Account.Displace.
type displacingConnector struct {
	driver.Connector
	account *Account
}

func (c displacingConnector) Connect(ctx context.Context) (conn driver.Conn, err error) {
	err = c.account.Displace(ctx, func() (err error) {
		conn, err = c.Connector.Connect(ctx)
		return err
	})
	return conn, err
}
