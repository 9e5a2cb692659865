// Package txtest tests that an operation of your application, such as placing an order, is atomic: it has either all of
// its effects or none.
//
// [Start] runs a coordinator inside the test. Describe the operation as a [Flow], and pass it to [Coordinator.Atomic]:
//
//	coordinator := txtest.Start(t)
//	shop := openShop(t, coordinator.Address) // your services, wired as in production
//	coordinator.Atomic(t, txtest.Flow{
//		Databases: map[string]*sql.DB{"orders": shop.orders, "stock": shop.stock},
//		Reset:     shop.loadFixtures,
//		Run:       func(ctx context.Context) error { return shop.Order(ctx, "tea", 2) },
//	})
//
// Atomic runs the flow once without a fault, and then once for each fault that the flow can meet. The faults are a
// forced rollback, a failed branch registration, a lost reply, a slow or repeated call, and a repeated phase two (the
// coordinator's request to commit or roll back a branch).
//
// A run that succeeds must leave the same data as the run without a fault. A run that fails must leave the data
// unchanged. That finds a forgotten context or middleware, a pool that bypasses Qiao, an ignored error, an incomplete
// compensation, and work that is done twice. See docs/testing.md.
package txtest

import (
	"cmp"
	"context"
	"database/sql"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/protocol/xid"
)

// Flow is a business operation and the data that it changes.
type Flow struct {
	// Run performs the operation, with the same input each time. It begins the global transaction or saga, directly or by
	// calling a service, and returns nil only if the operation has succeeded. Required.
	Run func(ctx context.Context) error
	// Reset restores the initial data before each run. Writes that use ctx are accepted even by a strict data source.
	// Required.
	Reset func(ctx context.Context) error
	// Databases holds the SQLite, MySQL, MariaDB or PostgreSQL databases to compare. The keys are the names to use in
	// failure messages. All tables are compared, except Qiao's own. A handle may be a plain sql.DB, or the handle that
	// the application uses.
	Databases map[string]*sql.DB
	// State returns further values to compare, such as keys of Redis or the balance of a fake payment provider.
	State func(ctx context.Context) (map[string]any, error)
	// Ignore lists tables and columns that are not compared, as patterns of [path.Match]: "audit", "stock.version",
	// "*.etag". Generated ids and timestamps are recognized without it.
	Ignore []string
	// Skip lists texts that disable checks. A fault is skipped if its description in the test log contains one of the
	// texts. For example, "no receipt from POST host/path" accepts a call to a mock, or to a service that deliberately
	// lacks Qiao's middleware.
	Skip []string
	// Timeout limits each run, including its phase two. The default is one minute.
	Timeout time.Duration
}

// Atomic runs the flow once for each fault. It fails the test if a successful run leaves different data than the clean
// run (the run without a fault), or if a failed run leaves any change. It also fails the test if the clean run fails or
// changes nothing. Nothing else may use the coordinator or write to the databases meanwhile.
//
// If the process runs an outbox relay, each run waits for its messages, and for the transactions and sagas that they
// begin. Those get no faults.
//
// Atomic also checks slow calls, writes after the flow has returned, and modification times that a rollback leaves
// changed. The test fails if a call succeeds without a receipt, the header that Qiao's middleware adds to each reply,
// because that points to a forgotten middleware. It also fails if a transaction overwrites a column that it has loaded
// without its context.
func (c *Coordinator) Atomic(t testing.TB, f Flow) {
	t.Helper()
	c.runsFlows.Store(true)
	c.exclusive.Lock()
	defer c.exclusive.Unlock()
	f.Timeout = cmp.Or(f.Timeout, time.Minute)
	late, stop := c.injector.collectLateHazards()
	defer stop()
	k := &check{t: t, coordinator: c, Flow: f, late: late}
	defer k.checkReceipts() // also after an error, which a forgotten middleware may explain
	if err := k.runAllFaults(); err != nil {
		t.Errorf("txtest: %v", err)
		return
	}
	k.checkLoads()
	// The stricter checks come last, so that their runs cannot affect the verdict of the others.
	for _, stricter := range []func() error{k.checkTimes, k.trySlowCalls, k.watchForLateWrites} {
		if err := stricter(); err != nil {
			k.t.Errorf("txtest: %v", err)
			return
		}
	}
}

