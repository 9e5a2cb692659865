package plan

import (
	"github.com/qiao-tx/qiao/datasource/internal/counter"
	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
)

// Debit reports whether the statement only debits counters, so that it may share its rows, whatever the strategy that
// reads their images. If it does not, and concerns a table with counters, fallback says why.
func (p Plan) Debit() (ok bool, fallback string) {
	for _, t := range p.Targets {
		switch {
		case len(t.Table.Counters) == 0 || p.LocksOnly:
		case t.View != nil || p.Statement.Joined != nil || p.Strategy == WritableCTE:
			return false, "it goes through a view, a join or a WITH clause"
		default:
			fallback = counter.Fallback(t.Table, t.Statement, p.givenText)
			return fallback == "", fallback
		}
	}
	return false, ""
}

// Threshold reports whether the statement is an UPDATE that waits for pending debits only if it matches their row.
func (p Plan) Threshold() bool {
	if len(p.Targets) != 1 || p.LocksOnly || p.Statement.Kind != sqlparse.Update || p.Statement.Joined != nil || p.Strategy == WritableCTE {
		return false
	}
	t := p.Targets[0]
	return len(t.Table.Counters) > 0 && t.View == nil && counter.Threshold(t.Table, t.Statement, p.givenText)
}

func (p Plan) givenText(v sqlparse.Value) string { return dialect.Text(dialect.Plain(p.Given(v))) }
