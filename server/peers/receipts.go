package peers

import (
	"time"

	"github.com/qiao-tx/qiao/protocol/ext"
)

// rememberDeparture is how long a resource manager without receipts still counts after its connection has closed. A
// Java service serves calls before it has connected again, which can take a minute after its start.
const rememberDeparture = 5 * time.Minute

// HasClientWithoutReceipts reports whether a client that may serve calls without giving receipts is connected to any
// node, or was until recently. Seata's clients never give receipts. The Java starter and the previous release of the Go
// SDK give none in some frameworks.
func (r *Registry) HasClientWithoutReceipts() bool {
	r.mu.RLock()
	defer r.mu.RUnlock()
	if time.Since(r.departureWithoutReceipts) < rememberDeparture {
		return true
	}
	for c := range r.channels {
		// A Java service without a database may have registered only its transaction manager.
		if who := c.Identity(); c.isRMWithoutReceipts() || (!who.RM && !who.Qiao) {
			return true
		}
	}
	return false
}

func (c *Channel) isRMWithoutReceipts() bool {
	who := c.Identity()
	return who != nil && who.RM && !c.Capabilities().Has(ext.GivesReceipts)
}
