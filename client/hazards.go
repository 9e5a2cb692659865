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
	// reportEvery is the interval at which queued hazard reports are sent.
	reportEvery = 250 * time.Millisecond
	// reportGrace is how long Close waits for the remaining reports to be sent.
	reportGrace = time.Second
)

// reporter sends hazards to the coordinator in the background. A hazard is a sign that a transaction may not be atomic,
// such as a write after the commit. Package hazard queues the reports in Client.Unsent.
type reporter struct {
	hazard.Client
	pool *pool
	// flushes receives requests to send immediately. The sending goroutine closes the received channel once it has
	// tried to send all queued reports.
	flushes chan chan struct{}
}

// startReporter registers the client with package hazard, and starts the goroutine that sends reports until ctx ends.
func (c *Client) startReporter(ctx context.Context) {
	r := &c.hazards
	r.Logger = c.log
	r.Affinity = c.pool.affinity
	r.pool = c.pool
	r.flushes = make(chan chan struct{})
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

// send sends each queued report to a node that understands its kind. A report stays queued until a node has responded,
// because counting it twice is better than losing it. The calls need no timeout, because the connection to a silent
// node is closed after readIdle.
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

// flushHazards sends the remaining reports while the client closes. Later hazards are reported through the other
// clients in the process.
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

// takesReports reports whether l leads to a healthy node that accepts hazard reports.
func takesReports(l *link) bool { return l.can.Has(ext.CanReport) && l.alive() && !l.unresponsive() }

// takesWarnings is like takesReports, but excludes older nodes that would count a warning as a problem of an unknown
// kind.
func takesWarnings(l *link) bool { return takesReports(l) && l.can.Has(ext.CanWarn) }

// takesUnverifiedCalls is like takesReports, but excludes older nodes that do not know ext.HazardUnverifiedCall.
func takesUnverifiedCalls(l *link) bool { return takesReports(l) && l.can.Has(ext.CanShowCalls) }

// takesTwoCoordinators is like takesReports, but excludes older nodes that do not know ext.HazardTwoCoordinators.
func takesTwoCoordinators(l *link) bool { return takesReports(l) && l.can.Has(ext.CanIdentify) }

// takesHiddenErrors is like takesReports, but excludes older nodes that would count ext.HazardHiddenError as an unknown
// kind, which fires an alert.
func takesHiddenErrors(l *link) bool { return takesReports(l) && l.can.Has(ext.CanShowHiddenErrors) }

// affinity implements hazard.Client.Affinity. It gives 2 points if the client is connected to the node that began the
// transaction, and 1 point if any node accepts reports.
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

// find returns the first link for which fits is true, or nil. Unlike pick, it also works while the client is closing.
func (p *pool) find(fits func(*link) bool) *link {
	p.mu.Lock()
	defer p.mu.Unlock()
	if i := slices.IndexFunc(p.links, fits); i >= 0 {
		return p.links[i]
	}
	return nil
}
