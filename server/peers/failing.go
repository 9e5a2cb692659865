package peers

import (
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/qiao-tx/qiao/protocol"
)

// A replica may be connected and yet fail at every phase-two request: it alone cannot reach its database, or it runs a
// bad build. So a request that has failed goes to the other replicas of the application in turn, and a replica at which
// several branches have failed in a row is passed over, as by a circuit breaker.
//
// XA is exempt: only the process that has prepared a branch may be able to end it, and Java's other processes answer
// that there is no such branch.

const (
	// failsAfter is how many branches must fail in a row for a channel to be passed over. It then gets one trial
	// request every trialInterval.
	failsAfter    = 2
	trialInterval = 30 * time.Second
	// mayRunFor is how long an unanswered call is assumed to be still running: the SDK's default OrderTimeout.
	mayRunFor = time.Minute

	// Branches beyond maxFailedBranches are routed by the channels' health alone.
	maxFailedBranches = 100_000
	// failedBranchExpiry removes the branches that an operator or another node has ended.
	failedBranchExpiry = time.Hour
)

// failures remembers where phase-two requests have failed. Its lock comes after Registry.mu.
type failures struct {
	// any lets requests skip the lock while no branch is failing.
	any atomic.Bool

	mu       sync.Mutex
	branches map[branchKey]*failedBranch
	swept    time.Time
}

type branchKey struct {
	xid string
	id  int64
}

// failedBranch is a branch whose latest request has failed.
type failedBranch struct {
	// tried are the numbers of the channels at which it has failed, the latest last.
	tried []uint64
	last  time.Time
	// unansweredSince is when the latest channel got the first of the requests that it has not answered, or zero.
	unansweredSince time.Time
}

// maxTried bounds failedBranch.tried while clients keep reconnecting.
const maxTried = 64

// streak counts the branches of one resource that have failed at a channel since its last success.
type streak struct {
	branches  int
	nextTrial time.Time
}

// movable returns the branch of a request that any replica can carry out.
func movable(order protocol.Message) (o *protocol.BranchOrder, ok bool) {
	switch m := order.(type) {
	case *protocol.BranchCommit:
		o = &m.BranchOrder
	case *protocol.BranchRollback:
		o = &m.BranchOrder
	}
	return o, o != nil && o.Type != protocol.TypeXA
}

// isRetried reports whether an answer asks for another attempt.
func isRetried(answer protocol.Message) bool {
	var status protocol.BranchStatus
	switch m := answer.(type) {
	case *protocol.BranchCommitResult:
		status = m.Status
	case *protocol.BranchRollbackResult:
		status = m.Status
	}
	return status == protocol.BranchUnknown ||
		status == protocol.BranchPhaseTwoCommitFailedRetryable || status == protocol.BranchPhaseTwoRollbackFailedRetryable
}

// record notes the outcome of a request that c got at the time sent. The answer is nil if there was none.
func (f *failures) record(c *Channel, resource string, o *protocol.BranchOrder, sent time.Time, answer protocol.Message) {
	failed := isRetried(answer)
	if !failed && !f.any.Load() && !c.failing.Load() {
		return
	}
	now, key := time.Now(), branchKey{o.XID, o.BranchID}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.sweep(now)
	if !failed {
		delete(f.branches, key)
		delete(c.streaks, resource)
	} else if again := f.branch(key).failedAt(c, sent, now, answer != nil); !again { // one bad branch does not discredit a replica
		c.streaks[resource] = streak{c.streaks[resource].branches + 1, now.Add(trialInterval)}
	}
	f.any.Store(len(f.branches) > 0)
	c.failing.Store(len(c.streaks) > 0)
}

// branch returns the record of a branch, which is new if there was none. The caller holds mu.
func (f *failures) branch(key branchKey) *failedBranch {
	b := f.branches[key]
	if b == nil {
		b = new(failedBranch)
		if len(f.branches) < maxFailedBranches {
			f.branches[key] = b
		}
	}
	return b
}

