package meta

import (
	"context"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/qiao-tx/qiao/datasource/schema"
)

// This file decides whether a cached table definition is still current, without
// reading the table again. Each local transaction sends a probe, which locks the
// table against migrations and runs the table's indicators, such as SHOW CREATE
// TABLE. If each result (answer) is one that has been accepted before, the
// definition is current. A new result means that the definition is stale, unless a
// slower, exact check (the verifier) shows that nothing has changed.
//
// A Need says how much of the definition a statement depends on: NeedTable, or
// NeedReferences, which includes the foreign keys that refer to the table. A holder
// is a transaction that has confirmed the table and still holds its lock. No
// migration can finish while there is a holder, so other probes may skip some
// indicators.

const (
	// maxAnswers is the maximum number of accepted results that an indicator keeps. There can be several, because
	// sessions with different settings describe the same table differently.
	maxAnswers = 8
	// enoughHolders is the number of transactions that must hold a table's lock before probes omit the indicators that
	// are fixed under that lock. With that many, at least one is likely to still hold the lock when the probe's results
	// arrive.
	enoughHolders = 3
	// holdersTrustedFor is how long after an indicator's last check the holders' locks are trusted. It limits the harm if
	// a holder's session has been killed and the holder has not noticed yet.
	holdersTrustedFor = 250 * time.Millisecond
)

// watch holds the state for detecting that one cached version of a table has become stale. It is created when the table
// is read. Cache.Probe builds probes from its indicators, and Cache.Confirm compares their results with it.
//
// A watch must not point to its table. Cache.watches keeps the watch until the table has been garbage collected, which
// such a pointer would prevent.
type watch struct {
	name tableName
	// lock and imageLocks are the values for Probe.Lock and Probe.ImageLocks.
	lock       string
	imageLocks bool
	indicators []*indicator
	// admitsDDL is set if lock does not block migrations.
	admitsDDL bool
	// session is the value of PostgresSession in the session that read the table.
	session string
	// resultsVaryBySession is set if sessions with different settings can get different indicator results for the same table.
	resultsVaryBySession bool
	// showsTemporaryTable, if set, reports whether the first indicator's result describes a temporary table with the same name.
	showsTemporaryTable func(rows [][]any) bool
	// showsSnapshot, if set, reports whether the first indicator's result describes the same table and was read from a
	// transaction's snapshot.
	showsSnapshot func(rows [][]any) bool
	// pin wraps a connection so that the table's name resolves to t, even if the connection has a different search
	// path.
	pin func(conn Queryer, t *schema.Table) Queryer

	// prepared, if set, is a cheaper check that can replace the first indicator. One
	// of its results is "proven" once the indicators have confirmed the table
	// together with that result.
	prepared *preparedCheck

	// acceptTriggers is the cache's acceptTriggers method.
	acceptTriggers func(*schema.Table)

	readAt time.Time
	// holders counts the transactions that have confirmed the table and still hold its lock. See Probe.Hold.
	holders atomic.Int32
	// stale makes the next lookup read the table again.
	stale atomic.Bool
}

// indicator is a cheap query whose result changes when some part of a table's definition changes. It keeps the digests
// of the results that are known to match the cached table.
type indicator struct {
	// need is the lowest Need that requires this indicator.
	need  Need
	query string
	// widerQuery, if set, is a query that probes for NeedReferences send anyway, and whose result can be used in place of
	// query's.
	widerQuery string
	// digest reduces a result to a string for comparison. An empty digest never matches.
	digest func(rows [][]any) string
	// fixedUnderLock is set if this part of the definition cannot change while any transaction holds the table's lock.
	fixedUnderLock bool
	// verify is set if the result can also change for reasons unrelated to this table. It is called after a new result,
	// to find out whether the table has really changed.
	verify verifier
	// costly is set if verify sends many queries or scans the whole server. verify is then skipped while budget is
	// exhausted.
	costly bool
	budget *budget
	// verifySem is a semaphore that is held during verify, so that concurrent transactions share one call.
	verifySem chan struct{}

	// seenAt is when a result was last found to match, and verifiedAt is when the last successful call of verify began.
	seenAt, verifiedAt atomic.Pointer[time.Time]

	mu sync.Mutex
	// acceptedDigests holds the accepted digests, oldest first.
	acceptedDigests []string
}

// indexIn returns the index of the query in queries that provides the indicator's result, or -1 if there is none.
func (ind *indicator) indexIn(queries []string) int {
	return slices.IndexFunc(queries, func(query string) bool { return query == ind.query || query == ind.widerQuery })
}

