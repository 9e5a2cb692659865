package client

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/qiao-tx/qiao/protocol/xid"
)

// An outage is a period in which the client is connected to no coordinator node, so
// that the pool has no links (connections). A new client starts in an outage. A
// leader election is not an outage, because the remaining nodes of a cluster keep
// their connections.
const (
	// failFastAfter is how long an outage must last before the safeguard
	// FailFast rejects new transactions instead of letting them wait. It is long
	// enough for a single-node server to restart.
	failFastAfter = 5 * time.Second
	// registerLaterAfter is how long an outage can delay the registration of resources under DoNotWait.
	registerLaterAfter = time.Second
)

var (
	errUnconnected    = errors.New("no coordinator node is connected")
	errNoSuitableNode = errors.New("no connected coordinator node can take the request")
	errOutage         = errors.New("no node has been reachable")
)

// Connected reports whether the client has a working connection to a coordinator node. It does not block, so a
// readiness probe can call it. It does not check whether that node's cluster has a leader, or whether its store works.
func (c *Client) Connected() bool {
	l, _, _ := c.pool.tryPick(criteria{fits: func(l *link) bool { return !l.leaving && !l.unresponsive() }})
	return l != nil
}

// Connected lets a data source find out about an outage without waiting for a request to fail.
func (b branches) Connected() bool { return b.c.Connected() }

// isNewWork reports whether r begins a transaction or is made outside of any transaction. Only such requests are
// refused during an outage or beside independent coordinators, because a transaction that has begun must be able to
// finish. ctx is checked too, since some requests of a transaction have no XID.
func (r request) isNewWork(ctx context.Context) bool {
	if kindOf(r.message) == kindBegin {
		return true
	}
	return r.xid == "" && xid.FromContext(ctx) == ""
}

// outageLimitReached returns a channel that fires when the current outage has lasted for limit. It returns nil if there
// is no limit or no outage.
func (p *pool) outageLimitReached(limit time.Duration) <-chan time.Time {
	p.mu.Lock()
	defer p.mu.Unlock()
	if limit == 0 || len(p.links) > 0 {
		return nil
	}
	return time.After(limit - time.Since(p.lastDisconnect))
}

// checkOutage returns errOutage if a caller with these criteria must stop waiting for a node. The mutex must be held.
func (p *pool) checkOutage(c criteria) error {
	if c.maxOutage == 0 || len(p.links) > 0 {
		return nil
	}
	lasted := time.Since(p.lastDisconnect)
	if lasted >= c.maxOutage || (c.singleAttempt && p.allFailed()) {
		return p.withNodeErrors(fmt.Errorf("%w for %v", errOutage, lasted.Round(time.Second)))
	}
	return nil
}

// allFailed reports whether the last attempt has failed for every listed node, or for the resolver if no node is
// listed. The mutex must be held.
func (p *pool) allFailed() bool {
	for address := range p.listed {
		if p.lastErrors[address] == nil {
			return false
		}
	}
	return len(p.lastErrors) > 0
}

// connectErrors returns an error that explains why no node can take a request.
func (p *pool) connectErrors() error {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.connectErrorsLocked()
}

// connectErrorsLocked is connectErrors with the mutex held.
func (p *pool) connectErrorsLocked() error {
	if len(p.links) > 0 {
		return p.withNodeErrors(errNoSuitableNode)
	}
	return p.withNodeErrors(errUnconnected)
}

// withNodeErrors appends each node's problem to err, followed by a remedy. The mutex must be held.
func (p *pool) withNodeErrors(err error) error {
	for _, l := range p.links {
		if l.leaving {
			err = fmt.Errorf("%w; %s is shutting down", err, l.address)
		}
	}
	for _, address := range slices.Sorted(maps.Keys(p.lastErrors)) {
		problem := p.lastErrors[address]
		if dial, ok := problem.(dialError); ok && errors.As(err, new(dialError)) {
			problem = dial.cause // the prefix is needed only once
		}
		err = fmt.Errorf("%w; %w", err, problem)
	}
	if len(p.links) > 0 || isRefusal(err) { // In these cases, starting a server would not help.
		return err
	}
	return fmt.Errorf("%w; start `qiao server`, or check its address with `qiao doctor`", err)
}
