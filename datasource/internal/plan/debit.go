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
		case p.indirect(t):
			return false, "it goes through a view, a join or a WITH clause"
		default:
			fallback = counter.Fallback(t.Table, t.Statement, p.givenText)
			return fallback == "", fallback
		}
	}
	return false, ""
}

// indirect reports whether the statement changes the target in a way that is never a debit.
func (p Plan) indirect(t Target) bool {
	return t.View != nil || p.Statement.Joined != nil || p.Strategy == WritableCTE
}

// CounterAdvice is counter.Advice for the statement's only target.
func (p Plan) CounterAdvice() string {
	if len(p.Targets) != 1 || p.LocksOnly || p.indirect(p.Targets[0]) {
		return ""
	}
	return counter.Advice(p.Targets[0].Table, p.Targets[0].Statement, p.givenText)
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
