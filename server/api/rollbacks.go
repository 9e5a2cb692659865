package api

import (
	"context"
	"sync"
	"time"

	"github.com/qiao-tx/qiao/server/operator"
)

const (
	// summaryBudget is how long a summary may spend reading the history. It is less than nodeTimeout, so that a summary
	// requested by another node arrives in time.
	summaryBudget = time.Second
	// A summary is reused for summaryCacheFactor times as long as it took, up to maxSummaryAge. That bounds the load on the
	// history, however many consoles are open.
	summaryCacheFactor = 20
	maxSummaryAge      = 30 * time.Second
)

// cachedRollbacks caches this node's latest summary of rollbacks, or the error from computing it.
type cachedRollbacks struct {
	mu      sync.Mutex
	summary operator.Rollbacks
	err     error
	expires time.Time
}

// rollbacks returns the rollbacks of the last hour, grouped by cause. The nodes' counts are never summed, because the
// nodes either share one history or each hold a copy of it. If this node's copy may be incomplete, the copy with the
// most rollbacks is used.
func (s *Server) rollbacks(ctx context.Context, q *request) (any, error) {
	if s.cfg.History == nil {
		return operator.Rollbacks{
			Since: time.Now().Add(-recentPeriod).UTC(), Causes: []operator.RollbackCause{}, Coverage: operator.Coverage{Off: true},
		}, nil
	}
	best, err := s.localRollbacks(ctx)
	// This node's copy is complete if it has no gaps, and keeps failed transactions
	// back to the start of the hour.
	complete := err == nil && len(best.Coverage.Gaps) == 0 && !best.Coverage.FailedSince.After(best.Since)
	if s.cfg.Cluster != nil && !complete {
		fetch := func(ctx context.Context, c *operator.Client) (operator.Rollbacks, error) { return c.Rollbacks(ctx) }
		for _, p := range queryPeers(ctx, s, q, fetch) {
			if p.err != nil || p.value.Coverage.Off {
				continue
			}
			// If this node's history is unreadable, any summary from another node is better.
			if err != nil || p.value.Total > best.Total {
				best = p.value
				err = nil
			}
		}
	}
	if err != nil {
		return nil, historyUnreadable(err)
	}
	return best, nil
}

// localRollbacks returns the summary of this node's history, from the cache if it has not expired.
func (s *Server) localRollbacks(ctx context.Context) (operator.Rollbacks, error) {
	c := &s.recentRollbacks
	c.mu.Lock()
	defer c.mu.Unlock()
	began := time.Now()
	if began.Before(c.expires) {
		return c.summary, c.err
	}
	// Other requests share the result, so the cancellation of this request must not abort the query.
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), historyLookupTimeout)
	defer cancel()
	c.summary, c.err = s.cfg.History.Rollbacks(ctx, began.Add(-recentPeriod), summaryBudget)
	s.addLeaderlessGap(&c.summary.Coverage)
	c.expires = time.Now().Add(min(summaryCacheFactor*time.Since(began), maxSummaryAge))
	return c.summary, c.err
}