func (f *failures) sweep(now time.Time) {
	if now.Sub(f.swept) < failedBranchExpiry {
		return
	}
	f.swept = now
	maps.DeleteFunc(f.branches, func(_ branchKey, b *failedBranch) bool { return now.Sub(b.last) >= failedBranchExpiry })
}

// failedAt records a failure, and reports whether the branch had failed at c before.
func (b *failedBranch) failedAt(c *Channel, sent, now time.Time, answered bool) (again bool) {
	switch {
	case answered:
		b.unansweredSince = time.Time{}
	case b.unansweredSince.IsZero() || !b.wasLastAt(c):
		b.unansweredSince = sent
	}
	b.last = now
	i := slices.Index(b.tried, c.number)
	switch {
	case i >= 0:
		b.tried = slices.Delete(b.tried, i, i+1)
	case len(b.tried) == maxTried:
		b.tried = slices.Delete(b.tried, 0, 1)
	}
	b.tried = append(b.tried, c.number)
	return i >= 0
}

func (b *failedBranch) wasLastAt(c *Channel) bool {
	return len(b.tried) > 0 && b.tried[len(b.tried)-1] == c.number
}

// avoidFailing returns the channel for a request: first, which the rules of Send have chosen, or a better one of its
// application.
func (r *Registry) avoidFailing(first *Channel, s *request, o *protocol.BranchOrder, excluded []*Channel) *Channel {
	f := &r.failed
	if !f.any.Load() && !first.failing.Load() {
		return first
	}
	r.mu.RLock()
	defer r.mu.RUnlock()
	f.mu.Lock()
	defer f.mu.Unlock()
	now, resource := time.Now(), s.resourceID
	b := f.branches[branchKey{o.XID, o.BranchID}]
	if b == nil {
		b = new(failedBranch)
	}
	best := first
	if len(b.tried) > 0 || first.isPassedOver(resource, now) {
		// A process merges a repeated request with the call that still runs; another would run the application's code
		// beside it. AT's undo record makes that safe.
		stays := o.Type != protocol.TypeAT && now.Sub(b.unansweredSince) < mayRunFor
		rank := func(c *Channel) []int {
			return []int{
				penalty(!stays || !b.wasLastAt(c)),
				slices.Index(b.tried, c.number), // those not tried come first, then the one tried longest ago
				penalty(c.isPassedOver(resource, now)),
				penalty(c != first),
				penalty(c.node != ""),
				// A client has a channel at each node, so one on the same address may be the same process.
				penalty(c.node != "" && c.hostKey.ip == first.hostKey.ip),
			}
		}
		best = slices.MinFunc(r.replicasOf(first, s, excluded), func(x, y *Channel) int { return slices.Compare(rank(x), rank(y)) })
	}
	if trial, failing := best.streaks[resource]; failing {
		trial.nextTrial = now.Add(trialInterval)
		best.streaks[resource] = trial
	}
	return best
}

func penalty(applies bool) int {
	if applies {
		return 1
	}
	return 0
}

// isPassedOver reports whether other channels should get the resource's requests. The caller holds failures.mu.
func (c *Channel) isPassedOver(resource string, now time.Time) bool {
	s := c.streaks[resource]
	return s.branches >= failsAfter && now.Before(s.nextTrial)
}

// replicasOf returns c and the other channels of its application that may get the request. A database on localhost may
// be another one on each machine. The caller holds mu.
func (r *Registry) replicasOf(c *Channel, s *request, excluded []*Channel) []*Channel {
	all, local := []*Channel{c}, isLocal(s.resourceID)
	for key, h := range r.resources[s.resourceID] {
		if key.application != c.hostKey.application || local && key.ip != c.hostKey.ip {
			continue
		}
		for other := range h.latest() {
			if other != c && other.serves(s.resourceID) && other.within(s.reach, s.resourceID, s.clientID) && !slices.Contains(excluded, other) {
				all = append(all, other)
			}
		}
	}
	return all
}
