package connbudget

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/qiao-tx/qiao/internal/sleep"
)

const (
	// maxSourcesWithoutLimit is the largest number of data sources for which a server has no limit.
	maxSourcesWithoutLimit = 8
	// The limit is the server's max_connections divided by shareOfServer, and at least minLimit. The rest is left to the
	// application's pools, to its other replicas, and to other programs.
	shareOfServer = 8
	minLimit      = 16
	// maxJobs is the number of data sources that may be in Account.RunJob at once.
	maxJobs = 8

	pollInterval = 2 * time.Millisecond
	// A waiter that has seen no connection become free for stallAfter raises the limit by one, for the duration
	// raiseFor. Otherwise a few tenants whose rollbacks wait for row locks would block phase two for all other tenants.
	stallAfter = time.Second
	raiseFor   = 10 * time.Second
	// jobsStallAfter is how long a job waits for its turn if no other job ends in that time.
	jobsStallAfter = 2 * time.Second
)

// server holds the connection budget of one database server: a limit on the internal
// connections that all data sources of this process keep to it. Each data source has
// an Account in the budget. At the limit, an account that needs a connection closes
// idle connections of other accounts, or waits.
type server struct {
	// sources counts the data sources that have joined the budget.
	sources atomic.Int32
	// maxConnections is the server's setting, or 0 until it has been read.
	maxConnections atomic.Int32
	// jobs, statementQueue and backgroundQueue are semaphores. Each queue admits one waiter at a time, in order.
	jobs, statementQueue, backgroundQueue chan struct{}
	// jobsEnded counts the jobs that have released the jobs semaphore.
	jobsEnded atomic.Int64

	mu sync.Mutex
	// holders is the set of holders that may have open connections.
	holders map[*holder]struct{}
	// raisedLimit is a temporary higher limit, which applies until raisedUntil; see stallAfter.
	raisedLimit int
	raisedUntil time.Time
	// lastAdmittedAt is when a connection was last admitted without raising the limit.
	lastAdmittedAt time.Time
	// lastClosedAt is when idle connections were last closed because the server was full.
	lastClosedAt time.Time
}

func newServer() *server {
	return &server{
		jobs: make(chan struct{}, maxJobs), statementQueue: make(chan struct{}, 1), backgroundQueue: make(chan struct{}, 1),
		holders: map[*holder]struct{}{},
	}
}

// holder is a pool or another set of connections that counts against the budget.
type holder struct {
	account *Account
	// count returns the number of connections, including those being opened, and how many of them are idle.
	count     func() (open, idle int)
	closeIdle func()
	// usedAt is the time of the last use, in Unix nanoseconds.
	usedAt atomic.Int64
	// waiting counts the connections that wait to be admitted. The server's mutex guards it.
	waiting int
}

func (h *holder) touch() { h.usedAt.Store(time.Now().UnixNano()) }

// limitApplies reports whether the server has so many data sources that the limit is in force.
func (s *server) limitApplies() bool { return s.sources.Load() > maxSourcesWithoutLimit }

// limit returns the current limit. The caller holds mu.
func (s *server) limit() int {
	limit := max(minLimit, int(s.maxConnections.Load())/shareOfServer)
	if time.Now().Before(s.raisedUntil) {
		return max(limit, s.raisedLimit)
	}
	return limit
}

// usage is a snapshot of the budget, from the point of view of one account.
type usage struct {
	// total counts all connections, and ofOthers counts the connections of other accounts.
	total, ofOthers int
	// oldestIdle is the least recently used holder of another account that has idle connections, or nil.
	oldestIdle *holder
}

// usage counts the connections, and forgets the holders that have none. The caller holds mu.
func (s *server) usage(own *Account) (u usage) {
	for h := range s.holders {
		open, idle := h.count()
		if open == 0 {
			delete(s.holders, h)
			continue
		}
		open -= h.waiting // count includes connections that still wait to be admitted.
		u.total += open
		if h.account == own {
			continue
		}
		u.ofOthers += open
		if idle > 0 && (u.oldestIdle == nil || h.usedAt.Load() < u.oldestIdle.usedAt.Load()) {
			u.oldestIdle = h
		}
	}
	return u
}

// admit waits in queue until h may open a connection. h.count must already include that connection.
func (s *server) admit(ctx context.Context, h *holder, queue chan struct{}) error {
	s.mu.Lock()
	s.holders[h] = struct{}{}
	h.waiting++
	s.mu.Unlock()
	err := s.waitForRoom(ctx, h, queue)
	if err != nil {
		s.mu.Lock()
		h.waiting--
		s.mu.Unlock()
	}
	return err
}

// waitForRoom waits until the caller is first in queue. It then polls, and closes idle connections of other accounts,
// until tryAdmit succeeds.
func (s *server) waitForRoom(ctx context.Context, h *holder, queue chan struct{}) error {
	began := time.Now()
	select {
	case queue <- struct{}{}:
		defer func() { <-queue }()
	case <-ctx.Done():
		return ctx.Err()
	}
	for {
		admitted, victim := s.tryAdmit(h, began)
		if admitted {
			return nil
		}
		if victim != nil {
			victim.closeIdle()
			continue
		}
		if err := sleep.For(ctx, pollInterval); err != nil {
			return err
		}
	}
}

// tryAdmit admits a connection of h, which has waited since began, if there is room or the wait has stalled. Otherwise
// it returns a holder whose idle connections the caller should close to make room, or nil if there is none.
func (s *server) tryAdmit(h *holder, began time.Time) (admitted bool, victim *holder) {
	s.mu.Lock()
	defer s.mu.Unlock()
	u := s.usage(h.account)
	// An account never waits if all connections are its own.
	mustWait := s.limitApplies() && u.total >= s.limit() && u.ofOthers > 0
	if mustWait {
		if u.oldestIdle != nil {
			return false, u.oldestIdle
		}
		if stalledFor := min(time.Since(began), time.Since(s.lastAdmittedAt)); stalledFor < stallAfter {
			return false, nil
		}
		// The wait has stalled, so admit one connection above the limit.
		s.raisedLimit = u.total + 1
		s.raisedUntil = time.Now().Add(raiseFor)
	} else {
		s.lastAdmittedAt = time.Now()
	}
	h.waiting--
	return true, nil
}

// trim closes idle connections of other accounts while the total exceeds the limit.
func (s *server) trim(own *Account) {
	for {
		s.mu.Lock()
		u := s.usage(own)
		limit := s.limit()
		s.mu.Unlock()
		if u.total <= limit || u.oldestIdle == nil {
			return
		}
		u.oldestIdle.closeIdle()
	}
}

// closeIdleOfOthers closes all idle connections of other accounts. It returns the last time at which this or an earlier call found
// connections to close.
func (s *server) closeIdleOfOthers(own *Account) time.Time {
	var victims []*holder
	s.mu.Lock()
	for h := range s.holders {
		if _, idle := h.count(); idle > 0 && h.account != own {
			victims = append(victims, h)
			s.lastClosedAt = time.Now()
		}
	}
	lastClosedAt := s.lastClosedAt
	s.mu.Unlock()
	for _, h := range victims {
		h.closeIdle()
	}
	return lastClosedAt
}
