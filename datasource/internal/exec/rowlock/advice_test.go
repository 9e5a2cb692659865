package rowlock

import (
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/datasource/internal/lockkey"
	"github.com/qiao-tx/qiao/datasource/internal/plan"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
)

func TestAdviceIsOnlyForContendedRowsOfTheStatement(t *testing.T) {
	st := &sqlparse.Statement{Kind: sqlparse.Update, Set: []string{"n"}, Deltas: []sqlparse.Delta{
		{Column: "n", Minus: true, Amount: sqlparse.Value{Kind: sqlparse.ValueLiteral, Literal: int64(1)}},
	}}
	table := &schema.Table{Name: "stock"}
	l := Locker{shared: new(Shared)}
	l.SetPlan(&plan.Plan{Input: plan.Input{Statement: st}, Targets: []plan.Target{{Table: table, Statement: st}}})
	l.shared.advisor.checks = map[tableAdvice]*adviceCheck{{table, "stock.n"}: {started: true, allowed: true}}

	own := lockkey.Exclusive("stock:1")
	batch := lockkey.Exclusive("account:1;stock:1")
	assert.Empty(t, l.counterAdvice(own))
	assert.Zero(t, testing.AllocsPerRun(10, func() { l.counterAdvice(own) }))

	l.shared.advisor.contended.add(own)
	l.shared.advisor.contended.add(batch)
	require.Equal(t, "stock.n", l.counterAdvice(own))
	assert.Empty(t, l.counterAdvice(batch))
}
