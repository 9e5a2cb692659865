package schemacheck

import (
	"context"
	"hash/maphash"
	"sync"
	"time"

	"github.com/qiao-tx/qiao/datasource/meta"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/internal/aging"
)

const (
	// readCheckInterval is how long queries trust a cached table. A check for each query would cost more than the query.
	readCheckInterval = time.Second
	// readChecksPerGeneration bounds the memory of readChecks; see aging.Map.
	readChecksPerGeneration = 4096
)

// readChecks records when each table was last checked for a read, both overall and for each query.
type readChecks struct {
	mu        sync.Mutex
	checkedAt aging.Map[readCheck, time.Time]
}

type readCheck struct {
	table *schema.Table
	// query is a hash of the query's text, or 0 for any query.
	query uint64
}

var querySeed = maphash.MakeSeed()

// VerifyForRead checks a table's cached schema before a query whose result is
// checked with the coordinator. That check cannot protect a column or key
// that the cache lacks. VerifyForRead sends a probe, a few cheap queries whose
// results change with the schema. It takes no lock, and returns retry.SchemaChanged
// after a migration.
//
// A table is checked at most once a second, and also for each new query, because that query may use a new column. If query
// is "", it is checked in any case.
func (c *Checker) VerifyForRead(ctx context.Context, table *schema.Table, query string) error {
	checks := &c.cache.reads
	tableKey := readCheck{table: table}
	queryKey := readCheck{table, maphash.String(querySeed, query)}
	now := time.Now()

	checks.mu.Lock()
	isNewQuery := checks.checkedAt.Get(queryKey).IsZero()
	due := query == "" || isNewQuery || now.Sub(checks.checkedAt.Get(tableKey)) >= readCheckInterval
	checks.mu.Unlock()
	if !due {
		return nil
	}

	probe := c.session.Dialect.Tables().Probe(table, meta.NeedTable)
	var answers [][][]any
	for _, text := range probe.Queries {
		rows, err := c.session.Query(ctx, text)
		if err != nil {
			return err
		}
		answers = append(answers, rows)
	}
	if len(answers) > 0 { // SQLite has no probe queries, because its cache validates itself
		if err := c.confirm(ctx, table, probe, answers); err != nil {
			return err
		}
	}

	checks.mu.Lock()
	defer checks.mu.Unlock()
	checks.checkedAt.PutBounded(tableKey, now, readChecksPerGeneration)
	checks.checkedAt.PutBounded(queryKey, now, readChecksPerGeneration)
	return nil
}
