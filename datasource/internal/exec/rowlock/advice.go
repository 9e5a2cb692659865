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

// This file suggests counter declarations for hot rows. A counter is a column,
// declared in Config.Counters, that several global transactions may subtract from at
// once under a shared lock, as in SET n = n - 1.
//
// The coordinator can list its most contended rows, but it never sees SQL. So when a
// statement queues for recently contended rows, its request (a reservation) carries
// advice: the columns that, if declared as counters, would let the statement take
// shared locks.

const (
	// checkAfterRequests is how often the same advice must come up before its table is read to verify it.
	checkAfterRequests = 10
	// checkTimeout is the timeout for reading that table.
	checkTimeout = 5 * time.Second
	// maxAdviceChecks limits the entries of advisor.checks.
	maxAdviceChecks = 256
)

// TableAllows reports whether the table's rows could take shared locks if the counters in advice were declared. advice
// comes from plan.Plan.CounterAdvice. Column types, keys, constraints and triggers can all prevent sharing, so it reads
// the table into a new cache, as a data source with that declaration would.
func TableAllows(ctx context.Context, conn meta.Queryer, d schema.Dialect, t *schema.Table, advice string) (bool, error) {
	tables := meta.New(d)
	if err := tables.DeclareCounters(counter.Declaration(t) + "," + advice); err != nil {
		return false, err
	}
	declared, err := tables.Lookup(ctx, conn, "", t.Schema, t.Name)
	if err != nil {
		return false, err
	}
	return declared.Unshared == "", nil // Unshared is the reason against sharing.
}

// advisor caches the results of TableAllows for one data source. The key includes the *schema.Table, so a table is
// checked again after the schema cache has reloaded it.
type advisor struct {
	// contended holds the rows for which reservations have recently waited.
	contended recentKeys

	mu     sync.Mutex
	checks map[tableAdvice]*adviceCheck
}

type tableAdvice struct {
	table    *schema.Table
	counters string
}

// adviceCheck is the state of the background check for one tableAdvice. It is guarded by advisor.mu.
type adviceCheck struct {
	// requests counts how often the advice has come up.
	requests int
	// started is true once the check has been started, and allowed is its result.
	started, allowed bool
}

// allows reports whether the table is known to allow the advice, and returns false until the table has been checked.
// The check runs in the background, so that the caller does not lose its place in the lock queue.
func (a *advisor) allows(source *config.Source, advice tableAdvice) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	check := a.checks[advice]
	if check == nil {
		if a.checks == nil || len(a.checks) == maxAdviceChecks { // a full cache is simply emptied
			a.checks = map[tableAdvice]*adviceCheck{}
		}
		check = new(adviceCheck)
		a.checks[advice] = check
	}
	check.requests++
	if check.requests >= checkAfterRequests && !check.started && !source.Side.Suspended() {
		check.started = true
		go a.check(source, advice, check)
	}
	return check.allowed
}

// check runs TableAllows on one of AT's own connections, and stores the result. A
// failed check is not repeated until the schema cache has reloaded the table.
func (a *advisor) check(source *config.Source, advice tableAdvice, check *adviceCheck) {
	ctx, cancel := context.WithTimeout(context.Background(), checkTimeout)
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

// SetPlan records the plan of the current statement, from which the advice on counters is derived.
func (l *Locker) SetPlan(p *plan.Plan) { l.plan = p }

// counterAdvice returns the counter declaration that would let the current statement share its rows. It returns "" if there is
// none, or if the rows have not been contended recently.
func (l *Locker) counterAdvice(keys lockkey.Set) string {
	a := &l.shared.advisor
	if l.plan == nil || !a.contended.has(keys) {
		return ""
	}
	counters := l.plan.CounterAdvice()
	if counters == "" {
		return ""
	}
	table := l.plan.Targets[0].Table
	if !allInTable(table, keys) || !a.allows(l.source, tableAdvice{table, counters}) {
		return ""
	}
	return counters
}

// allInTable reports whether all rows in keys belong to table t. In a batch, keys may include the rows of earlier
// statements.
func allInTable(t *schema.Table, keys lockkey.Set) bool {
	for row := range keys.Rows() {
		if !strings.EqualFold(row.Table, t.FullName()) && !strings.EqualFold(row.Table, t.Root) {
			return false
		}
	}
	return true
}
