//go:build unix

package sagacost

import (
	"context"
	"errors"
	"math"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/saga"
	"github.com/qiao-tx/qiao/saga/sagalog"
)

const (
	// smallDelay is long enough for concurrent writes to queue up and share a batch.
	smallDelay = 2 * time.Millisecond
	// attempts is how often a test of concurrent sagas measures before it fails. The sizes of batches depend on
	// scheduling, so a single measurement may be too high on a busy machine.
	attempts = 3
)

func forEachDatabase(t *testing.T, test func(*testing.T, *database)) {
	for _, server := range servers {
		t.Run(server.name, func(t *testing.T) { test(t, openDatabase(t, server)) })
	}
}

func TestLoneSagaTakesFewRoundTrips(t *testing.T) {
	const limit = 16
	forEachDatabase(t, func(t *testing.T, d *database) {
		s := openShop(d, 1)
		place := s.qiaoSaga()
		s.placeOrders(place, 1, 0) // warm-up

		// Heartbeats and polls add round trips to some sagas. The minimum is the cost of the saga alone.
		fewest := math.MaxInt
		for range 10 {
			fewest = min(fewest, s.placeOrders(place, 1, 0).log.Total)
		}
		s.checkQiaoSagas()
		t.Logf("%d round trips", fewest)
		require.Positive(t, fewest, "the log bypasses the relay")
		require.LessOrEqual(t, fewest, limit, "round trips to the log for a saga of three steps")
	})
}

// The round trips of one connection are serial, so the busiest connection limits the rate of sagas. For example, two
// round trips per saga at 1 ms each allow 500 sagas per second.
func TestNoConnectionIsABottleneck(t *testing.T) {
	const (
		callers         = 32
		ordersPerCaller = 4
		limit           = 2.0
	)
	forEachDatabase(t, func(t *testing.T, d *database) {
		s := openShop(d, callers)
		place := s.qiaoSaga()
		s.placeOrders(place, ordersPerCaller, 0) // warm-up
		s.setDelay(smallDelay)

		var m measurement
		for range attempts {
			m = s.placeOrders(place, ordersPerCaller, 0)
			t.Logf("%.2f round trips per saga, %.2f on the busiest connection", m.roundTripsPerSaga(), m.busiestPerSaga())
			if m.busiestPerSaga() <= limit {
				break
			}
		}
		s.checkQiaoSagas()
		require.LessOrEqual(t, m.busiestPerSaga(), limit, "round trips per saga on the log's busiest connection")
	})
}

// A Start with a repeated business key is refused. That must not make the other writes of its batch expensive.
func TestRepeatedBusinessKeysDoNotSlowOtherStarts(t *testing.T) {
	const starts = 200
	forEachDatabase(t, func(t *testing.T, d *database) {
		s := openStarter(d)
		s.startTogether(s.newOrders(starts)) // warm-up

		var withRepeats, limit int
		for range attempts {
			earlier := s.newOrders(starts)
			withoutRepeats, refused := s.startTogether(earlier)
			require.Empty(t, refused)

			// Two Starts repeat a key that is already in the log, and two repeat the key of a concurrent Start.
			orders := s.newOrders(starts)
			orders[40], orders[80] = earlier[0], earlier[1]
			orders[120], orders[160] = orders[119], orders[10]
			withRepeats, refused = s.startTogether(orders)
			require.ElementsMatch(t, []order{orders[40], orders[80], orders[120], orders[160]}, refused)

			t.Logf("%d round trips without repeated keys, %d with them", withoutRepeats, withRepeats)
			limit = 2*withoutRepeats + 40
			if withRepeats <= limit {
				break
			}
		}
		d.requireCount(s.succeeded, "SELECT COUNT(*) FROM seata_state_machine_inst")
		require.LessOrEqual(t, withRepeats, limit, "round trips of %d Starts with four repeated business keys", starts)
	})
}

// starter starts sagas that block in their only step, so that the cost of starting can be counted without the cost of
// finishing.
type starter struct {
	*database
	flow   *saga.Flow[order, int64]
	engine *saga.Engine
	// A step sends on entered when it begins, and then waits to receive from release.
	entered, release chan struct{}
	lastOrderID      int64
	succeeded        int
}

func openStarter(d *database) *starter {
	s := &starter{database: d, entered: make(chan struct{}), release: make(chan struct{})}
	testEnded := d.t.Context().Done()
	s.flow = saga.Code("blocked", "1", func(c *saga.Context, o order) (int64, error) {
		return saga.Step(c, "block", func(context.Context) (int64, error) {
			select {
			case s.entered <- struct{}{}:
			case <-testEnded:
			}
			select {
			case <-s.release:
			case <-testEnded:
			}
			return o.ID, nil
		}, undoNothing)
	})
	s.engine = d.openEngine(s.flow)
	return s
}

func (s *starter) newOrders(n int) []order {
	orders := make([]order, n)
	for i := range orders {
		s.lastOrderID++
		orders[i].ID = s.lastOrderID
	}
	return orders
}

// startTogether starts a saga for each order concurrently. It returns the log's round trips until all accepted sagas
// have entered their step, and the orders that were refused with ErrExists. The sagas have ended when it returns.
func (s *starter) startTogether(orders []order) (roundTrips int, refused []order) {
	ctx, cancel := context.WithTimeout(s.t.Context(), 5*time.Minute)
	defer cancel()
	started := make([]*saga.Started[int64], len(orders))
	errs := make([]error, len(orders))
	begin := make(chan struct{})
	var starting sync.WaitGroup
	for i, o := range orders {
		starting.Go(func() {
			<-begin
			started[i], errs[i] = s.flow.Start(ctx, s.engine, o, saga.StartOptions{BusinessKey: o.businessKey()})
		})
	}

	s.setDelay(smallDelay)
	counted := s.logRelay.Count(func() {
		close(begin)
		starting.Wait()
		for i, err := range errs {
			if errors.Is(err, sagalog.ErrExists) {
				refused = append(refused, orders[i])
				started[i] = nil
				continue
			}
			require.NoError(s.t, err)
			select {
			case <-s.entered:
			case <-ctx.Done():
				s.t.Fatal("a saga was started, but its step was not called")
			}
		}
	})
	s.setDelay(0)

	started = slices.DeleteFunc(started, func(run *saga.Started[int64]) bool { return run == nil })
	for range started {
		s.release <- struct{}{}
	}
	for _, run := range started {
		_, err := run.Wait(ctx)
		require.NoError(s.t, err)
		s.succeeded++
	}
	return counted.Total, refused
}
