package appbench

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
)

const (
	// hotCallers is the number of concurrent callers. It is large enough that an order is always waiting for the row.
	hotCallers = 4
	// hotOrders is the number of orders to run, and every hotDeclineEvery-th order is declined. That yields about
	// fourteen samples of two consecutive commits, and seven samples with a declined order between the commits.
	hotOrders       = 31
	hotDeclineEvery = 4
)

// ending records an order's error, and the value of Network.Trips when the order returned.
type ending struct {
	trips int
	err   error
}

// countHotRow measures how many round trips an order occupies a contended row. It makes orders queue for the row, and
// counts the round trips from one commit to the next. Work that a waiting order can do in advance, such as queueing in
// the database under XA, is therefore not counted. See tripsBetweenCommits for the results.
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
			for {
				n := taken.Add(1)
				if n > hotOrders || ctx.Err() != nil {
					return
				}
				order := m.nextOrder().withoutPauses() // During a pause, the traffic of other orders would be counted.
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

// tripsBetweenCommits returns the median number of round trips between two consecutive commits, and the number that one
// declined order between them adds. A result is 0 if there are no samples for it.
func tripsBetweenCommits(endings []ending) (committed, declined int) {
	var direct, overDeclined []int
	for i, e := range endings {
		switch {
		case e.err != nil: // only a commit ends a sample
		case i >= 1 && endings[i-1].err == nil: // commit, commit
			direct = append(direct, e.trips-endings[i-1].trips)
		case i >= 2 && isDeclined(endings[i-1].err) && endings[i-2].err == nil: // commit, declined order, commit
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
