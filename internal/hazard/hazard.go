// Package hazard logs hazards and forwards them to the coordinator. A hazard is a sign that a transaction may not be
// atomic, such as a write after the commit.
//
// Start with [Report]. The middleware and data sources that detect hazards have no reference to a client, so each
// client of the process registers a [Client] here. Log lines and reports are rate-limited for each kind of hazard.
package hazard

import (
	"context"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/qiao-tx/qiao/internal/clip"
	"github.com/qiao-tx/qiao/internal/errdoc"
	"github.com/qiao-tx/qiao/protocol/ext"
)

// Client represents a connection to a coordinator, through which hazards are logged and reported.
type Client struct {
	Logger *slog.Logger
	// Affinity rates the client for a transaction. A higher value means that the client's coordinator is more likely to
	// know the transaction and to accept reports.
	Affinity func(xid string) int
	// Unsent holds the reports that the client has yet to send.
	Unsent Queue

	logLimiter Limiter
	sampler    callSampler
}

var (
	mu      sync.Mutex
	clients []*Client // newest first; copied on write
	// limiterWithoutClient limits the rate of log lines in a process that has no client.
	limiterWithoutClient Limiter
)

// Register makes the client available to [Report] and [Log].
func (c *Client) Register() {
	mu.Lock()
	defer mu.Unlock()
	clients = append([]*Client{c}, clients...)
}

// Unregister undoes Register.
func (c *Client) Unregister() {
	mu.Lock()
	defer mu.Unlock()
	clients = slices.DeleteFunc(slices.Clone(clients), func(other *Client) bool { return other == c })
}

type clientKey struct{}

// NewContext returns a context whose hazards go only to c.
func NewContext(ctx context.Context, c *Client) context.Context {
	return context.WithValue(ctx, clientKey{}, c)
}

// Report logs h and queues it for one client to send to the coordinator. It does not wait until h is sent.
func Report(ctx context.Context, h ext.Hazard) {
	h = Clip(h)
	targets := clientsFor(ctx, h.XID)
	if len(targets) > 0 {
		targets[0].Unsent.Add(Counted{h, 1})
	}
	logTo(ctx, targets, h)
}

// Log logs h without sending it. Use it for a hazard that the coordinator has already counted.
func Log(ctx context.Context, h ext.Hazard) { logTo(ctx, clientsFor(ctx, h.XID), Clip(h)) }

// Clip truncates the strings in h, which may come from an untrusted request.
func Clip(h ext.Hazard) ext.Hazard {
	const maxXID, maxKey, maxCause, maxName = 300, 300, 1000, 200
	h.XID = clip.Ellipsis(h.XID, maxXID)
	h.Cause = clip.Ellipsis(errdoc.Strip(h.Cause), maxCause)
	h.BusinessKey = clip.Ellipsis(h.BusinessKey, maxKey)
	h.Service = clip.Ellipsis(h.Service, maxName)
	h.Call = ext.ShortCallName(h.Call)
	h.Table = clip.Ellipsis(h.Table, maxName)
	return h
}

// clientsFor returns the client that ctx carries or, if there is none, the clients with the highest affinity for xid.
func clientsFor(ctx context.Context, xid string) (best []*Client) {
	if c, ok := ctx.Value(clientKey{}).(*Client); ok {
		return []*Client{c}
	}
	mu.Lock()
	all := clients
	mu.Unlock()
	highest := 0
	for _, c := range all {
		if affinity := c.Affinity(xid); affinity > highest {
			best = []*Client{c}
			highest = affinity
		} else if affinity == highest {
			best = append(best, c)
		}
	}
	return best
}

// logTo logs h once to each distinct logger of the clients, because it is unknown which client the hazard belongs to.
func logTo(ctx context.Context, targets []*Client, h ext.Hazard) {
	if len(targets) == 0 {
		limiterWithoutClient.Log(ctx, slog.Default(), time.Now(), Counted{h, 1})
	}
	for i, c := range targets {
		if !slices.ContainsFunc(targets[:i], func(other *Client) bool { return other.Logger == c.Logger }) {
			c.logLimiter.Log(ctx, c.Logger, time.Now(), Counted{h, 1})
		}
	}
}
