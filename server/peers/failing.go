package peers

import (
	"cmp"
	"slices"
	"time"

	"github.com/qiao-tx/qiao/protocol"
)

// A process may be connected and yet fail at every phase-two request for a database: it alone cannot reach it, or its
// pool is exhausted. The rows of its branches would stay locked until somebody restarts it. Under AT any other process
// of the application can undo them, as all that takes is in the database. Under XA only the process itself may be able
// to, and under TCC it may keep something between try and confirm.

// failures are the latest rollbacks of one resource at which a channel has failed in a row.
type failures struct {
	times int
	last  time.Time
}

const (
	// failsAfter is how many of them have another process asked, and failsFor how long: then the first one is tried again.
	failsAfter = 2
	failsFor   = 30 * time.Second
)

func isUndo(order protocol.Message) bool {
	o, ok := order.(*protocol.BranchRollback)
	return ok && o.Type == protocol.TypeAT
}

// recordRollback notes whether the channel has carried out a rollback.
func (c *Channel) recordRollback(resource string, answer protocol.Message, err error) {
	result, ok := answer.(*protocol.BranchRollbackResult)
	failed := err != nil || ok && result.Status == protocol.BranchPhaseTwoRollbackFailedRetryable
	if !failed && !c.failing.Load() {
		return
	}
	c.registry.mu.Lock()
	defer c.registry.mu.Unlock()
	if failed {
		if c.failures == nil {
			c.failures = make(map[string]failures)
		}
		c.failures[resource] = failures{c.failures[resource].times + 1, time.Now()}
	} else {
		delete(c.failures, resource)
	}
	c.failing.Store(len(c.failures) > 0)
}

// fallbackFor returns another process of the same application for a rollback if c fails at those, and c if there is none. A database on
// localhost may be another one on each machine.
func (r *Registry) fallbackFor(c *Channel, s *request, excluded []*Channel) *Channel {
	if !c.failing.Load() {
		return c
	}
	r.mu.RLock()
	defer r.mu.RUnlock()
	resource := s.resourceID
	fails := func(c *Channel) bool {
		f := c.failures[resource]
		return f.times >= failsAfter && time.Since(f.last) < failsFor
	}
	if !fails(c) {
		return c
	}
	other := r.nearest(resource, c.hostKey, rankOtherApplication, func(key hostKey) bool {
		return !isLocal(resource) || key.ip == c.hostKey.ip
	}, func(other *Channel) bool {
		return !fails(other) && other.within(s.reach, resource, s.clientID) && !slices.Contains(excluded, other)
	})
	return cmp.Or(other, c)
}