// check holds the state of one call of Atomic.
type check struct {
	Flow
	t           testing.TB
	coordinator *Coordinator
	// clean is the first run, which has no fault. previous is the most recent run.
	clean, previous *result
	// undone is a run that did as much work as possible, and then undid all of it correctly. It is nil if there was no
	// such run.
	undone *result
	late   <-chan ext.Hazard
	// unverified lists the calls that succeeded without a receipt, over all runs.
	unverified []string
	// ignoresMessages is true once a relay has failed to send the flow's messages in time.
	ignoresMessages bool
}

// result holds the outcome of one run of the flow, with snapshots of the data before and after it.
type result struct {
	observed
	fault         fault
	err           error // returned by Flow.Run
	before, after snapshot
}

// runAllFaults performs the clean run, and then one run for each fault. It reports violations of atomicity through k.t, and
// returns an error only if it cannot complete the runs.
func (k *check) runAllFaults() error {
	k.t.Helper()
	if err := k.runClean(); err != nil {
		return err
	}
	if names := k.clean.followUpNames; len(names) > 0 {
		k.t.Logf("txtest: these transactions follow from the flow's messages, and get no faults: %s", strings.Join(names, ", "))
	}
	if !slices.ContainsFunc(k.clean.points, func(p point) bool { return p.kind == call }) {
		k.t.Logf("txtest: saw no call to another service, so none is lost or repeated. It sees the unary calls that this " +
			"process makes with the transaction's context through client/http, client/grpc, client/connect or client/dubbo")
	}

	// Failed runs are judged immediately. Successful runs must wait until the generated columns are known.
	var succeeded []*result
	for _, f := range k.clean.faults() {
		if f.phaseTwoTwice && f.undoes() {
			undoWorked := k.undone != nil && k.undone.fault.at == f.at
			if !undoWorked {
				continue // The undo has failed even without repetition.
			}
		}
		r, err := k.tryFault(f)
		if err != nil {
			return err
		}
		if r == nil {
			continue
		}

		// If a resumed saga has left changes, it is judged as a success although Flow.Run has failed.
		if r.err == nil || (r.resumed && len(k.leftovers(r)) > 0) {
			succeeded = append(succeeded, r)
			continue
		}
		if passed := k.report(r, k.leftovers(r)); !passed {
			continue
		}

		// For k.undone, prefer a run whose fault is meant to undo completed work.
		haveForcedUndo := k.undone != nil && k.undone.fault.undoes()
		if f.undoes() || !haveForcedUndo {
			k.undone = r
		}
	}

	generated, err := k.generatedColumns()
	if err != nil {
		return err
	}
	if len(generated) > 0 {
		k.t.Logf("txtest: these columns differ between clean runs, so successful runs may have any value in them: %v", generated)
	}
	for _, r := range succeeded {
		k.report(r, compare(k.clean.after, r.after, generated))
	}
	return nil
}

// tryFault runs the flow with fault f. The result is nil if Flow.Skip excludes the fault, or if the run never reached the
// fault's point.
func (k *check) tryFault(f fault) (*result, error) {
	k.t.Helper()
	if k.skips(f.String()) {
		return nil, nil
	}
	r, err := k.runWithFault(f)
	if err != nil {
		return nil, fmt.Errorf("%v: %w", f, err)
	}
	if !r.injected {
		k.t.Logf("txtest: %v: not tested, because the run did not come to that", f)
		return nil, nil
	}
	return r, nil
}

// skips reports whether Flow.Skip excludes the check with the given description. If so, it logs that the check was
// skipped.
func (k *check) skips(description string) bool {
	k.t.Helper()
	skipped := k.inSkip(description)
	if skipped {
		k.t.Logf("txtest: %s: skipped", description)
	}
	return skipped
}

