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
	// throttleWindow is the time constant of the counters' exponential decay.
	throttleWindow = time.Second
	// minRefusals is the number of recent refusals at which throttling starts.
	minRefusals = 10
	// throttleReset is the time without a refusal after which throttling ends.
	throttleReset = 300 * time.Millisecond
)

// throttle implements adaptive client-side throttling of begin requests to one node.
//
// An overloaded node refuses new transactions (admission control). Callers retry, so the refusals alone could keep the
// node busy. The throttle therefore sends only about twice as many begin requests as the node has recently accepted.
// The other requests fail locally with a copy of the node's last refusal.
type throttle struct {
	mu                           sync.Mutex
	requested, accepted, refused float64 // recent begin requests, with exponential decay
	decayedAt                    time.Time
	refusal                      rpc.Response // the node's last refusal
	refusedAt                    time.Time
}

// rejects counts a begin request, and reports whether it should fail locally. If so, refusal is the response to use.
func (c *throttle) rejects(now time.Time) (refusal rpc.Response, ok bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.decay(now)
	c.requested++
	if c.refused < minRefusals || now.Sub(c.refusedAt) > throttleReset {
		return c.refusal, false
	}
	// Reject at random, so that the number of recent requests that reach the node stays close to quota.
	quota := 2*c.accepted + minRefusals
	return c.refusal, rand.Float64()*c.requested > quota
}

// record counts the node's response to a begin.
func (c *throttle) record(answer rpc.Response, now time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.decay(now)
	if ext.ParseFailure(answer.Head).Busy.Valid {
		c.refused++
		c.refusal = answer
		c.refusedAt = now
	} else {
		c.accepted++
	}
}

// decay reduces the counters by the time that has passed since the last call. The caller holds mu.
func (c *throttle) decay(now time.Time) {
	elapsed := now.Sub(c.decayedAt)
	factor := math.Exp(-elapsed.Seconds() / throttleWindow.Seconds())
	c.requested *= factor
	c.accepted *= factor
	c.refused *= factor
	c.decayedAt = now
}
