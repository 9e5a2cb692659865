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
func (t *throttle) rejects(now time.Time) (refusal rpc.Response, ok bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.decay(now)
	t.requested++
	if t.refused < minRefusals || now.Sub(t.refusedAt) > throttleReset {
		return t.refusal, false
	}
	// Reject at random, so that the number of recent requests that reach the node stays close to quota.
	quota := 2*t.accepted + minRefusals
	return t.refusal, rand.Float64()*t.requested > quota
}

// record counts the node's response to a begin.
func (t *throttle) record(answer rpc.Response, now time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.decay(now)
	if ext.ParseFailure(answer.Head).Busy.Valid {
		t.refused++
		t.refusal = answer
		t.refusedAt = now
	} else {
		t.accepted++
	}
}

// decay reduces the counters by the time that has passed since the last call. The caller holds mu.
func (t *throttle) decay(now time.Time) {
	elapsed := now.Sub(t.decayedAt)
	factor := math.Exp(-elapsed.Seconds() / throttleWindow.Seconds())
	t.requested *= factor
	t.accepted *= factor
	t.refused *= factor
	t.decayedAt = now
}
