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

// hazardReporter sends hazards to the coordinator in the background. A hazard is a sign that a transaction may not be atomic,
// such as a write after the commit. Package hazard queues the reports in Client.Unsent.
type hazardReporter struct {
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

// send sends each queued report to a node that records hazards. A report stays queued until a node has responded,
// because counting it twice is better than losing it. The calls need no timeout, because the connection to a silent
// node is closed after readIdle.
func (r *hazardReporter) send(ctx context.Context) {
	for _, h := range r.Unsent.Take() {
		if l := r.pool.find(acceptsReports); l != nil {
			// A report travels in the headers of a lock query without rows.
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

// flushHazards sends the remaining reports while the client closes. Later hazards
// are reported through the other clients in the process.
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

// acceptsReports reports whether the connection l leads to a healthy node that
// accepts hazard reports.
func acceptsReports(l *link) bool {
	return l.capabilities.Has(ext.CanReport) && l.alive() && !l.unresponsive()
}

// affinity implements hazard.Client.Affinity. If a process has several clients, the
// client with the most points sends a transaction's reports. It gives 2 points if
// the client is connected to the node that began the transaction, and 1 point if any
// node accepts reports.
func (p *pool) affinity(xid string) (points int) {
	address := nodeOf(xid)
	if p.find(func(l *link) bool { return l.isKnownAs(address) }) != nil {
		points += 2
	}
	if p.find(acceptsReports) != nil {
		points++
	}
	return points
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
