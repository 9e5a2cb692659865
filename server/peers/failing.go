package peers

import (
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/qiao-tx/qiao/protocol"
)

// This file routes phase-two requests away from failing replicas of an application.
// Each replica's connection to the coordinator is a channel.
//
// A replica may be connected and still fail every request, for example because it alone cannot reach its database, or
// because it runs a bad build. Retries of a failed request therefore go to the application's other replicas in turn. A
// replica at which several branches have failed in a row is skipped, as with a circuit breaker.
//
// XA is exempt. The process that prepared an XA branch may be the only process that can finish it, and other Java
// processes would reply that the branch does not exist.

const (
	// skipAfterFailures is the number of branches that must fail in a row before a channel is skipped. The channel then gets
	// one trial request every trialInterval.
	skipAfterFailures = 2
	trialInterval     = 30 * time.Second
	// assumedCallDuration is how long a call without a response is assumed to be still running. It equals the SDK's default
	// OrderTimeout.
	assumedCallDuration = time.Minute

	// maxFailedBranches limits the branches whose failures are recorded. Further branches are routed only by the
	// channels' health.
	maxFailedBranches = 100_000
	// failedBranchExpiry is the time after which a branch's record is dropped. This removes branches that an operator
	// or another node has finished.
	failedBranchExpiry = time.Hour
)

// failures records the channels at which phase-two requests have failed. When both locks are needed, Registry.mu must
// be locked before mu.
type failures struct {
	// hasRecords is true while branches is not empty. It lets requests skip the lock in the normal case.
	hasRecords atomic.Bool

	mu       sync.Mutex
	branches map[branchKey]*failedBranch
	// lastSweep is the time of the last removal of expired records.
	lastSweep time.Time
}

type branchKey struct {
	xid string
	id  int64
}

// failedBranch records the failures of a branch whose latest request has failed.
type failedBranch struct {
	// tried lists the numbers of the channels at which the branch has failed, the most recent last.
	tried       []uint64
	lastFailure time.Time
	// unansweredSince is the time when the most recent channel was sent the first request that it has not responded to.
	// It is zero if that channel responded.
	unansweredSince time.Time
}

// maxTried limits the length of failedBranch.tried, which would otherwise grow while clients keep reconnecting.
const maxTried = 64

// streak counts the branches of one resource that have failed at a channel since its last success.
type streak struct {
	branches  int
	nextTrial time.Time
}

// movableBranch returns the branch of a phase-two request. ok is true if any replica can carry out the request, which is the
// case except under XA.
func movableBranch(order protocol.Message) (o *protocol.BranchOrder, ok bool) {
	switch m := order.(type) {
	case *protocol.BranchCommit:
		o = &m.BranchOrder
	case *protocol.BranchRollback:
		o = &m.BranchOrder
	}
	return o, o != nil && o.Type != protocol.TypeXA
}

