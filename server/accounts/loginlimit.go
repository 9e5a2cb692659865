package accounts

import (
	"fmt"
	"net/netip"
	"sync"
	"time"

	"github.com/qiao-tx/qiao/internal/backoff"
	"github.com/qiao-tx/qiao/server/operator"
)

const (
	// A client address may fail freeFailuresPerAccount times for one account, or freeFailuresPerAddress times in total,
	// before it has to wait. The wait starts at one second and doubles with each further failure, up to maxLoginDelay.
	freeFailuresPerAccount = 5
	freeFailuresPerAddress = 20
	maxLoginDelay          = 5 * time.Minute
	// failureTTL is the time after the last failure at which a failure count is reset.
	failureTTL = 30 * time.Minute
	// maxCounters limits the number of counters that the limiter keeps in memory.
	maxCounters = 20_000
)

// loginLimiter limits the rate at which passwords can be guessed. It counts failures per combination of account and
// client address, so that an attacker at another address cannot lock out the account's owner.
type loginLimiter struct {
	mu       sync.Mutex
	counters map[loginKey]*failureCounter
}

// loginKey identifies a failure counter by client network and account name. An empty name stands for the network's
// total over all accounts.
type loginKey struct {
	from netip.Prefix
	name string
}

// failureCounter counts the failed logins for one loginKey.
type failureCounter struct {
	failures int
	// last is the time of the latest failure. previous is the time of the failure before that, which undo restores.
	last, previous time.Time
}

// undo removes the latest attempt from the failure count.
func (t *failureCounter) undo() {
	t.failures--
	t.last = t.previous
}

// delay returns the minimum delay between the last failure and the next attempt. free is the number of failures at which
// delays begin. t may be nil.
func (t *failureCounter) delay(free int) time.Duration {
	if t == nil || t.failures < free {
		return 0
	}
	return backoff.Delay(t.failures-free, time.Second, maxLoginDelay)
}

// networkOf returns the network under which a client's failures are counted: the address itself for IPv4, and its /64
// for IPv6, because a single user typically controls at least a whole /64.
func networkOf(from string) netip.Prefix {
	addr, err := netip.ParseAddrPort(from)
	if err != nil {
		return netip.Prefix{}
	}
	ip := addr.Addr().Unmap().WithZone("")
	bits := 32
	if ip.Is6() {
		bits = 64
	}
	network, _ := ip.Prefix(bits)
	return network
}

// begin registers a login attempt, or returns an error that says how long the client must wait. The attempt counts as
// failed until succeeded is called, so that many concurrent attempts cannot bypass the limit.
func (g *loginLimiter) begin(now time.Time, name, from string) error {
	g.mu.Lock()
	defer g.mu.Unlock()
	network := networkOf(from)
	// The attempt counts for two keys, each with its number of free failures. If name is empty, the keys are the same,
	// and the address's limit applies.
	freeFailuresByKey := map[loginKey]int{{network, name}: freeFailuresPerAccount, {network, ""}: freeFailuresPerAddress}
	for key, free := range freeFailuresByKey {
		t := g.counters[key]
		if t == nil {
			continue
		}
		elapsed := now.Sub(t.last)
		if elapsed > failureTTL {
			delete(g.counters, key)
			continue
		}
		if left := t.delay(free) - elapsed; left > 0 {
			return &operator.Error{
				Code: operator.CodeTooMany, Message: "too many logins from this address have failed",
				Remedy: fmt.Sprintf("try again in %v", max(left.Round(time.Second), time.Second)),
			}
		}
	}

	g.evict(now)
	for key := range freeFailuresByKey {
		if g.counters[key] == nil {
			g.counters[key] = &failureCounter{}
		}
		t := g.counters[key]
		t.failures++
		t.previous = t.last
		t.last = now
	}
	return nil
}

// evict makes room when the limiter holds maxCounters counters. It removes expired counters first, and then the oldest,
// until at most half of that number remain.
func (g *loginLimiter) evict(now time.Time) {
	if g.counters == nil {
		g.counters = make(map[loginKey]*failureCounter)
	}
	if len(g.counters) < maxCounters {
		return
	}
	for age := failureTTL; len(g.counters) > maxCounters/2; age /= 2 {
		for key, t := range g.counters {
			if now.Sub(t.last) >= age {
				delete(g.counters, key)
			}
		}
	}
}

// cancelAttempt reverts begin for an attempt whose password was never checked.
func (g *loginLimiter) cancelAttempt(name, from string) {
	g.mu.Lock()
	defer g.mu.Unlock()
	network := networkOf(from)
	// The keys are in a set, so that the attempt is undone only once if name is empty.
	for key := range map[loginKey]bool{{network, name}: true, {network, ""}: true} {
		if t := g.counters[key]; t != nil {
			t.undo()
		}
	}
}

// succeeded records a successful login. It clears the address's failures for that account, and removes this attempt
// from the address's total.
func (g *loginLimiter) succeeded(name, from string) {
	g.mu.Lock()
	defer g.mu.Unlock()
	network := networkOf(from)
	delete(g.counters, loginKey{network, name})
	if t := g.counters[loginKey{network, ""}]; t != nil {
		t.undo()
	}
}
