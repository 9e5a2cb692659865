package gateway

import (
	"sync"
	"time"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/server/coordinator"
)

// RefusedBegins summarizes a series of refused requests to begin a transaction, from this server's clients. A series
// ends after 30 s without a refusal.
type RefusedBegins struct {
	Count       int
	First, Last time.Time
	// Application and Reason describe the latest refusal.
	Application, Reason string
}

// beginRefusals counts refused begins, for metrics and warnings. It inspects the outgoing responses, so it sees every
// refusal, whichever component caused it.
type beginRefusals struct {
	mu     sync.Mutex
	total  uint64
	series RefusedBegins
}

// watch returns a Replier that records a refusal before it calls reply.
func (b *beginRefusals) watch(application string, reply coordinator.Replier) coordinator.Replier {
	return func(answer protocol.Message, head map[string]string) {
		if r, ok := answer.(*protocol.GlobalBeginResult); ok && r.Code != protocol.ResultSuccess {
			b.add(application, r.Message)
		}
		reply(answer, head)
	}
}

func (b *beginRefusals) add(application, reason string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	now := time.Now()
	if now.Sub(b.series.Last) > recentRefusalWindow {
		b.series = RefusedBegins{First: now}
	}
	b.total++
	b.series.Count++
	b.series.Last = now
	b.series.Application = application
	b.series.Reason = reason
}

func (b *beginRefusals) count() uint64 {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.total
}

// RefusedBegins returns the latest series of refused begins, and reports whether it is recent.
func (s *Server) RefusedBegins() (RefusedBegins, bool) {
	b := &s.beginRefusals
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.series, time.Since(b.series.Last) <= recentRefusalWindow
}
