package hazard

import (
	"context"
	"log/slog"
	"sync"
	"time"

	"github.com/qiao-tx/qiao/internal/redact"
	"github.com/qiao-tx/qiao/protocol/ext"
)

// An unverified call is a call that succeeded without a receipt, the reply header
// that lists the work of the called service. Its handler may lack Qiao's middleware.
// It is therefore a hazard, a sign that the transaction may not be atomic. But every
// call to Java or to a third party looks the same, so these calls have tighter
// limits than other hazards. The limits apply to each route, which is a call's name
// without its ids, such as "POST stock/orders/*".

const (
	// samplesPerMinute is how many calls of one route are reported to the coordinator whatever the transaction's outcome.
	samplesPerMinute = 30
	// maxQueuedCalls bounds the unsent reports of such calls. Further reports are dropped.
	maxQueuedCalls = 25
)

// UnverifiedCall is a call that has succeeded without a receipt.
type UnverifiedCall struct {
	xid, name, route string
	client           *Client
}

// NoteUnverified handles a call that has succeeded without a receipt. It logs the first call of each route, and reports
// a sample of the calls for their transactions' timelines. If this call is not in the sample, NoteUnverified returns it,
// so that it can still be reported after a rollback. It does not wait for the coordinator.
func NoteUnverified(ctx context.Context, xid, name string) (unreported *UnverifiedCall) {
	targets := clientsFor(ctx, xid)
	sampler := &samplerWithoutClient
	if len(targets) > 0 {
		sampler = &targets[0].sampler
	}
	route, warn, sampled := sampler.admit(time.Now(), name)
	call := &UnverifiedCall{xid: xid, name: withoutIDs(name), route: route}
	if warn {
		call.log(ctx, targets)
	}
	if len(targets) == 0 {
		return nil
	}
	call.client = targets[0]
	if !sampled {
		return call
	}
	call.Report()
	return nil
}

// Report queues the call to be sent to the coordinator, which shows it in the
// transaction's timeline of events.
func (c *UnverifiedCall) Report() {
	// The cause has the route, so that a loop over ids becomes one entry of the timeline.
	h := ext.Hazard{Kind: ext.HazardUnverifiedCall, XID: c.xid, Call: c.name, Cause: "the call " + c.route + " has succeeded without a receipt"}
	c.client.Unsent.Add(Counted{Clip(h), 1})
}

// log writes the warning to each distinct logger of the clients. The line has neither the word "hazard" nor the
// attribute "kind", so that it does not trigger existing alerts on the log.
func (c *UnverifiedCall) log(ctx context.Context, targets []*Client) {
	loggers := map[*slog.Logger]bool{}
	for _, client := range targets {
		loggers[client.Logger] = true
	}
	if len(targets) == 0 {
		loggers[slog.Default()] = true
	}
	for logger := range loggers {
		logger.WarnContext(ctx, "a call in a transaction has succeeded without a receipt, so the called service may lack Qiao's middleware; "+
			"further calls of this route are not logged", "warning", ext.HazardUnverifiedCall, "xid", c.xid,
			"call", redact.Text(ext.ShortCallName(c.name)), "route", redact.Text(c.route), "remedy", loggedRemedy(ext.HazardUnverifiedCall, ext.ClientGo))
	}
}

// samplerWithoutClient limits the warnings in a process that has no client.
var samplerWithoutClient callSampler

// callSampler decides which unverified calls are logged and reported. The zero value is ready for concurrent use.
type callSampler struct {
	mu     sync.Mutex
	routes Routes
	usage  map[string]routeUsage
}

// routeUsage says when a route was last logged, and counts its calls in the current minute.
type routeUsage struct {
	warnedAt, minuteEnd time.Time
	calls               int
}

// admit counts a call. It returns the call's route, whether to log a warning, and whether to report the call.
func (s *callSampler) admit(now time.Time, name string) (route string, warn, sampled bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.usage == nil {
		s.usage = map[string]routeUsage{}
	}
	route = s.routes.Of(name)
	u, known := s.usage[route]
	// Warn about otherRoutes once an hour, so that a full table does not hide new routes forever.
	warn = !known || (route == otherRoutes && now.Sub(u.warnedAt) >= time.Hour)
	if warn {
		u.warnedAt = now
	}
	if !now.Before(u.minuteEnd) {
		u.minuteEnd = now.Add(time.Minute)
		u.calls = 0
	}
	u.calls++
	s.usage[route] = u
	return route, warn, u.calls <= samplesPerMinute
}
