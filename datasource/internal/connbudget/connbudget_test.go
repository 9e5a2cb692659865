package connbudget

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"fmt"
	"io"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-sql-driver/mysql"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/datasource/schema"
)

// fakeServer is a connector that counts its connections, and answers every query with its max_connections.
type fakeServer struct {
	driver.Connector
	maxConnections int

	mu                 sync.Mutex
	open, peak, opened int
}

func (s *fakeServer) Connect(context.Context) (driver.Conn, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.open == s.maxConnections {
		return nil, &mysql.MySQLError{Number: 1040, Message: "Too many connections"}
	}
	s.open++
	s.opened++
	s.peak = max(s.peak, s.open)
	return fakeConn{server: s}, nil
}

type fakeConn struct {
	driver.Conn
	server *fakeServer
}

func (c fakeConn) Close() error {
	c.server.mu.Lock()
	defer c.server.mu.Unlock()
	c.server.open--
	return nil
}

func (c fakeConn) QueryContext(context.Context, string, []driver.NamedValue) (driver.Rows, error) {
	return &oneNumber{n: c.server.maxConnections}, nil
}

type oneNumber struct {
	n    int
	read bool
}

func (*oneNumber) Columns() []string { return []string{"n"} }
func (*oneNumber) Close() error      { return nil }
func (r *oneNumber) Next(row []driver.Value) error {
	if r.read {
		return io.EOF
	}
	row[0], r.read = int64(r.n), true
	return nil
}

// onServer runs a test in virtual time. It joins n data sources to one fake server, and gives the test a pool for each.
func onServer(t *testing.T, maxConnections, n int, test func(t *testing.T, s *fakeServer, pools []*Pool)) {
	synctest.Test(t, func(t *testing.T) {
		s := &fakeServer{maxConnections: maxConnections}
		var pools []*Pool
		for i := range n {
			a := Join(schema.MySQL, fmt.Sprint("jdbc:mysql://db:3306/tenant", i))
			defer a.Leave()
			p := a.OpenPool(s, Background)
			defer p.Close()
			pools = append(pools, p)
		}
		pools[0].ReadServerLimit(t.Context())
		test(t, s, pools)
	})
	require.Empty(t, servers)
}

// hold takes n connections from a pool, and keeps them until release is called.
func hold(t *testing.T, p *Pool, n int) (release func()) {
	var conns []*sql.Conn
	for range n {
		conn, err := p.Conn(t.Context())
		if assert.NoError(t, err) {
			conns = append(conns, conn)
		}
	}
	return func() {
		for _, conn := range conns {
			conn.Close()
		}
	}
}

// use holds n connections of a pool for 10 ms.
func use(t *testing.T, p *Pool, n int) {
	defer hold(t, p, n)()
	time.Sleep(10 * time.Millisecond)
}

func TestTheLimitFollowsMaxConnections(t *testing.T) {
	for maxConnections, limit := range map[int]int{100: 16, 151: 18, 1000: 125} {
		onServer(t, maxConnections, 500, func(t *testing.T, s *fakeServer, pools []*Pool) {
			for _, p := range pools {
				use(t, p, 1)
			}
			require.Equal(t, limit, s.peak, "in turn")
			var running sync.WaitGroup
			for _, p := range pools {
				running.Go(func() { use(t, p, 1) })
			}
			running.Wait()
			require.Equal(t, limit, s.peak, "at once")
		})
	}
}

func TestAFewDataSourcesKeepAllTheirConnections(t *testing.T) {
	onServer(t, 100, maxSourcesWithoutLimit, func(t *testing.T, s *fakeServer, pools []*Pool) {
		for range 3 {
			for _, p := range pools {
				use(t, p, 8)
			}
		}
		require.Equal(t, maxSourcesWithoutLimit*8, s.opened)
	})
}

func TestABusyDataSourceDoesNotReconnect(t *testing.T) {
	onServer(t, 100, 500, func(t *testing.T, s *fakeServer, pools []*Pool) {
		for _, p := range pools[1:] {
			use(t, pools[0], 8)
			use(t, p, 1)
		}
		require.Equal(t, 8+499, s.opened)
	})
}

func TestADataSourceDoesNotWaitForItself(t *testing.T) {
	onServer(t, 100, 500, func(t *testing.T, s *fakeServer, pools []*Pool) {
		began := time.Now()
		for range 3 {
			p := pools[0].holder.account.OpenPool(s, ForStatements)
			defer p.Close()
			defer hold(t, p, 8)()
		}
		require.Zero(t, time.Since(began))
	})
}

func TestStuckDataSourcesDelayTheOthersOnce(t *testing.T) {
	onServer(t, 100, 100, func(t *testing.T, s *fakeServer, pools []*Pool) {
		defer hold(t, pools[0], 8)()
		defer hold(t, pools[1], 8)()
		impatient, cancel := context.WithTimeout(t.Context(), stallAfter/2)
		defer cancel()
		_, err := pools[2].Conn(impatient)
		require.ErrorIs(t, err, context.DeadlineExceeded)

		began := time.Now()
		for _, p := range pools[2:] {
			hold(t, p, 1)()
		}
		require.Equal(t, stallAfter, time.Since(began))
		require.Equal(t, minLimit+1, s.peak)
	})
}

