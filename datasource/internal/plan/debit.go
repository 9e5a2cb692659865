package plan

import (
	"github.com/qiao-tx/qiao/datasource/internal/counter"
	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
)

// Debit reports whether the statement is a debit: an UPDATE that only moves declared
// counter columns by an amount, as in SET stock = stock - 1 (see package counter). A
// debit may take shared global locks, so that several transactions can change the
// row at once. LocksOnly work, which is outside of global transactions, counts as a debit
// only in a Callback. AT never undoes such work, so it may move counters in both directions.
//
// If the statement uses a table with counters but is not a debit, fallback gives the reason.
func (p Plan) Debit() (ok bool, fallback string) {
	for _, t := range p.Targets {
		if p.Callback && !p.isIndirect(t) && counter.OnlyMoves(t.Table, t.Statement) {
			return true, ""
		}
		if len(t.Table.Counters) == 0 || p.LocksOnly {
			continue
		}
		if p.isIndirect(t) {
			return false, "it goes through a view, a join or a WITH clause"
		}
		fallback = counter.Fallback(t.Table, t.Statement, p.givenText)
		return fallback == "", fallback
	}
	return false, ""
}

// isIndirect reports whether the statement changes the target through a view, a join or a WITH clause. These statements
// never count as debits.
func (p Plan) isIndirect(t Target) bool {
	return t.View != nil || p.Statement.Joined != nil || p.Strategy == WritableCTE
}

// CounterAdvice returns the counter declarations that would make the statement a debit, as counter.Advice does. It
// returns "" unless the statement changes exactly one table directly.
func (p Plan) CounterAdvice() string {
	if len(p.Targets) != 1 || p.LocksOnly || p.isIndirect(p.Targets[0]) {
		return ""
	}
	return counter.Advice(p.Targets[0].Table, p.Targets[0].Statement, p.givenText)
}

// Threshold reports whether the statement is an UPDATE of rows whose counters have reached a limit, as with WHERE stock
// <= 0. It has to wait for other transactions' pending debits only if it matches their row. See counter.Threshold.
func (p Plan) Threshold() bool {
	if len(p.Targets) != 1 || p.LocksOnly || p.Statement.Kind != sqlparse.Update {
		return false
	}
	t := p.Targets[0]
	if p.isIndirect(t) || len(t.Table.Counters) == 0 {
		return false
	}
	return counter.Threshold(t.Table, t.Statement, p.givenText)
}

// givenText returns the argument of a placeholder, or the value of a literal, as text.
func (p Plan) givenText(v sqlparse.Value) string { return dialect.Text(dialect.Plain(p.Given(v))) }
