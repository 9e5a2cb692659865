package client

import (
	"context"
	"slices"
	"time"

	"github.com/qiao-tx/qiao/internal/hazard"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
)

const (
	// reportEvery limits the rate at which hazards are sent.
	reportEvery = 250 * time.Millisecond
	// reportGrace is how long Close waits for the last of them.
	reportGrace = time.Second
)

// reporter sends hazards to the coordinator in the background.
type reporter struct {
	hazard.Client
	pool *pool
	// flushes takes a channel to close after the next round.
	flushes chan chan struct{}
}

func (c *Client) startReporter(ctx context.Context) {
	r := &c.hazards
	r.Logger, r.Affinity, r.pool, r.flushes = c.log, c.pool.affinity, c.pool, make(chan chan struct{})
	r.Register()
	c.spawn(func() {
		tick := time.NewTicker(reportEvery)
		defer tick.Stop()
		defer r.Unregister()
		for {
			select {
			case <-tick.C:
				r.send(ctx)
			case done := <-r.flushes:
				r.send(ctx)
				close(done)
			case <-ctx.Done():
				return
			}
		}
	})
}

// send keeps a report until a node has answered it: to count one twice is better than to lose it. A call needs no
// time-out, since the connection to a silent node is closed.
func (r *reporter) send(ctx context.Context) {
	for _, h := range r.Unsent.Take() {
		takesIt := takesReports
		switch {
		case h.Kind == ext.HazardUnverifiedCall:
			takesIt = takesUnverifiedCalls
		case h.Kind == ext.HazardTwoCoordinators:
			takesIt = takesTwoCoordinators
		case h.Kind == ext.HazardHiddenError:
			takesIt = takesHiddenErrors
		case h.Kind.Warning():
			takesIt = takesWarnings
		}
		if l := r.pool.find(takesIt); l != nil {
			head := ext.ReportHazard{
				Kind: h.Kind, Cause: h.Cause, Count: h.Count, BusinessKey: h.BusinessKey, Call: h.Call, Table: h.Table, Branch: h.Branch,
			}.Head()
			if _, err := l.conn.Call(ctx, &protocol.GlobalLockQuery{XID: h.XID}, head); err == nil {
				continue
			}
		}
		r.Unsent.Add(h)
	}
}

// flushHazards sends the last reports. Later ones go to the other clients of the process.
func (c *Client) flushHazards(ctx context.Context) {
	c.hazards.Unregister()
	ctx, cancel := context.WithTimeout(ctx, reportGrace)
	defer cancel()
	done := make(chan struct{})
	select {
	case c.hazards.flushes <- done:
		sleepUnless(ctx, reportGrace, done)
	case <-c.stopped:
	case <-ctx.Done():
	}
}

func takesReports(l *link) bool { return l.can.Has(ext.CanReport) && l.alive() && !l.unresponsive() }

// takesWarnings excludes the nodes that would count a warning as a problem of an unknown kind.
func takesWarnings(l *link) bool { return takesReports(l) && l.can.Has(ext.CanWarn) }

// takesUnverifiedCalls also excludes the nodes that know only the earlier kinds of warning.
func takesUnverifiedCalls(l *link) bool { return takesReports(l) && l.can.Has(ext.CanShowCalls) }

// takesTwoCoordinators excludes the nodes from before that kind of warning.
func takesTwoCoordinators(l *link) bool { return takesReports(l) && l.can.Has(ext.CanIdentify) }

// takesHiddenErrors excludes the nodes that would count a hidden error as an unknown kind, which fires an alert.
func takesHiddenErrors(l *link) bool { return takesReports(l) && l.can.Has(ext.CanShowHiddenErrors) }

// affinity implements hazard.Client.Affinity.
func (p *pool) affinity(xid string) (n int) {
	address := nodeOf(xid)
	if p.find(func(l *link) bool { return l.isKnownAs(address) }) != nil {
		n += 2
	}
	if p.find(takesReports) != nil {
		n++
	}
	return n
}

// find returns a link that fits, or nil. Unlike pick, it works while the client closes.
func (p *pool) find(fits func(*link) bool) *link {
	p.mu.Lock()
	defer p.mu.Unlock()
	if i := slices.IndexFunc(p.links, fits); i >= 0 {
		return p.links[i]
	}
	return nil
}
