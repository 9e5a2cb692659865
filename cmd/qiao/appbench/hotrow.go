package appbench

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
)

// This file measures how long an order blocks a hot row: a row that all orders of
// the benchmark update, such as the stock of a best seller. An order is one global
// transaction, and a declined order is an order that the application rolls back on
// purpose. Time is counted in sequential round trips on a simulated network.

const (
	// hotCallers is the number of concurrent callers. It is large enough that an order is always waiting for the row.
	hotCallers = 4
	// hotOrders is the number of orders to run, and every hotDeclineEvery-th order is declined. That yields about
	// fourteen samples of two consecutive commits, and seven samples with a declined order between the commits.
	hotOrders       = 31
	hotDeclineEvery = 4
)

// orderCompletion records an order's error, and the value of Network.Trips when the order returned.
type orderCompletion struct {
	trips int
	err   error
}

// countHotRow measures how many round trips an order occupies a contended row. It makes orders queue for the row, and
// counts the round trips from one commit to the next. Work that a waiting order can do in advance, such as queueing in
// the database under XA, is therefore not counted. See tripsBetweenCommits for the results.
func (m *measurement) countHotRow(ctx context.Context) (committed, declined int) {
	// In lockstep, the network delivers all responses in rounds, so that a round
	// trip is also counted when one caller's commit wakes up another caller.
	m.Network.setLockstep(true)
	defer m.Network.setLockstep(false)
	var (
		callers     sync.WaitGroup
		taken       atomic.Int64
		mu          sync.Mutex
		completions []orderCompletion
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
				completions = append(completions, orderCompletion{m.Network.Trips(), err})
				mu.Unlock()
			}
		})
	}
	callers.Wait()
	return tripsBetweenCommits(completions)
}

// tripsBetweenCommits returns the median number of round trips between two consecutive commits, and the number that one
// declined order between them adds. A result is 0 if there are no samples for it.
func tripsBetweenCommits(completions []orderCompletion) (committed, declined int) {
	var consecutive, acrossDeclined []int
	for i, e := range completions {
		switch {
		case e.err != nil: // only a commit ends a sample
		case i >= 1 && completions[i-1].err == nil: // commit, commit
			consecutive = append(consecutive, e.trips-completions[i-1].trips)
		case i >= 2 && isDeclined(completions[i-1].err) && completions[i-2].err == nil: // commit, declined order, commit
			acrossDeclined = append(acrossDeclined, e.trips-completions[i-2].trips)
		}
	}
	if len(consecutive) == 0 {
		return 0, 0
	}
	committed = median(consecutive)
	if len(acrossDeclined) == 0 {
		return committed, 0
	}
	return committed, median(acrossDeclined) - committed
}

func median(values []int) int { return slices.Sorted(slices.Values(values))[len(values)/2] }

func (o Order) withoutPauses() Order {
	o.Steps = slices.Clone(o.Steps)
	for i := range o.Steps {
		o.Steps[i].Pause = 0
	}
	return o
}
