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
	// Reset restores the initial data before each run. A strict data source accepts writes with its context. Required.
	Reset func(ctx context.Context) error
	// Databases are SQLite, MySQL, MariaDB or PostgreSQL databases, by the names that messages use. All their tables are
	// compared, except Qiao's own. A handle may be a plain one, or the application's.
	Databases map[string]*sql.DB
	// State returns further values to compare, such as keys of Redis or the balance of a fake payment provider.
	State func(ctx context.Context) (map[string]any, error)
	// Ignore lists tables and columns that are not compared, as patterns of [path.Match]: "audit", "stock.version",
	// "*.etag". Generated ids and timestamps are recognized without it.
	Ignore []string
	// Skip leaves out the faults whose description contains one of these texts.
	// "no receipt from POST host/path" accepts a call to a mock or a service that lacks Qiao's middleware on purpose.
	Skip []string
	// Timeout limits each run, with its phase two. Default 1 minute.
	Timeout time.Duration
}

// Atomic runs the flow under each fault, and fails the test for each run that leaves other data than its result
// promises. It also fails if the clean run fails or changes nothing. Nothing else may use the coordinator or write to the
// databases meanwhile.
//
// What slow calls, late writes and stray modification times reveal fails the test only if the process has a client with
// client.Config.Preset. Otherwise it is logged. A call that succeeds without a receipt, which points to a forgotten
// middleware, fails the test with preset 2, and is otherwise logged.
func (c *Coordinator) Atomic(t testing.TB, f Flow) {
	t.Helper()
	c.exclusive.Lock()
	defer c.exclusive.Unlock()
	f.Timeout = cmp.Or(f.Timeout, time.Minute)
	late, stop := c.injector.collectLateHazards()
	defer stop()
	k := &check{t: t, c: c, Flow: f, late: late}
	defer k.checkReceipts() // also after an error, which a forgotten middleware may explain
	if err := k.all(); err != nil {
		t.Errorf("txtest: %v", err)
		return
	}
	// The stricter checks come last, so that their runs cannot affect the verdict of the others.
	if !k.clean.preset {
		k.t = advisory{t}
	}
	for _, stricter := range []func() error{k.checkTimes, k.trySlowCalls, k.watchForLateWrites} {
		if err := stricter(); err != nil {
			k.t.Errorf("txtest: %v", err)
			return
		}
	}
}

// advisory is a test whose failures are only logged.
type advisory struct{ testing.TB }

func (a advisory) Errorf(format string, args ...any) {
	a.Helper()
	a.Logf(format+"\nWith client.Config.Preset, this fails the test.", args...)
}

// check is one call of Atomic.
type check struct {
	Flow
	t               testing.TB
	c               *Coordinator
	clean, previous *result
	// undone is a run that did as much as possible, and undid it.
	undone *result
	late   <-chan ext.Hazard
	// unverified has the calls without a receipt of all runs.
	unverified []unverifiedCall
}

// result is what one run has done.
type result struct {
	observed
	fault         fault
	err           error // of Flow.Run
	before, after snapshot
}