func (k *check) inSkip(description string) bool {
	return slices.ContainsFunc(k.Skip, func(text string) bool { return strings.Contains(description, text) })
}

// runClean runs the flow without a fault, and verifies that it succeeds, begins a global transaction and changes data.
func (k *check) runClean() (err error) {
	if k.Run == nil || k.Reset == nil {
		return errors.New("set Flow.Run and Flow.Reset")
	}
	k.clean, err = k.run(fault{}, true /* reset */)
	switch {
	case err != nil:
		return fmt.Errorf("clean run: %w", err)
	case k.clean.err != nil:
		return fmt.Errorf("the flow fails without any fault: %w", k.clean.err)
	case len(k.clean.names) == 0:
		return errors.New("the flow began no global transaction here; give Coordinator.Address to its clients, and a Coordinator to its saga engine")
	case len(compare(k.clean.before, k.clean.after, nil)) == 0:
		return errors.New("the clean run changed nothing, so there is nothing to test; check Flow.Databases, Flow.Ignore and the data of Flow.Reset")
	}
	return nil
}

// runWithFault runs the flow with fault f. It first matches the fault's point by name, which works even if calls are
// concurrent. If the name does not occur again, for example because a URL contains a generated id, it runs the flow
// once more and matches by position.
func (k *check) runWithFault(f fault) (*result, error) {
	r, err := k.run(f, true /* reset */)
	if err != nil {
		return r, err
	}
	if r.injected || f.at.kind == "" { // The fault has found its point, or needs none.
		return r, nil
	}
	f.byPosition = true
	return k.run(f, true /* reset */)
}

// run runs the flow once, and waits for its phase two.
func (k *check) run(f fault, reset bool) (r *result, err error) {
	ctx, cancel := context.WithTimeout(k.t.Context(), k.Timeout)
	defer cancel()
	r = &result{fault: f}
	r.before, err = k.prepare(ctx, reset)
	if err != nil {
		return nil, err
	}
	k.coordinator.injector.startRun(f)
	r.err = k.Run(context.WithValue(ctx, flowKey{}, true))
	k.coordinator.injector.update(func(o *observed) { o.returned = true })
	k.coordinator.injector.releaseReply()
	err = k.settle(ctx)
	r.observed = k.coordinator.injector.startRun(fault{}) // This ends the run, and returns its observations.
	k.unverified = append(k.unverified, r.unverified...)
	if err != nil {
		return nil, err
	}
	k.previous = r
	r.after, err = k.snapshot(ctx)
	return r, err
}

// prepare calls Flow.Reset if reset is true, and returns a snapshot of the data with which the next run begins.
func (k *check) prepare(ctx context.Context, reset bool) (snapshot, error) {
	if err := k.settle(ctx); err != nil { // Wait for transactions that the test began earlier.
		return nil, err
	}
	if reset {
		if err := k.freeKeys(ctx); err != nil {
			return nil, err
		}
		if err := k.Reset(xid.NewContext(ctx, "")); err != nil { // The empty XID declares the writes deliberately local.
			return nil, fmt.Errorf("Flow.Reset: %w", err)
		}
		if err := k.settle(ctx); err != nil {
			return nil, err
		}
	}
	s, err := k.snapshot(ctx)
	if err != nil {
		return s, err
	}
	if k.previous == nil {
		return s, nil
	}
	if left := notRestored(k.previous.before, k.previous.after, s); len(left) > 0 {
		return nil, fmt.Errorf("Flow.Reset does not restore the initial data; reset these, or list them in Flow.Ignore:%v", left)
	}
	return s, nil
}

