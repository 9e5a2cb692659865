package exec

import (
	"context"
	"sync"
	"time"

	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/schema"
)

const (
	// leaseTerm is how long one lease lasts, and so how long a migration waits for it.
	leaseTerm = 100 * time.Millisecond
	// A table is busy if it is checked busyChecks times in a term. Leases begin after busyTerms such terms in a row.
	busyChecks, busyTerms = 4, 3
	// leaseBackoff is the pause after a failure, such as a wait behind a migration or a lack of connections.
	leaseBackoff = 10 * time.Second
)

// schemaLease holds the metadata locks of busy tables on one side connection, for a term at a time. Its one check of
// their triggers then serves all transactions of the term. On MySQL that check costs more than the rest of an UPDATE.
type schemaLease struct {
	mu      sync.Mutex
	checks  map[*schema.Table]int
	termEnd time.Time
	streak  int
	held    bool
}

// count notes a check of a table. It returns the tables to lease, if any; the caller must then call end.
func (l *schemaLease) count(table *schema.Table, now time.Time) (busy []*schema.Table) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if !l.held && now.After(l.termEnd) {
		for t, n := range l.checks {
			if n >= busyChecks && now.Sub(l.termEnd) < leaseTerm {
				busy = append(busy, t)
			}
		}
		if l.streak++; busy == nil {
			l.streak = 0
		}
		l.checks, l.termEnd = map[*schema.Table]int{}, now.Add(leaseTerm)
		if l.held = l.streak >= busyTerms; !l.held {
			busy = nil
		}
	}
	l.checks[table]++
	return busy
}

func (l *schemaLease) end(err error, now time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.held = false; err != nil {
		l.streak, l.termEnd = 0, now.Add(leaseBackoff)
	}
}

// leaseIfBusy follows each successful check of a table.
func (s *Source) leaseIfBusy(table *schema.Table) {
	busy := s.lease.count(table, time.Now())
	if busy == nil {
		return
	}
	go func() {
		ctx, cancel := context.WithTimeout(context.Background(), peekWait)
		defer cancel()
		over := time.After(leaseTerm)
		err := s.Side.Try(ctx, func(side dialect.Session) error {
			return s.Dialect.Tables().HoldTables(ctx, side, busy, func() { <-over })
		})
		s.lease.end(err, time.Now())
	}()
}
