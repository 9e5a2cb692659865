// Package hazard reports signs that a transaction may not be atomic.
//
// Middleware and data sources have no client at hand, so the clients of the process register here.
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

// Client is what a connection to the coordinator offers.
type Client struct {
	Logger *slog.Logger
	// Affinity is higher the more likely the client's coordinator is to know the transaction, and to accept reports.
	Affinity func(xid string) int
	// Unsent has the reports that the client is to send.
	Unsent Queue

	limit Limiter
	calls callSampler
}

var (
	mu      sync.Mutex
	clients []*Client // the newest first; never changed in place
	// withoutClient limits the log of a process that has no client.
	withoutClient Limiter
)

// Register offers the client to Report and Log.
func (c *Client) Register() {
	mu.Lock()
	defer mu.Unlock()
	clients = append([]*Client{c}, clients...)
}

// Unregister ends Register.
func (c *Client) Unregister() {
	mu.Lock()
	defer mu.Unlock()
	clients = slices.DeleteFunc(slices.Clone(clients), func(other *Client) bool { return other == c })
}

type clientKey struct{}

// NewContext returns a context whose hazards go to c alone.
func NewContext(ctx context.Context, c *Client) context.Context {
	return context.WithValue(ctx, clientKey{}, c)
}

// Report logs h, and has one client send it to the coordinator. It does not wait for that.
func Report(ctx context.Context, h ext.Hazard) {
	h = Clip(h)
	to := clientsFor(ctx, h.XID)
	if len(to) > 0 {
		to[0].Unsent.Add(Counted{h, 1})
	}
	logTo(ctx, to, h)
}

// Log is Report for a hazard that the coordinator has counted itself.
func Log(ctx context.Context, h ext.Hazard) { logTo(ctx, clientsFor(ctx, h.XID), Clip(h)) }

// Clip bounds the texts of h, which may come from a stranger's request.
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

// clientsFor returns the client of ctx, or else those with the highest affinity.
func clientsFor(ctx context.Context, xid string) (best []*Client) {
	if c, ok := ctx.Value(clientKey{}).(*Client); ok {
		return []*Client{c}
	}
	mu.Lock()
	all := clients
	mu.Unlock()
	highest := 0
	for _, c := range all {
		if n := c.Affinity(xid); n > highest {
			best, highest = []*Client{c}, n
		} else if n == highest {
			best = append(best, c)
		}
	}
	return best
}

// logTo writes to each distinct logger, since nothing tells which of the clients the hazard belongs to.
func logTo(ctx context.Context, to []*Client, h ext.Hazard) {
	if len(to) == 0 {
		withoutClient.Log(ctx, slog.Default(), time.Now(), Counted{h, 1})
	}
	for i, c := range to {
		if !slices.ContainsFunc(to[:i], func(other *Client) bool { return other.Logger == c.Logger }) {
			c.limit.Log(ctx, c.Logger, time.Now(), Counted{h, 1})
		}
	}
}
