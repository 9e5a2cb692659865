package saga_test

import (
	"context"
	"database/sql"
	"log/slog"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/saga"
	"github.com/qiao-tx/qiao/saga/sagalog"
)

// deployment is a fleet whose replicas have the flows and the configuration that a test chooses. By default they have no
// coordinator.
type deployment struct {
	*fleet
	// memory replaces the fleet's database if it is not nil.
	memory      *sagalog.Memory
	config      saga.Config
	coordinated bool
	// logged collects the log messages of all replicas.
	logged lockedBuffer
	// attempts are the calls of steps and undos, guarded by fleet.mu.
	attempts []serviceCall
}

type serviceCall struct {
	saga.Call
	name string
	at   time.Time
}

// onSQLite runs a test with a fake clock.
func onSQLite(t *testing.T, test func(t *testing.T, d *deployment)) {
	synctest.Test(t, func(t *testing.T) { test(t, &deployment{fleet: newFleet(t)}) })
}

// onLocalStores runs a test with a fake clock, on SQLite and in memory.
func onLocalStores(t *testing.T, test func(t *testing.T, d *deployment)) {
	t.Run("sqlite", func(t *testing.T) { onSQLite(t, test) })
	t.Run("memory", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			f := &fleet{t: t, during: func(string) error { return nil }}
			test(t, &deployment{fleet: f, memory: sagalog.NewMemory()})
		})
	})
}

// onAllStores also runs the test on the database servers, where the clock is real.
func onAllStores(t *testing.T, test func(t *testing.T, d *deployment)) {
	onLocalStores(t, test)
	t.Run("servers", func(t *testing.T) {
		inEachServer(t, func(t *testing.T, f *fleet) {
			f.lease = time.Minute
			test(t, &deployment{fleet: f})
		})
	})
}

// instance is one replica of a deployment.
type instance struct {
	*saga.Engine
	d *deployment
	// store is nil if the deployment keeps its log in memory.
	store *sagalog.SQL
}

// statusCoordinator is the fleet's coordinator, extended with the query for a transaction's status. Like a real
// coordinator, it keeps a transaction committed when the saga is undone afterwards.
type statusCoordinator struct{ *replica }

func (c statusCoordinator) Status(_ context.Context, id string) (protocol.GlobalStatus, error) {
	return c.f.status(id), nil
}

func (c statusCoordinator) Report(ctx context.Context, id string, status protocol.GlobalStatus) (protocol.GlobalStatus, error) {
	if c.f.status(id) == protocol.StatusCommitted {
		return status, nil
	}
	return c.replica.Report(ctx, id, status)
}

// open starts a replica that has the flows and the fleet's state machine, and takes over from other replicas.
func (d *deployment) open(node string, flows ...saga.Registrable) *instance {
	t := d.t
	n := &instance{d: d}
	cfg := d.config
	cfg.Logger = slog.New(slog.NewTextHandler(&d.logged, nil))
	if d.memory == nil {
		db, err := sql.Open(d.driver, d.dsn)
		require.NoError(t, err)
		t.Cleanup(func() { require.NoError(t, db.Close()) })
		n.store, err = sagalog.OpenSQL(t.Context(), sagalog.Config{DB: db, Node: node, Lease: d.lease})
		require.NoError(t, err)
	}
	cfg.Store = n.log()
	if d.coordinated {
		cfg.Coordinator = statusCoordinator{&replica{f: d.fleet}}
	}
	var err error
	n.Engine, err = saga.Open(t.Context(), cfg)
	require.NoError(t, err)
	t.Cleanup(n.kill)

	require.NoError(t, n.Register(t.Context(), flows...))
	for _, name := range []string{"charge", "ship", "recall"} {
		require.NoError(t, n.Func("shop", name, d.action(name)))
	}
	require.NoError(t, n.Func("shop", "refund", d.undo("refund")))
	define(t, n.Engine, orderMachine)
	_, err = n.Recover(t.Context())
	require.NoError(t, err)
	return n
}

