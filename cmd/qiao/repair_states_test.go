package main

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"log/slog"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/client"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/rm"
	"github.com/qiao-tx/qiao/rm/action"
	"github.com/qiao-tx/qiao/rm/compensation"
	"github.com/qiao-tx/qiao/rm/tcc"
	"github.com/qiao-tx/qiao/rm/tcc/fence"
	"github.com/qiao-tx/qiao/saga"
	"github.com/qiao-tx/qiao/saga/sagalog"
	"github.com/qiao-tx/qiao/server/operator"
	"github.com/qiao-tx/qiao/tm"
)

// stuckState describes one way in which a transaction gets stuck. TestAnOperatorEndsWhatHangs covers the cases of AT.
type stuckState struct {
	name string
	// serve starts the service. The returned function begins the transaction, and returns its XID.
	serve func(*repair) (begin func() string)
	// broken is the name of the call that fails. books is the expected ledger at the end. shown is text that "qiao tx
	// show" must print.
	broken, books, shown string
	// back means that the transaction rolls back. nested means that the saga calls a nested state machine. final means
	// that the error is not retryable. restarts means that the transaction can be repaired while its service is down.
	back, nested, final, restarts bool
}

const (
	shipped  = "reserve, charge, ship"
	refunded = "reserve, charge, refund, release"
)

var stuckStates = []stuckState{
	{name: "code", serve: (*repair).code, broken: "charge", books: shipped + " ch_1", shown: "charge (failed)"},
	{name: "code, undo", serve: (*repair).code, back: true, broken: "refund", books: refunded, shown: "charge (done; undoing it fails)"},
	{name: "nested code", serve: (*repair).code, nested: true, broken: "charge", books: shipped + " ch_1"},
	{name: "nested code, undo", serve: (*repair).code, nested: true, back: true, broken: "refund", books: refunded},
	{name: "machine", serve: (*repair).machine, broken: "charge", books: shipped},
	{name: "machine, last state", serve: (*repair).machine, broken: "ship", books: shipped},
	{name: "machine, undo", serve: (*repair).machine, back: true, broken: "refund", books: "reserve, charge, recall, refund, release", shown: "charge (done; undoing it fails)"},
	{name: "machine, undo in doubt", serve: (*repair).machine, back: true, broken: "recall", books: "reserve, charge, recall, refund, release", shown: "ship (in doubt; undoing it fails)"},
	{name: "nested machine", serve: (*repair).machine, nested: true, broken: "charge", books: "reserve, charge"},
	{name: "nested machine, undo", serve: (*repair).machine, nested: true, back: true, broken: "refund", books: "reserve, charge, recall, refund, release"},
	{name: "confirm", serve: (*repair).tcc, restarts: true, broken: "confirm", books: "try, confirm", shown: `"order-17"`},
	{name: "cancel", serve: (*repair).tcc, restarts: true, back: true, broken: "cancel", books: "try, cancel"},
	{name: "unretryable confirm", serve: (*repair).tcc, restarts: true, final: true, broken: "confirm", books: "try, confirm"},
	{name: "fenced cancel", serve: (*repair).fenced, back: true, broken: "cancel", books: "try, cancel"},
	{name: "compensable call", serve: (*repair).compensable, restarts: true, back: true, broken: "refund", books: "charge, refund"},
	{name: "XA commit", serve: (*repair).xa, broken: "Commit", books: "Commit"},
	{name: "XA rollback", serve: (*repair).xa, back: true, broken: "Roll back", books: "Roll back"},
}

// repair holds the state of one test run, in which an operator repairs a stuckState.
type repair struct {
	*operatorFixture
	stuckState
	p                *provider
	application, xid string
	client           *client.Client
}

var errNoCourier = errors.New("no courier")

func (r *repair) connect() {
	c, err := client.Open(r.Context(), client.Config{
		Addresses: []string{r.server.address}, ApplicationID: r.application, Logger: slog.New(slog.DiscardHandler),
	})
	require.NoError(r.T, err)
	r.Cleanup(func() { _ = c.Close(r.Context()) })
	r.client = c
}

func (r *repair) engine() *saga.Engine {
	e, err := saga.Open(r.Context(), saga.Config{
		Store: sagalog.NewMemory(), Coordinator: r.client.Saga(), Logger: slog.New(slog.DiscardHandler),
		ErrorNames: map[string]error{"NoCourier": errNoCourier},
	})
	require.NoError(r.T, err)
	r.Cleanup(func() { _ = e.Close(r.Context()) })
	return e
}