// generatedColumns finds the columns with generated values, such as ids and timestamps. It performs a second clean run,
// and returns the columns that differ from the first.
//
// It must be called after the runs that it helps to judge. A timestamp that is equal in both clean runs was then equal
// in all runs between them.
func (k *check) generatedColumns() (columns, error) {
	last, err := k.secondCleanRun()
	if err != nil {
		return nil, fmt.Errorf("second clean run: %w", err)
	}
	generated := differingColumns(k.clean.after, last.after)
	if d := compare(k.clean.after, last.after, generated); len(d) > 0 {
		return nil, fmt.Errorf("two clean runs have different results; make the flow repeatable, or use Flow.Ignore:%v", d)
	}
	return generated, nil
}

// secondCleanRun runs the flow without a fault again. It returns an error if the flow fails.
//
// If possible, the run follows a rolled-back run without a reset. Sequences have then advanced as they do in a retry,
// even if Flow.Reset restarts them.
func (k *check) secondCleanRun() (*result, error) {
	if k.undone != nil {
		undone, err := k.runWithFault(k.undone.fault)
		if err != nil {
			return nil, err
		}
		if len(k.leftovers(undone)) == 0 {
			r, err := k.run(fault{}, false /* reset */)
			if err != nil {
				return nil, err
			}
			if r.err == nil && slices.Equal(k.clean.footprint(), r.footprint()) {
				return r, nil
			}
			// The flow may remember the rolled-back attempt, and refuse or skip the next one. So run it again after a
			// reset.
		}
	}

	r, err := k.run(fault{}, true /* reset */)
	if err != nil {
		return nil, err
	}
	return r, r.err
}

// leftovers returns the changes that a run has left behind. It ignores modification times, because undoing a change
// also updates them.
func (k *check) leftovers(r *result) differences {
	cleanChanges := compare(k.clean.before, k.clean.after, nil)
	return slices.DeleteFunc(compare(r.before, r.after, nil), func(d difference) bool { return d.isModificationTime(cleanChanges) })
}

// report logs that run r has passed if d is empty, and otherwise fails the test. It returns true if the run has passed.
func (k *check) report(r *result, d differences) bool {
	k.t.Helper()
	switch {
	case len(d) == 0 && r.err == nil:
		k.t.Logf("txtest: %v: ok, the flow succeeded", r.fault)
	case len(d) == 0:
		k.t.Logf("txtest: %v: ok, the flow failed", r.fault)
	case r.err == nil || r.resumed:
		k.t.Errorf("txtest: %v: the flow succeeded, but its result is not that of the clean run:%v\n%s", r.fault, d, r.advice())
	default:
		k.t.Errorf("txtest: %v: the flow failed, but left changes:%v\n%s\nThe flow's error: %v", r.fault, d, r.advice(), r.err)
	}
	return len(d) == 0
}

// advice returns a hint at the likely cause of a failed check, based on the run's fault.
func (r *result) advice() string {
	const writeOutsideAdvice = "Look for a statement or call without the transaction's context, a pool that package datasource did not open, " +
		"or a cancel or compensation that does not undo everything. List what is meant to stay in Flow.Ignore."
	switch f := r.fault; {
	case f.phaseTwoTwice, f.repeats && f.at.kind != call:
		return "Confirms, cancels, steps and compensations must be idempotent: use TCC's fence, or the step's key."
	case r.err != nil:
		return writeOutsideAdvice
	case f.at.kind == reply:
		return "A call that is given up may still succeed. Cancel the call's context before a fallback or a retry begins."
	case len(r.names) > 1:
		return "The flow ran several transactions, and a failed one may have left something, also in a variable. " + writeOutsideAdvice
	case f.repeats:
		return "Proxies and clients repeat calls. Keep client.CheckedCommits on, or make the callee idempotent."
	}
	return "Look for an error that is ignored, or for a call that is retried without client.CheckedCommits."
}

// footprint lists the table and column of each change that the run has made, apart from timestamps.
func (r *result) footprint() (places []string) {
	for _, d := range compare(r.before, r.after, nil) {
		if !d.got.isCurrentTime {
			places = append(places, d.table+"."+d.column)
		}
	}
	slices.Sort(places)
	return places
}