func (n *instance) log() sagalog.Store {
	if n.store == nil {
		return n.d.memory
	}
	return n.store
}

// kill stops a replica without releasing its sagas.
func (n *instance) kill() {
	if n.store != nil {
		require.NoError(n.d.t, n.store.Close())
	}
	stop(n.d.t, n.Engine)
}

// shutDown stops a replica gracefully.
func (n *instance) shutDown() {
	require.NoError(n.d.t, n.Close(n.d.t.Context()))
	n.kill()
}

// waysToStop are the two ways in which a process can end.
var waysToStop = map[string]func(*instance){"close": (*instance).shutDown, "kill": (*instance).kill}

func (n *instance) list(f saga.Filter) (all []saga.Summary) {
	for s, err := range n.List(n.d.t.Context(), f) {
		require.NoError(n.d.t, err)
		all = append(all, s)
	}
	return all
}

// summary returns the entry of a saga in the unfiltered list.
func (n *instance) summary(id string) saga.Summary {
	all := n.list(saga.Filter{})
	at := slices.IndexFunc(all, func(s saga.Summary) bool { return s.ID == id })
	require.GreaterOrEqual(n.d.t, at, 0, "saga %s is not listed", id)
	return all[at]
}

// begin starts a saga and returns its id. The business key may be empty.
func (n *instance) begin(flow *textFlow, key string) string {
	s, err := flow.Start(n.d.t.Context(), n.Engine, key, saga.StartOptions{BusinessKey: key})
	require.NoError(n.d.t, err)
	return s.ID
}

// result waits for the end of a saga, for a limited time.
func (n *instance) result(flow *textFlow, id string) (string, error) {
	ctx, cancel := context.WithTimeout(n.d.t.Context(), 3*time.Minute)
	defer cancel()
	return flow.Wait(ctx, n.Engine, id)
}

// succeeds checks the result of a saga.
func (n *instance) succeeds(flow *textFlow, id, want string) {
	n.d.t.Helper()
	got, err := n.result(flow, id)
	require.NoError(n.d.t, err)
	require.Equal(n.d.t, want, got)
}

// fails checks that a saga does not succeed, and returns it.
func (n *instance) fails(flow *textFlow, id string) *saga.Saga {
	n.d.t.Helper()
	_, err := n.result(flow, id)
	var failed *saga.FailedError
	require.ErrorAs(n.d.t, err, &failed)
	return failed.Saga
}

// textFlow is a saga whose input is its business key.
type textFlow = saga.Flow[string, string]

// action returns a step that records its call, and fails if fleet.during does.
func (d *deployment) action(name string) func(context.Context) (int, error) {
	return func(ctx context.Context) (int, error) {
		call, _ := saga.FromContext(ctx)
		d.mu.Lock()
		d.attempts = append(d.attempts, serviceCall{call, name, time.Now()})
		d.mu.Unlock()
		return 70, d.call(name)
	}
}

// undo is like action, for the undo of a step.
func (d *deployment) undo(name string) func(context.Context, int) error {
	return func(ctx context.Context, _ int) error {
		_, err := d.action(name)(ctx)
		return err
	}
}

func (d *deployment) callsOf(name string) []serviceCall {
	d.mu.Lock()
	defer d.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(d.attempts), func(c serviceCall) bool { return c.name != name })
}

// answer makes the services return these errors, one for each call. Later calls succeed.
func (d *deployment) answer(errs map[string][]error) {
	d.during = func(name string) error {
		if n := len(d.callsOf(name)); n <= len(errs[name]) {
			return errs[name][n-1]
		}
		return nil
	}
}

// outage returns the errors of a service that fails n times.
func outage(n int) []error { return slices.Repeat([]error{errDown}, n) }

// elapse advances the fake clock, and waits until the replicas are idle.
func elapse(d time.Duration) {
	time.Sleep(d)
	synctest.Wait()
}
