// Package exec implements phase one of AT mode. It runs the application's statements, records images of the rows before
// and after each change, and commits each local transaction as a branch of its global transaction.
//
// An adapter (for database/sql or pgx) implements [Driver] for its connections, and passes every call of the
// application through a [Conn]. Start reading at [Conn.Execute], which leads to the retry loop in run.go, and at
// [Tx.Commit]. The subpackages implement the individual steps, and datasource/at/DESIGN.md shows how they fit together.
package exec

import (
	"context"
	"sync"
	"sync/atomic"

	"github.com/qiao-tx/qiao/datasource/internal/exec/read"
	"github.com/qiao-tx/qiao/datasource/internal/exec/rowlock"
	"github.com/qiao-tx/qiao/datasource/internal/exec/schemacheck"
	"github.com/qiao-tx/qiao/datasource/internal/exec/undecided"
	"github.com/qiao-tx/qiao/datasource/internal/hybrid"
)

// Source holds the configuration and the caches that all connections of one data source share.
type Source struct {
	Config

	schemas schemacheck.Cache
	locks   rowlock.Shared
	changes undecided.Cache
	// These sets serve the protection of queries from uncommitted values. They are
	// keyed by the statement's text without its values.
	//
	//   - warnedStatements holds the statements that have been warned about.
	//   - reloadedQueries holds the queries whose tables were reloaded since their last successful check.
	//   - oversizedQueries holds the queries whose last result had too many rows to list.
	warnedStatements, reloadedQueries, oversizedQueries byStatement[bool]
	warnedOfFallback                                    sync.Once
	forecasts                                           byStatement[read.Forecast]
	// writtenTables is the set of the names of the tables that global transactions have written. See noteLookups.
	writtenTables sync.Map
	// warnedLoads holds the queries that reportLostLoads has logged.
	warnedLoads byStatement[bool]
	// warnedOfReplica is set after the warning about a query on a replica, and stops further replica checks. It is
	// never set under CommittedReads, which refuses such queries instead.
	warnedOfReplica atomic.Bool
}

// Join connects the data source to its XA half.
func (s *Source) Join(link *hybrid.Link) {
	if s.CommittedReads {
		s.BesideXA = true
		link.CheckBranch = func(ctx context.Context, b hybrid.Branch) error { return s.locks.CheckXABranch(ctx, &s.Config, b) }
	}
}

// forgetSchema clears the cached definitions of tables and functions.
func (s *Source) forgetSchema() { s.schemas.Forget(s.Dialect) }