// all returns what has kept it from trying all faults.
func (k *check) all() error {
	k.t.Helper()
	if err := k.runClean(); err != nil {
		return err
	}
	if !slices.ContainsFunc(k.clean.points, func(p point) bool { return p.kind == call }) {
		k.t.Logf("txtest: saw no call to another service, so none is lost or repeated. It sees the unary calls that this " +
			"process makes with the transaction's context through client/http, client/grpc, client/connect or client/dubbo")
	}
	var succeeded []*result
	for _, f := range k.clean.faults() {
		if f.phaseTwoTwice && f.undoes() && (k.undone == nil || k.undone.fault.at != f.at) {
			continue // the undo does not even work once
		}
		r, err := k.try(f)
		switch {
		case err != nil:
			return err
		case r == nil:
		case r.err == nil, r.resumed && len(k.leftovers(r)) > 0:
			succeeded = append(succeeded, r)
		case k.report(r, k.leftovers(r)) && (f.undoes() || k.undone == nil || !k.undone.fault.undoes()):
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

// try runs the flow with a fault. The result is nil if that is skipped, or was not met.
func (k *check) try(f fault) (*result, error) {
	k.t.Helper()
	if k.skips(f.String()) {
		return nil, nil
	}
	r, err := k.runWith(f)
	if err != nil {
		return nil, fmt.Errorf("%v: %w", f, err)
	}
	if !r.injected {
		k.t.Logf("txtest: %v: not tested, because the run did not come to that", f)
		return nil, nil
	}
	return r, nil
}

// skips reports whether Flow.Skip leaves a check out, and logs that.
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

func (k *check) runClean() (err error) {
	if k.Run == nil || k.Reset == nil {
		return errors.New("set Flow.Run and Flow.Reset")
	}
	switch k.clean, err = k.run(fault{}, true); {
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

// runWith finds the fault's point by name, which holds when calls are concurrent. If the name does not come again,
// because a URL contains a generated id, it goes by position.
func (k *check) runWith(f fault) (*result, error) {
	r, err := k.run(f, true)
	if err != nil || r.injected || f.at.kind == "" {
		return r, err
	}
	f.byPosition = true
	return k.run(f, true)
}

// run runs the flow once, and waits for its phase two.
func (k *check) run(f fault, reset bool) (r *result, err error) {
	ctx, cancel := context.WithTimeout(k.t.Context(), k.Timeout)
	defer cancel()
	r = &result{fault: f}
	if r.before, err = k.prepare(ctx, reset); err != nil {
		return nil, err
	}
	k.c.injector.arm(f)
	r.err = k.Run(ctx)
	k.c.injector.releaseReply()
	err = k.c.settle(ctx)
	r.observed = k.c.injector.arm(fault{})
	k.unverified = append(k.unverified, r.unverified...)
	if err != nil {
		return nil, err
	}
	k.previous = r
	r.after, err = k.snapshot(ctx)
	return r, err
}

// prepare returns the data with which a run begins.
func (k *check) prepare(ctx context.Context, reset bool) (snapshot, error) {
	if err := k.c.settle(ctx); err != nil { // what the test has done before
		return nil, err
	}
	if reset {
		if err := k.Reset(xid.NewContext(ctx, "")); err != nil {
			return nil, fmt.Errorf("Flow.Reset: %w", err)
		}
		if err := k.c.settle(ctx); err != nil {
			return nil, err
		}
	}
	s, err := k.snapshot(ctx)
	if err != nil || k.previous == nil {
		return s, err
	}
	if left := notRestored(k.previous.before, k.previous.after, s); len(left) > 0 {
		return nil, fmt.Errorf("Flow.Reset does not restore the initial data; reset these, or list them in Flow.Ignore:%v", left)
	}
	return s, nil
}

// generatedColumns returns the columns in which a second clean run differs from the first. It is the last run, so a
// timestamp that is equal in both was equal in all between. It follows an undone run without a reset, so sequences have
// advanced as they do in a retry, even if Reset restarts them.
func (k *check) generatedColumns() (columns, error) {
	undone := k.undone
	var last *result
	var err error
	if undone != nil {
		if undone, err = k.runWith(undone.fault); err == nil && len(k.leftovers(undone)) == 0 {
			last, err = k.run(fault{}, false)
		}
	}
	// A flow may remember the undone attempt, and refuse or skip the next.
	if err == nil && (last == nil || last.err != nil || !slices.Equal(k.clean.footprint(), last.footprint())) {
		last, err = k.run(fault{}, true)
	}
	if err == nil {
		err = last.err
	}
	if err != nil {
		return nil, fmt.Errorf("second clean run: %w", err)
	}
	generated := differingColumns(k.clean.after, last.after)
	if d := compare(k.clean.after, last.after, generated); len(d) > 0 {
		return nil, fmt.Errorf("two clean runs have different results; make the flow repeatable, or use Flow.Ignore:%v", d)
	}
	return generated, nil
}

// leftovers returns what a run has changed, apart from modification times: an undo is a modification, too.
func (k *check) leftovers(r *result) differences {
	work := compare(k.clean.before, k.clean.after, nil)
	return slices.DeleteFunc(compare(r.before, r.after, nil), func(d difference) bool { return d.isModificationTime(work) })
}

// report returns whether the run has passed.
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

func (r *result) advice() string {
	const outside = "Look for a statement or call without the transaction's context, a pool that package datasource did not open, " +
		"or a cancel or compensation that does not undo everything. List what is meant to stay in Flow.Ignore."
	switch f := r.fault; {
	case f.phaseTwoTwice, f.repeats && f.at.kind != call:
		return "Confirms, cancels, steps and compensations must be idempotent: use TCC's fence, or the step's key."
	case r.err != nil:
		return outside
	case f.at.kind == reply:
		return "A call that is given up may still succeed. Set client.Config.Preset, and cancel the call's context before a fallback or a retry begins."
	case len(r.names) > 1:
		return "The flow ran several transactions, and a failed one may have left something, also in a variable. " + outside
	case f.repeats:
		return "Proxies and clients repeat calls. Set client.Config.Preset or tm.Config.Checked, or make the callee idempotent."
	}
	return "Look for an error that is ignored, or for a call that is retried without tm.Config.Checked."
}

// footprint lists the table and column of each change that the run has made, apart from timestamps.
func (r *result) footprint() (places []string) {
	for _, d := range compare(r.before, r.after, nil) {
		if !d.got.now {
			places = append(places, d.table+"."+d.column)
		}
	}
	slices.Sort(places)
	return places
}