// calls returns a function that calls the provider. It serves as a saga step, or as a phase of a TCC action.
func (r *repair) calls(name string) func(context.Context, string) error {
	return func(ctx context.Context, _ string) error {
		if r.back && strings.HasPrefix(name, "ship") {
			return errNoCourier
		}
		call, _ := saga.FromContext(ctx)
		if b, ok := action.BranchFrom(ctx); ok {
			call.Key = fmt.Sprintf("xid %s, branch %d", b.XID, b.ID)
		}
		if r.final {
			return tcc.Unretryable(r.p.call(name, call.Key))
		}
		return r.p.call(name, call.Key)
	}
}

type receipt struct{ ID string }

func (r *repair) step(c *saga.Context, do, undo string) (receipt, error) {
	return saga.Step(c, do, func(ctx context.Context) (receipt, error) { return receipt{"ch_1"}, saga.NotDone(r.calls(do)(ctx, "")) },
		func(ctx context.Context, _ receipt) error { return r.calls(undo)(ctx, "") })
}

func (r *repair) code() func() string {
	pay := func(c *saga.Context, _ string) (receipt, error) {
		paid, err := r.step(c, "charge", "refund")
		return paid, saga.Halt(err)
	}
	inner := saga.Code("pay", "1", pay)
	if r.nested {
		pay = inner.Call
	}
	return r.flow(func(c *saga.Context, order string) (receipt, error) {
		_, _ = r.step(c, "reserve", "release")
		paid, err := pay(c, order)
		if err != nil {
			return paid, saga.Halt(err)
		}
		return r.step(c, "ship "+paid.ID, "recall")
	}, inner)
}

func (r *repair) flow(f func(*saga.Context, string) (receipt, error), others ...saga.Registrable) func() string {
	e := r.engine()
	order := saga.Code("order", "1", f)
	require.NoError(r.T, e.Register(r.Context(), append(others, order)...))
	return func() string {
		s, err := order.Start(r.Context(), e, "order-17", saga.StartOptions{})
		require.NoError(r.T, err)
		return s.ID
	}
}

func (r *repair) machine() func() string {
	e := r.engine()
	task := func(name, more string) string {
		require.NoError(r.T, e.Func("shop", name, r.calls(name)))
		return fmt.Sprintf(`%q: {"Type": "ServiceTask", "ServiceName": "shop", "ServiceMethod": %[1]q, "Input": ["$.[order]"] %s},`, name, more)
	}
	pair := func(do, undo, next string) string {
		return task(undo, "") + task(do, fmt.Sprintf(`, "CompensateState": %q, "Next": %q,
			"Catch": [{"Exceptions": ["NoCourier"], "Next": "Back"}]`, undo, next))
	}
	define := func(name, start, states string) {
		_, err := e.Define(r.Context(), fmt.Appendf(nil, `{"Name": %q, "StartState": %q, "States": {%s "End": {"Type": "Succeed"},
			"Back": {"Type": "CompensationTrigger", "Next": "Failed"}, "Failed": {"Type": "Fail"}}}`, name, start, states))
		require.NoError(r.T, err)
	}
	charge := `"charge": {"Type": "SubStateMachine", "StateMachineName": "pay", "Input": [{"order": "$.[order]"}], "Next": "ship"},`
	if !r.back { // a state machine does not stop automatically when a nested machine fails
		charge = strings.Replace(charge, `"ship"`, `"End"`, 1)
	}
	if r.nested {
		define("pay", "charge", pair("charge", "refund", "End"))
	} else {
		charge = pair("charge", "refund", "ship")
	}
	define("order", "reserve", pair("reserve", "release", "charge")+charge+pair("ship", "recall", "End"))
	return func() string {
		s, err := e.Start(r.Context(), "order", map[string]any{"order": "order-17"}, saga.StartOptions{})
		require.ErrorAs(r.T, err, new(*saga.FailedError))
		return s.ID
	}
}

func (r *repair) global(phaseOne func(context.Context, string) error) func() string {
	return func() (x string) {
		_ = r.client.TM().Run(r.Context(), tm.Options{Name: "order"}, func(ctx context.Context) error {
			require.NoError(r.T, phaseOne(ctx, "order-17"))
			x = xid.FromContext(ctx)
			if r.back {
				return errNoCourier
			}
			return nil
		})
		return x
	}
}

func (r *repair) tcc() func() string {
	a, err := tcc.Register(r.Context(), r.client.RM(), tcc.Action[string]{
		Name: r.application, Try: r.calls("try"), Confirm: r.calls("confirm"), Cancel: r.calls("cancel"),
	})
	require.NoError(r.T, err)
	return r.global(a.Try)
}

