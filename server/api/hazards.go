package api

import (
	"context"
	"sync"
	"time"

	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/server/operator"
)

// A hazard is a reported sign that a transaction may not be atomic. The overview shows recent examples, and this file
// adds their business keys (the application's name for a transaction, such as an order number).
//
// A report often lacks the key, because a called service does not know it. The report may also arrive when the
// transaction is only in the history. Accepting a report must not depend on the store, so the key is looked up later,
// when an operator requests the overview.

const (
	// keyLookupTime limits the time that one overview spends on lookups. The next overview continues with the remaining
	// lookups.
	keyLookupTime = 500 * time.Millisecond
	// keyLookback is how far before the time of a report the history is searched for its transaction.
	keyLookback = 24 * time.Hour
)

// keyCache caches the business keys of the hazard examples in the last overview, by XID.
type keyCache struct {
	mu sync.Mutex
	// lookups is never modified in place, only replaced, so the map can be read after mu is released.
	lookups map[string]keyLookup
}

// keyLookup is the result of the latest search for a transaction. key may be empty even if found is true, because
// business keys are optional.
type keyLookup struct {
	key        string
	found      bool
	searchedAt time.Time
}

// isDue reports whether it is time to search again for the transaction of a hazard that was reported at the given time.
// The interval between searches doubles each time, because the transaction may never be found.
func (l keyLookup) isDue(reported time.Time) bool {
	return !l.found && (l.searchedAt.IsZero() || time.Since(l.searchedAt) >= l.searchedAt.Sub(reported))
}

func (s *Server) recentHazards() []operator.Hazards {
	if s.cfg.Hazards == nil {
		return nil
	}
	return s.cfg.Hazards.Recent()
}

// addBusinessKeys fills in the missing business keys of the hazard examples in groups.
func (s *Server) addBusinessKeys(ctx context.Context, groups []operator.Hazards) {
	ctx, cancel := context.WithTimeout(ctx, keyLookupTime)
	defer cancel()
	s.businessKeys.mu.Lock()
	cached := s.businessKeys.lookups
	s.businessKeys.mu.Unlock()

	lookups := map[string]keyLookup{}
	for _, group := range groups {
		for i := range group.Examples {
			example := &group.Examples[i]
			if example.Key != "" {
				continue
			}
			if _, _, err := xid.Parse(example.XID); err != nil {
				continue
			}
			lookup, seen := lookups[example.XID]
			if !seen {
				lookup = cached[example.XID]
			}
			if !seen && lookup.isDue(example.At) && ctx.Err() == nil {
				lookup.searchedAt = time.Now()
				lookup.key, lookup.found = s.businessKey(ctx, example.XID, example.At)
			}
			lookups[example.XID] = lookup
			example.Key = lookup.key
		}
	}

	s.businessKeys.mu.Lock()
	defer s.businessKeys.mu.Unlock()
	s.businessKeys.lookups = lookups
}

// businessKey returns the business key of transaction x. It searches the open transactions and this node's history; a
// follower asks the leader for the open transactions. Errors count as not found, because they are reported elsewhere.
func (s *Server) businessKey(ctx context.Context, x string, reported time.Time) (key string, found bool) {
	if !s.isFollower() {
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
	if s.isFollower() && s.cfg.Cluster.Leader() != "" {
		page, err := s.peerClient.forNode(s.cfg.Cluster.Leader()).Transactions(ctx, operator.Filter{XID: x, Limit: 1})
		if err == nil && len(page.Items) > 0 && page.Items[0].XID == x {
			return page.Items[0].Key, true
		}
	}
	return "", false
}
