package exec

import (
	"github.com/qiao-tx/qiao/datasource/internal/plan"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
)

// This file helps a retried transaction to tell two kinds of handler apart, which both
// succeed without a branch. One finds that another transaction has created its row
// meanwhile, and rightly does nothing. The other repeats a reply that it has cached
// outside of its database, although the work was rolled back. Only the first looks at
// a table that this data source writes. A query of other tables, such as those of an
// authentication middleware, proves nothing.

// noteLookups remembers the tables that statements write in a global transaction. In a retry, it tells the handler's
// scope if a statement uses one of these tables.
func (c *Conn) noteLookups(scope Scope, statements []Request) {
	written := &c.source.writtenTables
	for _, r := range statements {
		if plan.Writes(r.Parsed) {
			if _, known := written.Load(r.Parsed.Table); !known {
				written.Store(r.Parsed.Table, nil)
			}
		}
		if !scope.Caller.ServesRetry() {
			continue
		}
		for table := range written.Range {
			if sqlparse.Mentions(c.dialect.ID(), c.session.QuoteMode(), r.SQL, table.(string)) {
				scope.Caller.NoteLookup()
				break
			}
		}
	}
}
