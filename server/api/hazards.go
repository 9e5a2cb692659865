package api

import (
	"context"
	"sync"
	"time"

	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/server/operator"
)

// A called service does not know the business key, and its report may arrive when only the history has the transaction.
// To take a report must not need the store, so the key is looked up when an operator asks.

const (
	// keyLookupTime bounds what the lookups add to one overview. The next one continues them.
	keyLookupTime = 500 * time.Millisecond
	// keyLookback is how long before a report its transaction may have ended.
	keyLookback = 24 * time.Hour
)

// keyCache has the lookups for the examples of the last overview, by XID.
type keyCache struct {
	mu sync.Mutex
	// lookups is replaced, never changed.
	lookups map[string]keyLookup
}

// keyLookup is the result of a search for a transaction. One that was found may have no key.
type keyLookup struct {
	key   string
	found bool
	at    time.Time
}

// due reports whether to search again for a hazard of a time. The pauses double, as the transaction may be unknown for good.
func (l keyLookup) due(reported time.Time) bool {
	return !l.found && (l.at.IsZero() || time.Since(l.at) >= l.at.Sub(reported))
}

func (s *Server) recentHazards() []operator.Hazards {
	if s.cfg.Hazards == nil {
		return nil
	}
	return s.cfg.Hazards.Recent()
}

// addBusinessKeys completes the examples that lack one.
func (s *Server) addBusinessKeys(ctx context.Context, all []operator.Hazards) {
	ctx, cancel := context.WithTimeout(ctx, keyLookupTime)
	defer cancel()
	s.keys.mu.Lock()
	earlier := s.keys.lookups
	s.keys.mu.Unlock()
	lookups := map[string]keyLookup{}
	for _, kind := range all {
		for i := range kind.Examples {
			e := &kind.Examples[i]
			if _, _, err := xid.Parse(e.XID); err != nil || e.Key != "" {
				continue
			}
			l, seen := lookups[e.XID]
			if !seen {
				l = earlier[e.XID]
			}
			if !seen && l.due(e.At) && ctx.Err() == nil {
				l.at = time.Now()
				l.key, l.found = s.businessKey(ctx, e.XID, e.At)
			}
			lookups[e.XID] = l
			e.Key = l.key
		}
	}
	s.keys.mu.Lock()
	defer s.keys.mu.Unlock()
	s.keys.lookups = lookups
}

// businessKey finds a transaction among the open ones, or else in this node's history. Failures are told elsewhere.
func (s *Server) businessKey(ctx context.Context, x string, reported time.Time) (key string, found bool) {
	if !s.follows() {
		if state, err := s.cfg.Store.Load(ctx, x); err == nil && state.Exists() && !state.Finished() {
			return state.Global.BusinessKey(), true
		}
	}
	if s.cfg.History != nil {
		page, err := s.cfg.History.Search(ctx, operator.HistoryFilter{XID: x, Since: reported.Add(-keyLookback), Limit: 1})
		if err == nil && len(page.Items) > 0 {
			return page.Items[0].Key, true
		}
	}
	if s.follows() && s.cfg.Cluster.Leader() != "" {
		page, err := s.colleagues.client(s.cfg.Cluster.Leader()).Transactions(ctx, operator.Filter{XID: x, Limit: 1})
		if err == nil && len(page.Items) > 0 && page.Items[0].XID == x {
			return page.Items[0].Key, true
		}
	}
	return "", false
}