// isRetryableFailure reports whether a response is a failure that the coordinator retries. A nil response counts as retryable.
func isRetryableFailure(answer protocol.Message) bool {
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

// record stores the outcome of a request that was sent to c at the time sent. answer is nil if there was no response.
func (f *failures) record(c *Channel, resource string, o *protocol.BranchOrder, sent time.Time, answer protocol.Message) {
	failed := isRetryableFailure(answer)
	if !failed && !f.hasRecords.Load() && !c.failing.Load() {
		return
	}
	now := time.Now()
	key := branchKey{o.XID, o.BranchID}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.sweep(now)
	if failed {
		answered := answer != nil
		failedHereBefore := f.branch(key).addFailure(c, sent, now, answered)
		// Each branch counts only once, so that a single bad branch does not make a healthy replica look broken.
		if !failedHereBefore {
			c.streaks[resource] = streak{branches: c.streaks[resource].branches + 1, nextTrial: now.Add(trialInterval)}
		}
	} else {
		delete(f.branches, key)
		delete(c.streaks, resource)
	}
	f.hasRecords.Store(len(f.branches) > 0)
	c.failing.Store(len(c.streaks) > 0)
}

// branch returns the record of a branch, creating it if necessary. The caller must hold f.mu.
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

// sweep removes expired records, at most once per failedBranchExpiry. The caller must hold f.mu.
func (f *failures) sweep(now time.Time) {
	if now.Sub(f.lastSweep) < failedBranchExpiry {
		return
	}
	f.lastSweep = now
	maps.DeleteFunc(f.branches, func(_ branchKey, b *failedBranch) bool { return now.Sub(b.lastFailure) >= failedBranchExpiry })
}

// addFailure records a failure, and reports whether the branch had failed at c before.
func (b *failedBranch) addFailure(c *Channel, sent, now time.Time, answered bool) (failedHereBefore bool) {
	switch {
	case answered:
		b.unansweredSince = time.Time{}
	case b.unansweredSince.IsZero() || !b.wasLastAt(c):
		b.unansweredSince = sent
	}
	b.lastFailure = now
	// Move c to the end of tried. If c is new and the list is full, drop the oldest entry.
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

// avoidFailing returns the channel that should get a request. That is normally preferred, the channel that the rules of
// Send have chosen. After failures, it may be another replica of the same application.
func (r *Registry) avoidFailing(preferred *Channel, req *request, branch *protocol.BranchOrder, excluded []*Channel) *Channel {
	f := &r.failed
	if !f.hasRecords.Load() && !preferred.failing.Load() {
		return preferred
	}
	r.mu.RLock()
	defer r.mu.RUnlock()
	f.mu.Lock()
	defer f.mu.Unlock()
	now := time.Now()
	resource := req.resourceID
	record := f.branches[branchKey{branch.XID, branch.BranchID}]
	if record == nil {
		record = new(failedBranch)
	}

	best := preferred
	if len(record.tried) > 0 || preferred.isSkipped(resource, now) {
		// Stay with the last channel while its call may still be running. That process merges the repeated request with
		// the running call, whereas another process would run the application's code concurrently. AT need not stay,
		// because its undo record makes concurrent attempts safe.
		// If the last channel has responded, unansweredSince is the zero time, and
		// the difference is huge.
		stayWithLast := branch.Type != protocol.TypeAT && now.Sub(record.unansweredSince) < assumedCallDuration
		// Ranks are compared element by element, and the lowest rank wins.
		rank := func(c *Channel) []int {
			return []int{
				penalty(!stayWithLast || !record.wasLastAt(c)),
				slices.Index(record.tried, c.number), // untried channels first, then the least recently tried
				penalty(c.isSkipped(resource, now)),
				penalty(c != preferred),
				penalty(c.node != ""),
				// A client has a channel at each node, so a channel from the same IP address may belong to the same
				// process.
				penalty(c.node != "" && c.hostKey.ip == preferred.hostKey.ip),
			}
		}
		best = slices.MinFunc(r.replicasOf(preferred, req, excluded), func(x, y *Channel) int { return slices.Compare(rank(x), rank(y)) })
	}
	// If the chosen channel has been failing, this request is its trial, so postpone the next trial.
	if trial, failing := best.streaks[resource]; failing {
		trial.nextTrial = now.Add(trialInterval)
		best.streaks[resource] = trial
	}
	return best
}

// penalty converts a condition to an element of a rank, where lower is better.
func penalty(applies bool) int {
	if applies {
		return 1
	}
	return 0
}

// isSkipped reports whether c should be skipped for the resource because it keeps failing. The caller must hold
// failures.mu.
func (c *Channel) isSkipped(resource string, now time.Time) bool {
	s := c.streaks[resource]
	return s.branches >= skipAfterFailures && now.Before(s.nextTrial)
}

// replicasOf returns c and the other channels of its application that may get the request. For a database on localhost,
// it returns only channels on c's machine, because other machines may have a different database at that address. The
// caller must hold r.mu.
func (r *Registry) replicasOf(c *Channel, req *request, excluded []*Channel) []*Channel {
	found := []*Channel{c}
	local := isLocal(req.resourceID)
	for key, h := range r.resources[req.resourceID] {
		if key.application != c.hostKey.application {
			continue
		}
		if local && key.ip != c.hostKey.ip {
			continue
		}
		for other := range h.latest() {
			if other == c || slices.Contains(excluded, other) {
				continue
			}
			if c.locations[req.resourceID].isNamesake(other.locations[req.resourceID]) {
				continue // The name leads the other replica to a different database.
			}
			if other.serves(req.resourceID) && other.allowedByReach(req.reach, req.resourceID) {
				found = append(found, other)
			}
		}
	}
	return found
}