// verifier reports whether some part of a table's definition still matches t.
type verifier func(ctx context.Context, conn Queryer, t *schema.Table) (bool, error)

// observation holds the results of a probe, which a transaction obtained while it held the table's lock. at is the time
// of the check, and conn runs any additional queries.
type observation struct {
	conn    Queryer
	need    Need
	at      time.Time
	queries []string
	answers [][][]any
}

// digestFor returns the digest of an indicator's result. It first runs the indicator's query if the observation has no
// result for it yet.
func (o *observation) digestFor(ctx context.Context, ind *indicator) (string, error) {
	if i := ind.indexIn(o.queries); i >= 0 {
		return ind.digest(o.answers[i]), nil
	}
	rows, err := o.conn.Query(ctx, ind.query)
	if err != nil {
		return "", err
	}
	// Clip the slices so that append copies them, because other observations share them.
	o.queries = append(slices.Clip(o.queries), ind.query)
	o.answers = append(slices.Clip(o.answers), rows)
	return ind.digest(rows), nil
}

// start gets an initial result for each indicator that has none yet. It must run before the table is read, so that a
// migration in between is later detected as a change.
func (w *watch) start(ctx context.Context, conn Queryer, budgets []budget) error {
	o := observation{conn: conn}
	for _, ind := range w.indicators {
		if len(ind.acceptedDigests) == 0 {
			answer, err := o.digestFor(ctx, ind)
			if err != nil {
				return err
			}
			ind.accept(answer)
		}
		if ind.costly {
			ind.budget = &budgets[ind.need]
		}
		ind.verifySem = make(chan struct{}, 1)
		ind.seenAt.Store(&w.readAt)
		ind.verifiedAt.Store(&w.readAt)
	}
	return nil
}

// queries returns the queries that a probe for the given need must send.
func (w *watch) queries(need Need) []string {
	queries := make([]string, 0, len(w.indicators))
	for _, ind := range w.indicators {
		if ind.widerQuery != "" && need == NeedReferences {
			continue // another indicator sends the wider query
		}
		if ind.need <= need && !w.canSkip(ind, enoughHolders) && !slices.Contains(queries, ind.query) {
			queries = append(queries, ind.query)
		}
	}
	return queries
}

// canSkip reports whether an indicator need not be checked, because at least the given number of transactions hold the
// table's lock and the indicator was confirmed recently.
func (w *watch) canSkip(ind *indicator, holders int32) bool {
	return ind.fixedUnderLock && w.holders.Load() >= holders && time.Since(*ind.seenAt.Load()) < holdersTrustedFor
}

// fromSnapshot reports whether o was read from a snapshot, and so may show an outdated catalogue. A snapshot reveals
// that a catalogue row has been replaced, but not that a row has been added, as for a new foreign key or trigger.
func (w *watch) fromSnapshot(o observation) bool {
	return w.showsSnapshot != nil && w.showsSnapshot(o.answers[0])
}

// agrees reports whether all indicators that o.need requires still match t.
func (w *watch) agrees(ctx context.Context, t *schema.Table, o observation) (bool, error) {
	if w.stale.Load() {
		return false, nil
	}
	indicators := w.indicators
	preparedResult := w.prepared.resultIn(o)
	proven := w.prepared.isProven(preparedResult)
	if proven {
		indicators = indicators[1:] // the prepared check replaces the first indicator
	}
	for _, ind := range indicators {
		if ind.need > o.need {
			continue
		}
		// The probe may have omitted the indicator because there were enoughHolders.
		// That is valid if at least one holder remains. Otherwise o.agrees runs the
		// indicator's query now.
		omitted := ind.indexIn(o.queries) < 0
		if omitted && w.canSkip(ind, 1) {
			continue
		}
		same, err := o.agrees(ctx, t, ind)
		if err != nil {
			return false, err
		}
		if !same {
			return false, nil
		}
	}
	if preparedResult != "" && !proven && !w.fromSnapshot(o) {
		w.prepared.markProven(preparedResult)
	}
	return true, nil
}

// agrees reports whether one indicator still matches t.
func (o *observation) agrees(ctx context.Context, t *schema.Table, ind *indicator) (bool, error) {
	answer, err := o.digestFor(ctx, ind)
	if err != nil {
		return false, err
	}
	same, err := ind.check(ctx, t, *o, answer)
	if same && err == nil && ind.fixedUnderLock {
		ind.seenAt.Store(new(o.at))
	}
	return same, err
}

