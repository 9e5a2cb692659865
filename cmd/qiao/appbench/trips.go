package appbench

import (
	"context"
	"time"

	"github.com/qiao-tx/qiao/internal/sleep"
)

// Trips counts round trips. Zero means unknown.
type Trips struct {
	// Order are those that an order waits for when it runs alone.
	Order int `json:"order,omitempty"`
	// Holding are those from its first UPDATE until the commit that frees the row has returned.
	Holding int `json:"holding_row,omitempty"`
	// First are those of the service's first order, which opens connections and reads the schema.
	First int `json:"first_order,omitempty"`
	// HotCommitted are those between two commits while orders queue for a hot row. A declined order between the two adds
	// HotDeclined.
	HotCommitted int `json:"hot_row_committed,omitempty"`
	HotDeclined  int `json:"hot_row_declined,omitempty"`
}

const (
	// countedOrders run one at a time. Background traffic can only add to a count, so the smallest one is reported.
	countedOrders = 8
	// countingDelay keeps requests that are sent concurrently in flight together, also on a busy machine.
	countingDelay = 10 * time.Millisecond
)

// countTrips runs the first orders of a service.
func (m *measurement) countTrips(ctx context.Context) Trips {
	delay := m.Network.SetDelay(countingDelay)
	trips := m.countAlone(ctx)
	if m.workload.hotRow && m.mode.holdsRows && m.workload.Callers >= hotCallers {
		trips.HotCommitted, trips.HotDeclined = m.countHotRow(ctx)
	}
	m.Network.SetDelay(delay)
	if ctx.Err() != nil { // checked last, so that watchInterrupt is never undone
		m.Network.SetDelay(0)
	}
	return trips
}

func (m *measurement) countAlone(ctx context.Context) (trips Trips) {
	for i := 0; i < countedOrders && ctx.Err() == nil; i++ {
		hold := &rowHold{network: m.Network}
		began := m.Network.Trips()
		if m.place(context.WithValue(ctx, rowHoldKey{}, hold), m.nextOrder(), 0) != nil {
			continue
		}
		ended := m.Network.Trips()
		if m.mode.holdsRows && hold.locked {
			hold.until = ended
		}
		if i == 0 {
			trips.First = ended - began
		} else if trips.Order == 0 || ended-began < trips.Order {
			trips.Order, trips.Holding = ended-began, hold.until-hold.from
		}
		_ = sleep.For(ctx, 3*countingDelay) // for phase two
	}
	return trips
}

// rowHold notes the count of round trips at an order's first UPDATE, and after the local commit that follows. It is nil
// for orders that are not counted.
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
		h.locked, h.from = true, h.network.Trips()
	}
}

func (h *rowHold) afterLocalCommit() {
	if h != nil && h.locked && h.until == 0 {
		h.until = h.network.Trips()
	}
}
