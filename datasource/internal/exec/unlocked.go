package exec

import (
	"context"
	"errors"
	"hash/maphash"
	"slices"
	"strings"
	"sync"

	"github.com/qiao-tx/qiao/datasource/sqlparse"
	"github.com/qiao-tx/qiao/internal/aging"
	"github.com/qiao-tx/qiao/protocol"
)

const (
	// warnedPerGeneration bounds the memory of warnedQueries.
	warnedPerGeneration = 4096
	maxLoggedQuery      = 500
)

// warnedQueries remembers the statements of warnUnlocked, by a hash.
type warnedQueries struct {
	mu   sync.Mutex
	seen aging.Map[uint64, bool]
}

var querySeed = maphash.MakeSeed()

// add reports whether the statement is new.
func (w *warnedQueries) add(statement string) bool {
	key := maphash.String(querySeed, statement)
	w.mu.Lock()
	defer w.mu.Unlock()
	known := w.seen.Get(key)
	if w.seen.Young() >= warnedPerGeneration {
		w.seen.Age()
	}
	w.seen.Put(key, true)
	return !known
}

// warnUnlocked says once for each statement that its queries run without their locks, and reports whether it has now.
func (c *Conn) warnUnlocked(ctx context.Context, r Request, obstacle error) bool {
	statement := sqlparse.WithoutValues(c.dialect.ID(), c.session.QuoteMode(), r.SQL)
	if !c.source.warned.add(statement) {
		return false
	}
	var tables []string
	for _, sel := range r.Parsed.Reads.Selects {
		for _, t := range sel.Tables {
			tables = append(tables, t.Table)
		}
	}
	slices.Sort(tables)
	reason := obstacle.Error()
	if refusal, ok := errors.AsType[*sqlparse.Unsupported](obstacle); ok {
		reason = refusal.Reason
	}
	c.source.Warnings.WarnContext(ctx, "a query does not lock its rows, so a write that depends on it can lose an update",
		"table", strings.Join(slices.Compact(tables), ","), "statement", protocol.Truncate(statement, maxLoggedQuery), "reason", reason,
		"remedy", "read the rows with FOR UPDATE in the local transaction that writes; if no write depends on them, pass a context of "+
			"datasource.AllowDirty; to refuse queries that cannot lock, set Config.Isolation to datasource.LockReads",
		"resource", protocol.HideCredentials(c.source.ResourceID))
	return true
}