// adopt accepts the results in o as valid. They must come from a transaction that held the table's lock while the table
// was read.
func (w *watch) adopt(o observation) {
	for _, ind := range w.indicators {
		if i := ind.indexIn(o.queries); i >= 0 {
			ind.accept(ind.digest(o.answers[i]))
		}
	}
}

// inherit accepts the results that were valid for former, the watch of an identical version of the table. Without it,
// sessions with different settings would keep invalidating each other's reads of the table.
func (w *watch) inherit(former *watch) {
	for i, ind := range w.indicators[:min(len(w.indicators), len(former.indicators))] {
		formerInd := former.indicators[i]
		if formerInd == ind || formerInd.query != ind.query {
			continue
		}
		const inherited = maxAnswers - 2 // leave room for the newest results
		formerInd.mu.Lock()
		answers := slices.Clone(formerInd.acceptedDigests[max(0, len(formerInd.acceptedDigests)-inherited):])
		formerInd.mu.Unlock()
		for _, answer := range answers {
			ind.accept(answer)
		}
	}
}

// check reports whether the part of the definition that the indicator covers still
// matches t. answer is the digest of the current result. If that digest is new,
// check calls verify, where there is one. While the budget for a costly verify is
// exhausted, check assumes that nothing has changed.
func (ind *indicator) check(ctx context.Context, t *schema.Table, o observation, answer string) (bool, error) {
	if ind.accepts(answer) {
		return true, nil
	}
	if ind.verify == nil {
		return false, nil
	}
	select {
	case ind.verifySem <- struct{}{}:
		defer func() { <-ind.verifySem }()
	case <-time.After(readTimeout):
		// The other caller may be waiting for a migration, which in turn waits for this transaction. Continue without
		// the semaphore.
	case <-ctx.Done():
		return false, ctx.Err()
	}
	if ind.accepts(answer) || ind.verifiedAt.Load().After(o.at) { // another caller has verified the table in the meantime
		return true, nil
	}
	if ind.budget.exhausted() {
		return true, nil
	}

	began := time.Now()
	same, err := ind.verify(ctx, o.conn, t)
	ind.budget.spend(time.Since(began))
	if same && err == nil {
		ind.accept(answer)
		ind.verifiedAt.Store(&began)
	}
	return same, err
}

func (ind *indicator) accepts(answer string) bool {
	ind.mu.Lock()
	defer ind.mu.Unlock()
	return slices.Contains(ind.acceptedDigests, answer)
}

// accept adds a digest to the accepted digests, and drops the oldest if there would be more than maxAnswers.
func (ind *indicator) accept(answer string) {
	ind.mu.Lock()
	defer ind.mu.Unlock()
	if answer != "" && !slices.Contains(ind.acceptedDigests, answer) {
		ind.acceptedDigests = append(ind.acceptedDigests[max(0, len(ind.acceptedDigests)-maxAnswers+1):], answer)
	}
}

// digest encodes all values of a result as one string, regardless of the order of the rows. It returns "" if a value
// has an unexpected type.
func digest(rows [][]any) string {
	lines := make([]string, len(rows))
	for i, row := range rows {
		r := catalogueRow{values: row}
		for column := range row {
			lines[i] += r.text(column) + " "
		}
		if r.err != nil {
			return ""
		}
	}
	slices.Sort(lines)
	return strings.Join(lines, "\n") + "."
}

// budget limits costly checks to one hundredth of the elapsed time, with bursts of up to readTimeout. A nil budget is
// unlimited.
type budget struct {
	mu sync.Mutex
	// repaidAt is when the time spent so far will have been earned back.
	repaidAt time.Time
}

// budgetShare is the ratio of the elapsed time to the time that costly checks may take.
const budgetShare = 100

// exhausted reports whether costly checks must be skipped for now.
func (b *budget) exhausted() bool {
	if b == nil {
		return false
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	return time.Until(b.repaidAt) > budgetShare*readTimeout
}

// spend charges the duration of a costly check to the budget.
func (b *budget) spend(d time.Duration) {
	if b == nil {
		return
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	// Cap the charge, because a check that was stalled has not done that much work.
	charge := budgetShare * min(d, readTimeout/2)
	b.repaidAt = time.Now().Add(max(0, time.Until(b.repaidAt)) + charge)
}
