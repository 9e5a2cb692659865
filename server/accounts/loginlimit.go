package accounts

import (
	"cmp"
	"fmt"
	"net/netip"
	"sync"
	"time"

	"github.com/qiao-tx/qiao/internal/backoff"
	"github.com/qiao-tx/qiao/server/operator"
)

const (
	// An address may fail so often for one account, and for all, before it has to wait: a second
	// at first, twice as long after each further failure, at most longestWait.
	freeFailures, freeOfAddress = 5, 20
	longestWait                 = 5 * time.Minute
	// forgotten is how long after the last failure all is forgotten.
	forgotten = 30 * time.Minute
	// maxGuessers bounds what is remembered.
	maxGuessers = 20_000
)

// loginLimiter limits how fast passwords can be guessed. It counts by account and address together,
// so that whoever guesses from elsewhere does not lock the owner out.
type loginLimiter struct {
	mu    sync.Mutex
	tries map[loginKey]*tries
}

// loginKey is who fails: an address with the name of an account, or with none for all.
type loginKey struct {
	from netip.Prefix
	name string
}

type tries struct {
	failures int
	// last is the time of the last failure, before that of the one before it.
	last, before time.Time
}

// undo makes the last attempt one that has not failed.
func (t *tries) undo() {
	t.failures--
	t.last = t.before
}

// wait is how long after the last failure the next attempt may come.
func (t *tries) wait(free int) time.Duration {
	if t == nil || t.failures < free {
		return 0
	}
	return backoff.Delay(t.failures-free, time.Second, longestWait)
}

// networkOf is the network that one person can have at least.
func networkOf(from string) netip.Prefix {
	at, err := netip.ParseAddrPort(from)
	if err != nil {
		return netip.Prefix{}
	}
	ip := at.Addr().Unmap().WithZone("")
	bits := 32
	if ip.Is6() {
		bits = 64
	}
	network, _ := ip.Prefix(bits)
	return network
}

// begin counts an attempt as failed until succeeded says otherwise, so that many at once are no
// way around the limit. The error tells how long to wait.
func (g *loginLimiter) begin(now time.Time, name, from string) error {
	g.mu.Lock()
	defer g.mu.Unlock()
	network := networkOf(from)
	both := map[loginKey]int{{network, name}: freeFailures, {network, ""}: freeOfAddress}
	for of, free := range both {
		t := g.tries[of]
		if t != nil && now.Sub(t.last) > forgotten {
			delete(g.tries, of)
			continue
		}
		if left := t.wait(free) - now.Sub(cmp.Or(t, &tries{}).last); left > 0 {
			return &operator.Error{
				Code: operator.CodeTooMany, Message: "too many logins from this address have failed",
				Remedy: fmt.Sprintf("try again in %v", max(left.Round(time.Second), time.Second)),
			}
		}
	}
	g.evict(now)
	for of := range both {
		if g.tries[of] == nil {
			g.tries[of] = &tries{}
		}
		t := g.tries[of]
		t.failures++
		t.last, t.before = now, t.last
	}
	return nil
}

// evict forgets what is over, and if that is not enough the oldest.
func (g *loginLimiter) evict(now time.Time) {
	if g.tries == nil {
		g.tries = make(map[loginKey]*tries)
	}
	if len(g.tries) < maxGuessers {
		return
	}
	for age := forgotten; len(g.tries) > maxGuessers/2; age /= 2 {
		for of, t := range g.tries {
			if now.Sub(t.last) >= age {
				delete(g.tries, of)
			}
		}
	}
}

// cancelAttempt stops counting an attempt.
func (g *loginLimiter) cancelAttempt(name, from string) {
	g.mu.Lock()
	defer g.mu.Unlock()
	network := networkOf(from)
	for of := range map[loginKey]bool{{network, name}: true, {network, ""}: true} {
		if t := g.tries[of]; t != nil {
			t.undo()
		}
	}
}

// succeeded takes an attempt back, and forgives the account's earlier ones.
func (g *loginLimiter) succeeded(name, from string) {
	g.mu.Lock()
	defer g.mu.Unlock()
	network := networkOf(from)
	delete(g.tries, loginKey{network, name})
	if t := g.tries[loginKey{network, ""}]; t != nil {
		t.undo()
	}
}
