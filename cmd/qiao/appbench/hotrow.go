package appbench

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
)

const (
	// hotCallers keep the next order waiting for the row at all times.
	hotCallers = 4
	// Of hotOrders, one in hotDeclineEvery is declined. That yields about seven samples of one kind, and fourteen of the other.
	hotOrders, hotDeclineEvery = 31, 4
)

// ending is the count of round trips at which an order has returned.
type ending struct {
	trips int
	err   error
}

// countHotRow lets orders queue for the hot row, and counts the round trips from one commit to the next. So whatever a
// waiter can do ahead, such as queueing in the database under XA, does not count.
func (m *measurement) countHotRow(ctx context.Context) (committed, declined int) {
	m.Network.setLockstep(true)
	defer m.Network.setLockstep(false)
	var (
		callers sync.WaitGroup
		taken   atomic.Int64
		mu      sync.Mutex
		endings []ending
	)
	for range hotCallers {
		callers.Go(func() {
			for n := taken.Add(1); n <= hotOrders && ctx.Err() == nil; n = taken.Add(1) {
				order := m.nextOrder().withoutPauses() // during a pause, the traffic of others would count
				order.Declined = n%hotDeclineEvery == 0
				err := m.place(ctx, order, 0)
				mu.Lock()
				endings = append(endings, ending{m.Network.Trips(), err})
				mu.Unlock()
			}
		})
	}
	callers.Wait()
	return tripsBetweenCommits(endings)
}

// tripsBetweenCommits returns the median distance of consecutive commits, and what one declined order between them adds.
func tripsBetweenCommits(endings []ending) (committed, declined int) {
	var direct, overDeclined []int
	for i, e := range endings {
		switch {
		case e.err != nil:
		case i >= 1 && endings[i-1].err == nil:
			direct = append(direct, e.trips-endings[i-1].trips)
		case i >= 2 && isDeclined(endings[i-1].err) && endings[i-2].err == nil:
			overDeclined = append(overDeclined, e.trips-endings[i-2].trips)
		}
	}
	if len(direct) == 0 {
		return 0, 0
	}
	committed = median(direct)
	if len(overDeclined) == 0 {
		return committed, 0
	}
	return committed, median(overDeclined) - committed
}

func median(values []int) int { return slices.Sorted(slices.Values(values))[len(values)/2] }

func (o Order) withoutPauses() Order {
	o.Steps = slices.Clone(o.Steps)
	for i := range o.Steps {
		o.Steps[i].Pause = 0
	}
	return o
}
