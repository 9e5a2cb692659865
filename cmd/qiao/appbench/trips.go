package appbench

import (
	"context"
	"time"

	"github.com/qiao-tx/qiao/internal/sleep"
)

// Trips counts the round trips that an order waits for when it runs alone. Zero means unknown.
type Trips struct {
	Order int `json:"order,omitempty"`
	// Holding are those from its first UPDATE until the commit that frees the row has returned.
	Holding int `json:"holding_row,omitempty"`
	// First are those of the service's first order, which opens connections and reads the schema.
	First int `json:"first_order,omitempty"`
}

const (
	// countedOrders run one at a time. Background traffic can only add to a count, so the smallest one is reported.
	countedOrders = 8
	// countingDelay keeps requests that are sent concurrently in flight together, also on a busy machine.
	countingDelay = 10 * time.Millisecond
)

// countTrips runs the first orders of a service.
func (o Options) countTrips(ctx context.Context, m Mode, placeNext func(context.Context) error) (trips Trips) {
	delay := o.Network.SetDelay(countingDelay)
	for i := 0; i < countedOrders && ctx.Err() == nil; i++ {
		hold := &rowHold{network: o.Network}
		began := o.Network.Trips()
		if placeNext(context.WithValue(ctx, rowHoldKey{}, hold)) != nil {
			continue
		}
		ended := o.Network.Trips()
		if m.holdsRows && hold.locked {
			hold.until = ended
		}
		if i == 0 {
			trips.First = ended - began
		} else if trips.Order == 0 || ended-began < trips.Order {
			trips.Order, trips.Holding = ended-began, hold.until-hold.from
		}
		_ = sleep.For(ctx, 3*countingDelay) // for phase two
	}
	o.Network.SetDelay(delay)
	if ctx.Err() != nil { // checked last, so that watchInterrupt is never undone
		o.Network.SetDelay(0)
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