func (r *repair) fenced() func() string {
	var err error
	r.plain, err = sql.Open("sqlite", filepath.Join(r.TempDir(), "fence.db"))
	require.NoError(r.T, err)
	r.Cleanup(func() { _ = r.plain.Close() })
	require.NoError(r.T, fence.CreateTable(r.Context(), r.plain, "sqlite"))
	f, err := fence.New(r.plain, "")
	require.NoError(r.T, err)
	calls := func(name string) func(context.Context, *sql.Tx, string) error {
		return func(ctx context.Context, _ *sql.Tx, order string) error { return r.calls(name)(ctx, order) }
	}
	a, err := tcc.Register(r.Context(), r.client.RM(), fence.Guard(f, fence.Action[string]{
		Name: r.application, Try: calls("try"), Confirm: calls("confirm"), Cancel: calls("cancel"),
	}))
	require.NoError(r.T, err)
	return r.global(a.Try)
}

func (r *repair) compensable() func() string {
	a, err := compensation.Register(r.Context(), r.client.RM(), compensation.Action[string, bool]{
		Name: r.application, Compensate: r.calls("refund"),
		Call: func(ctx context.Context, order string) (bool, error) { return true, r.calls("charge")(ctx, order) },
	})
	require.NoError(r.T, err)
	return r.global(func(ctx context.Context, order string) error {
		_, err := a.Call(ctx, order)
		return err
	})
}

func (r *repair) xa() func() string {
	require.NoError(r.T, r.client.RM().RegisterResource(r.Context(), prepared{r}))
	return r.global(func(ctx context.Context, _ string) error {
		_, err := r.client.RM().RegisterBranch(ctx, rm.Registration{XID: xid.FromContext(ctx), Type: protocol.TypeXA, ResourceID: r.application})
		return err
	})
}

// prepared is a fake database with a prepared XA branch.
type prepared struct{ r *repair }

func (p prepared) ID() string                      { return p.r.application }
func (p prepared) BranchType() protocol.BranchType { return protocol.TypeXA }

func (p prepared) Commit(context.Context, rm.Branch) (protocol.BranchStatus, error) {
	return protocol.BranchPhaseTwoCommitted, p.end("Commit")
}

func (p prepared) Rollback(context.Context, rm.Branch) (protocol.BranchStatus, error) {
	return protocol.BranchPhaseTwoRollbacked, p.end("Roll back")
}

func (p prepared) end(how string) error {
	gone := false
	if p.r.p.with(func() { gone = p.r.p.booked[how] }); gone {
		return nil
	}
	return p.r.p.call(how, "")
}

func TestWhatASagaInCodeReports(t *testing.T) {
	t.Parallel()
	server := startServerProcess(t, t.TempDir())
	start := func(name string, f func(*repair, *saga.Context) (receipt, error)) *repair {
		r := &repair{operatorFixture: &operatorFixture{T: t, server: server}, application: name, p: &provider{broken: "charge", booked: map[string]bool{}}}
		r.connect()
		r.xid = r.flow(func(c *saga.Context, _ string) (receipt, error) { return f(r, c) })()
		return r
	}
	stopped := func(r *repair) *operator.Details {
		r.await(func(d *operator.Details) bool { return d.Reason != "" })
		r.run("tx", "stop", r.xid, "--reason", "incident")
		d := r.await(func(d *operator.Details) bool { return !d.InFlight })
		return &d
	}
	r := start("waits", func(r *repair, c *saga.Context) (receipt, error) {
		_, _ = r.step(c, "reserve", "release")
		return saga.Await[receipt](c, "paid", 10*time.Minute)
	})
	r.await(func(d *operator.Details) bool { return d.Awaits != "" })
	require.Regexp(t, `(?s)waits for +the signal paid\n.*reserve \(passed\)`, r.run("tx", "show", r.xid))

	r = start("has acted on the failure", func(r *repair, c *saga.Context) (receipt, error) {
		paid, err := r.step(c, "charge", "refund")
		_, _ = r.step(c, "apologize", "retract")
		return paid, saga.Halt(err)
	})
	d := stopped(r)
	require.Len(t, d.Actions, 1, "it can only be undone")
	require.Contains(t, r.run(offerArguments(offered(d, operator.Rollback), "")...), "Rollbacked")

	r = start("waits after the step", func(r *repair, c *saga.Context) (receipt, error) {
		if paid, err := r.step(c, "charge", "refund"); err != nil {
			return paid, saga.Halt(err)
		}
		return saga.Await[receipt](c, "delivered", 10*time.Minute)
	})
	require.Contains(t, r.run(offerArguments(offered(stopped(r), operator.Resolve), "{}")...), "its step is resolved")

	r = start("fails twice", func(r *repair, c *saga.Context) (receipt, error) {
		paid, err := r.step(c, "charge", "refund")
		if err != nil {
			return paid, saga.Halt(err)
		}
		paid, err = r.step(c, "charge", "refund")
		return paid, saga.Halt(err)
	})
	d = stopped(r)
	require.Contains(t, r.run(offerArguments(offered(d, operator.Resolve), "{}")...), " CommitRetrying", "the next step is retried")
}
