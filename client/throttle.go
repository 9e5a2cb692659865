package client

import (
	"math"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/protocol/rpc"
)

const (
	// throttleWindow is the time constant with which the counters decay.
	throttleWindow = time.Second
	// minRefusals is how many recent refusals start the throttling.
	minRefusals = 10
	// throttleReset is the time without a refusal after which throttling ends.
	throttleReset = 300 * time.Millisecond
)

// throttle is an adaptive client-side throttle for a node whose admission control refuses new transactions. Callers
// retry, so the refusals alone could keep the node busy. It therefore gets only about twice as many begins as it
// accepts; the other callers get a copy of its last refusal.
type throttle struct {
	mu                           sync.Mutex
	requested, accepted, refused float64 // lately
	decayedAt                    time.Time
	refusal                      rpc.Response // the last
	refusedAt                    time.Time
}

// rejects reports whether a begin should fail locally, and with which refusal.
func (c *throttle) rejects(now time.Time) (refusal rpc.Response, ok bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.decay(now)
	c.requested++
	if c.refused < minRefusals || now.Sub(c.refusedAt) > throttleReset {
		return c.refusal, false
	}
	return c.refusal, rand.Float64()*c.requested > 2*c.accepted+minRefusals
}

// record counts the node's response to a begin.
func (c *throttle) record(answer rpc.Response, now time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.decay(now)
	if ext.ParseFailure(answer.Head).Busy.Valid {
		c.refused++
		c.refusal, c.refusedAt = answer, now
	} else {
		c.accepted++
	}
}

func (c *throttle) decay(now time.Time) {
	left := math.Exp(-now.Sub(c.decayedAt).Seconds() / throttleWindow.Seconds())
	c.requested, c.accepted, c.refused, c.decayedAt = c.requested*left, c.accepted*left, c.refused*left, now
}
