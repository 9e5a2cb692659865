package appbench

import (
	"context"
	"time"

	"github.com/qiao-tx/qiao/internal/sleep"
)

// Trips holds the numbers of sequential network round trips that the benchmark's
// simulated customer orders take. Each order is one global transaction. Zero means
// unknown.
type Trips struct {
	// Order is the number of round trips that an order waits for when it runs alone.
	Order int `json:"order,omitempty"`
	// Holding is the number of round trips from the order's first UPDATE until the commit that unlocks the row has
	// returned.
	Holding int `json:"holding_row,omitempty"`
	// First is the number of round trips of the service's first order, which also opens connections and reads the
	// schema.
	First int `json:"first_order,omitempty"`
	// HotCommitted is the number of round trips between two commits while orders
	// queue for a hot row, which they all update.
	HotCommitted int `json:"hot_row_committed,omitempty"`
	// HotDeclined is the number of round trips that are added if an order between
	// those two commits is declined (rolled back on purpose).
	HotDeclined int `json:"hot_row_declined,omitempty"`
}

const (
	// countedOrders is the number of orders that countAlone runs. Background traffic can only increase a count, so the
	// smallest count is reported.
	countedOrders = 8
	// countingDelay is the network delay while round trips are counted. It is long enough that concurrent requests are
	// in flight together, even on a busy machine.
	countingDelay = 10 * time.Millisecond
)

// countTrips counts round trips by running the service's first orders.
func (m *measurement) countTrips(ctx context.Context) Trips {
	delay := m.Network.SetDelay(countingDelay)
	trips := m.countAlone(ctx)
	if m.workload.hotRow && m.mode.holdsRows && m.workload.Callers >= hotCallers {
		trips.HotCommitted, trips.HotDeclined = m.countHotRow(ctx)
	}
	m.Network.SetDelay(delay)
	if ctx.Err() != nil {
		// After an interrupt, watchInterrupt sets the delay to 0 to speed up the
		// shutdown. The line above may just have undone that, so set it again.
		m.Network.SetDelay(0)
	}
	return trips
}

// countAlone runs orders one at a time, and returns the First, Order and Holding counts.
func (m *measurement) countAlone(ctx context.Context) (trips Trips) {
	for i := 0; i < countedOrders && ctx.Err() == nil; i++ {
		hold := &rowHold{network: m.Network}
		began := m.Network.Trips()
		orderCtx := context.WithValue(ctx, rowHoldKey{}, hold)
		if err := m.place(orderCtx, m.nextOrder(), 0); err != nil {
			continue
		}
		ended := m.Network.Trips()
		if m.mode.holdsRows && hold.locked {
			hold.until = ended // in this mode, the row stays locked until the global transaction ends
		}
		if i == 0 {
			trips.First = ended - began
		} else if trips.Order == 0 || ended-began < trips.Order {
			trips.Order = ended - began
			trips.Holding = hold.until - hold.from
		}
		_ = sleep.For(ctx, 3*countingDelay) // let phase two finish
	}
	return trips
}

// rowHold measures for how many round trips an order keeps a row locked. It records Network.Trips at the order's first
// UPDATE (from) and after the local commit that follows (until).
//
// A rowHold is carried in the order's context. For orders that are not counted it is nil, and its methods do nothing.
type rowHold struct {
	network     *Network
	locked      bool
	from, until int
}

type rowHoldKey struct{}

func rowHoldOf(ctx context.Context) *rowHold {
	h, _ := ctx.Value(rowHoldKey{}).(*rowHold)
	return h
}

func (h *rowHold) beforeStatement(s Statement) {
	if h != nil && !h.locked && s.isUpdate() {
		h.locked = true
		h.from = h.network.Trips()
	}
}

func (h *rowHold) afterLocalCommit() {
	if h != nil && h.locked && h.until == 0 {
		h.until = h.network.Trips()
	}
}
