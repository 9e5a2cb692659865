package schemacheck

import (
	"context"
	"sync"
	"time"

	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/internal/exec/config"
	"github.com/qiao-tx/qiao/datasource/internal/exec/session"
	"github.com/qiao-tx/qiao/datasource/schema"
)

const (
	// term is how long one shared check lasts, and so how long a migration waits for it.
	term = 100 * time.Millisecond
	// A table is busy if it is checked busyChecks times in a term. Shared checks begin after busyTerms such terms in a row.
	busyChecks, busyTerms = 4, 3
	// failureBackoff is the pause after a failure, such as a wait behind a migration or a lack of connections.
	failureBackoff = 10 * time.Second
)

// busyTables has one side connection hold the metadata locks of busy tables, for a term at a time. Its one check of
// their triggers then serves all transactions of the term. On MySQL that check costs more than the rest of an UPDATE.
type busyTables struct {
	mu      sync.Mutex
	checks  map[*schema.Table]int
	termEnd time.Time
	streak  int
	running bool
}

// count notes a check of a table. It returns the tables to lock, if any; the caller must then call end.
func (b *busyTables) count(table *schema.Table, now time.Time) (busy []*schema.Table) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if !b.running && now.After(b.termEnd) {
		busy = b.nextTerm(now)
	}
	b.checks[table]++
	return busy
}

func (b *busyTables) nextTerm(now time.Time) (busy []*schema.Table) {
	for t, n := range b.checks {
		if n >= busyChecks && now.Sub(b.termEnd) < term {
			busy = append(busy, t)
		}
	}
	b.streak++
	if busy == nil {
		b.streak = 0
	}
	b.checks = map[*schema.Table]int{}
	b.termEnd = now.Add(term)
	b.running = b.streak >= busyTerms
	if !b.running {
		return nil
	}
	return busy
}

func (b *busyTables) end(err error, now time.Time) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.running = false
	if err != nil {
		b.streak = 0
		b.termEnd = now.Add(failureBackoff)
	}
}

// shareIfBusy follows each successful check of a table.
func (b *busyTables) shareIfBusy(source *config.Source, table *schema.Table) {
	busy := b.count(table, time.Now())
	if busy == nil {
		return
	}
	go func() {
		ctx, cancel := context.WithTimeout(context.Background(), session.SideWait)
		defer cancel()
		over := time.After(term)
		err := source.Side.Try(ctx, func(side dialect.Session) error {
			return source.Dialect.Tables().HoldTables(ctx, side, busy, func() { <-over })
		})
		b.end(err, time.Now())
	}()
}