func TestStatementsDoNotQueueBehindPhaseTwo(t *testing.T) {
	onServer(t, 100, 500, func(t *testing.T, s *fakeServer, pools []*Pool) {
		var running sync.WaitGroup
		defer running.Wait()
		for _, p := range pools[1:] {
			running.Go(func() { use(t, p, 1) })
		}
		synctest.Wait()
		side := pools[0].holder.account.OpenPool(s, ForStatements)
		defer side.Close()
		defer hold(t, side, 1)()
		s.mu.Lock()
		defer s.mu.Unlock()
		require.Less(t, s.opened, 400)
	})
}

func TestTheApplicationDisplacesIdleConnections(t *testing.T) {
	onServer(t, 40, 20, func(t *testing.T, s *fakeServer, pools []*Pool) {
		for _, p := range pools[1:] {
			use(t, p, 1)
		}
		application := pools[0].holder.account.Displacing(s)
		for range 40 {
			_, err := application.Connect(t.Context())
			require.NoError(t, err)
		}
		_, err := application.Connect(t.Context())
		require.IsType(t, new(mysql.MySQLError), err, "the driver's own error")
	})
}

func TestServersHaveSeparateBudgets(t *testing.T) {
	for _, c := range []struct {
		one, other string
		shared     bool
	}{
		{"jdbc:mysql://db:3306/a", "jdbc:mysql://db:3306/b", true},
		{"jdbc:postgresql://db:5432/app?currentSchema=a", "jdbc:postgresql://db:5432/app?currentSchema=b", true},
		{"a:secret@tcp(db:3306)/a", "b:secret@tcp(db:3306)/b", true},
		{"acme/orders", "tenant-7", true},
		{"jdbc:mysql://db:3306/a", "jdbc:mysql://db:3307/a", false},
	} {
		one := Join(schema.MySQL, c.one)
		other := Join(schema.MySQL, c.other)
		assert.Equal(t, c.shared, one.server == other.server, c.one, c.other)
		one.Leave()
		other.Leave()
	}
}

type countingWatcher struct{ polls, checks, lastCheck atomic.Int64 }

func (w *countingWatcher) Used() { w.polls.Add(1) }
func (w *countingWatcher) Refresh() {
	w.checks.Add(1)
	w.lastCheck.Store(time.Now().UnixNano())
}

func TestWatchersOfManyDataSourcesCheckLessOften(t *testing.T) {
	onServer(t, 100, maxPollingSources, func(t *testing.T, _ *fakeServer, pools []*Pool) {
		var w countingWatcher
		pools[0].holder.account.Watch(&w)
		require.EqualValues(t, 1, w.polls.Load())
	})
	onServer(t, 100, 500, func(t *testing.T, _ *fakeServer, pools []*Pool) {
		watchers := make([]countingWatcher, len(pools))
		used := time.Now()
		for i, p := range pools {
			p.holder.account.Watch(&watchers[i])
		}
		time.Sleep(time.Hour)
		var checks int64
		for i := range watchers {
			w := &watchers[i]
			require.Zero(t, w.polls.Load())
			require.WithinRange(t, time.Unix(0, w.lastCheck.Load()), used.Add(watchFor), used.Add(3*time.Minute))
			checks += w.checks.Load()
		}
		require.Less(t, checks, int64(3*len(pools)), "polling takes 20 each")
	})
}

func TestRequestsForChecksOfManyDataSourcesAreCombined(t *testing.T) {
	onServer(t, 100, 500, func(t *testing.T, _ *fakeServer, pools []*Pool) {
		var w countingWatcher
		for range 500 {
			pools[0].holder.account.Check(&w)
		}
		time.Sleep(time.Hour)
		require.EqualValues(t, 1, w.checks.Load())
	})
}

func TestAQueueOfStuckRollbacksDelaysAnotherTenantOnce(t *testing.T) {
	onServer(t, 100, 12, func(t *testing.T, _ *fakeServer, pools []*Pool) {
		var stuck sync.WaitGroup
		defer stuck.Wait()
		unblocked := make(chan struct{})
		defer close(unblocked)
		for i := range 6 * 8 {
			stuck.Go(func() {
				defer hold(t, pools[i/8], 1)()
				<-unblocked
			})
		}
		synctest.Wait()
		began := time.Now()
		hold(t, pools[11], 1)()
		require.Less(t, time.Since(began), 2*stallAfter, "one stall, and a few polls that depend on the order of the goroutines")
	})
}

func TestJobsTakeTurnsUnlessTheyHang(t *testing.T) {
	onServer(t, 100, 1, func(t *testing.T, _ *fakeServer, pools []*Pool) {
		run := func(jobs int, each time.Duration) (wait func()) {
			var running sync.WaitGroup
			for range jobs {
				running.Go(func() {
					assert.NoError(t, pools[0].holder.account.RunJob(t.Context(), func() error { time.Sleep(each); return nil }))
				})
			}
			synctest.Wait()
			return running.Wait
		}
		began := time.Now()
		run(10*maxJobs, time.Second)()
		require.Equal(t, 10*time.Second, time.Since(began))

		defer run(3*maxJobs, time.Hour)()
		began = time.Now()
		run(1, 0)()
		require.LessOrEqual(t, time.Since(began), 2*time.Second)
	})
}
