package exec

import (
	"context"
	"sync"
	"time"

	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/schema"
)

const (
	// holdTerm is how long one hold lasts, and so how long a migration waits for it.
	holdTerm = 100 * time.Millisecond
	// A table is busy if it is checked busyChecks times in a term. Holds begin after busyTerms such terms in a row.
	busyChecks, busyTerms = 4, 3
	// holdBackoff is the pause after a failure, such as a wait behind a migration or a lack of connections.
	holdBackoff = 10 * time.Second
)

// schemaHold holds the metadata locks of busy tables on one side connection, for a term at a time. Its one check of
// their triggers then serves all transactions of the term. On MySQL that check costs more than the rest of an UPDATE.
type schemaHold struct {
	mu      sync.Mutex
	checks  map[*schema.Table]int
	termEnd time.Time
	streak  int
	held    bool
}

// count notes a check of a table. It returns the tables to hold, if any; the caller must then call end.
func (h *schemaHold) count(table *schema.Table, now time.Time) (busy []*schema.Table) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if !h.held && now.After(h.termEnd) {
		for t, n := range h.checks {
			if n >= busyChecks && now.Sub(h.termEnd) < holdTerm {
				busy = append(busy, t)
			}
		}
		if h.streak++; busy == nil {
			h.streak = 0
		}
		h.checks, h.termEnd = map[*schema.Table]int{}, now.Add(holdTerm)
		if h.held = h.streak >= busyTerms; !h.held {
			busy = nil
		}
	}
	h.checks[table]++
	return busy
}

func (h *schemaHold) end(err error, now time.Time) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.held = false; err != nil {
		h.streak, h.termEnd = 0, now.Add(holdBackoff)
	}
}

// holdIfBusy follows each successful check of a table.
func (s *Source) holdIfBusy(table *schema.Table) {
	busy := s.hold.count(table, time.Now())
	if busy == nil {
		return
	}
	go func() {
		ctx, cancel := context.WithTimeout(context.Background(), peekWait)
		defer cancel()
		over := time.After(holdTerm)
		err := s.Side.Try(ctx, func(side dialect.Session) error {
			return s.Dialect.Tables().HoldTables(ctx, side, busy, func() { <-over })
		})
		s.hold.end(err, time.Now())
	}()
}
