package rowlock

import (
	"context"
	"strings"
	"sync"
	"time"

	"github.com/qiao-tx/qiao/datasource/internal/counter"
	"github.com/qiao-tx/qiao/datasource/internal/exec/config"
	"github.com/qiao-tx/qiao/datasource/internal/lockkey"
	"github.com/qiao-tx/qiao/datasource/internal/plan"
	"github.com/qiao-tx/qiao/datasource/internal/sidepool"
	"github.com/qiao-tx/qiao/datasource/meta"
	"github.com/qiao-tx/qiao/datasource/schema"
)

// The coordinator shows its hot rows, but sees no SQL. So a statement that queues for rows which were contended lately
// names the counters that would let it share them.

const (
	// checkAfter is how often advice must be due before it is worth reading its table again.
	checkAfter = 10
	// checkWait bounds that read.
	checkWait = 5 * time.Second
	// maxAdvice bounds the memory of an advisor.
	maxAdvice = 256
)

// TableAllows reports whether the table's types, keys, constraints and triggers let its rows be shared once the advice of
// plan.Plan.CounterAdvice is followed. It reads the table as a data source with that declaration would.
func TableAllows(ctx context.Context, conn meta.Queryer, d schema.Dialect, t *schema.Table, advice string) (bool, error) {
	tables := meta.New(d)
	if err := tables.DeclareCounters(counter.Declaration(t) + "," + advice); err != nil {
		return false, err
	}
	declared, err := tables.Lookup(ctx, conn, "", t.Schema, t.Name)
	return err == nil && declared.Unshared == "", err
}

// advisor remembers which advice the tables allow. A table that the cache has read again is another one.
type advisor struct {
	// contended has the rows for which reservations have waited.
	contended recentKeys

	mu     sync.Mutex
	checks map[tableAdvice]*adviceCheck
}

type tableAdvice struct {
	table    *schema.Table
	counters string
}

type adviceCheck struct {
	asked          int
	begun, allowed bool
}

// allows is false until the table has been checked. That happens in the background, as the caller must not lose its
// place in the queue.
func (a *advisor) allows(source *config.Source, advice tableAdvice) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	check := a.checks[advice]
	if check == nil {
		if a.checks == nil || len(a.checks) == maxAdvice {
			a.checks = map[tableAdvice]*adviceCheck{}
		}
		check = new(adviceCheck)
		a.checks[advice] = check
	}
	check.asked++
	if check.asked >= checkAfter && !check.begun && !source.Side.Suspended() {
		check.begun = true
		go a.check(source, advice, check)
	}
	return check.allowed
}

// check is not repeated after a failure, before the cache has read the table again.
func (a *advisor) check(source *config.Source, advice tableAdvice, check *adviceCheck) {
	ctx, cancel := context.WithTimeout(context.Background(), checkWait)
	defer cancel()
	var allowed bool
	err := source.Side.Do(ctx, func(s *sidepool.Session) (err error) {
		allowed, err = TableAllows(ctx, s, source.Dialect.ID(), advice.table, advice.counters)
		return err
	})
	if err != nil {
		source.Log.Debug("it is unknown whether a contended table could have counters", "counters", advice.counters, "err", err)
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	check.allowed = allowed
}

// SetPlan names the plan of the current statement.
func (l *Locker) SetPlan(p *plan.Plan) { l.plan = p }

// advice returns the counters that the current statement could declare, if it is likely to wait for the rows.
func (l *Locker) advice(keys lockkey.Set) string {
	a := &l.shared.advisor
	if l.plan == nil || !a.contended.has(keys) {
		return ""
	}
	counters := l.plan.CounterAdvice()
	if counters == "" {
		return ""
	}
	table := l.plan.Targets[0].Table
	if !allOf(table, keys) || !a.allows(l.source, tableAdvice{table, counters}) {
		return ""
	}
	return counters
}

// allOf reports whether all rows are the table's. A batch also waits for those of its earlier statements.
func allOf(t *schema.Table, keys lockkey.Set) bool {
	for row := range keys.Rows() {
		if !strings.EqualFold(row.Table, t.FullName()) && !strings.EqualFold(row.Table, t.Root) {
			return false
		}
	}
	return true
}
