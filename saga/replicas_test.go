package saga_test

import (
	"bytes"
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/rm"
	"github.com/qiao-tx/qiao/saga"
	"github.com/qiao-tx/qiao/saga/sagalog"
)

// fleet is an application whose replicas share a log and a coordinator. Its orders are charged, wait for the signal
// "packed" if they are sagas in code, and are shipped.
type fleet struct {
	t           *testing.T
	driver, dsn string
	// db is the operator's own connection.
	db      *sql.DB
	lease   time.Duration
	timeout time.Duration
	// during is called inside each service call. If it returns an error, the service fails with that error.
	during func(call string) error
	// away makes the coordinator fail all reports.
	away atomic.Bool
	// branchReports is the error that the coordinator returns for a branch report.
	branchReports error

	mu       sync.Mutex
	calls    []string
	reported map[string]protocol.GlobalStatus
	ids      int64
}

const orderMachine = `{"Name": "order", "StartState": "Charge", "Version": "1", "States": {
  "Charge": {"Type": "ServiceTask", "ServiceName": "shop", "ServiceMethod": "charge", "Output": {"paid": "$.#root"},
    "CompensateState": "Refund", "Next": "Ship"},
  "Refund": {"Type": "ServiceTask", "ServiceName": "shop", "ServiceMethod": "refund", "Input": ["$.[paid]"]},
  "Ship": {"Type": "ServiceTask", "ServiceName": "shop", "ServiceMethod": "ship", "CompensateState": "Recall"},
  "Recall": {"Type": "ServiceTask", "ServiceName": "shop", "ServiceMethod": "recall"}}}`

func newFleet(t *testing.T) *fleet {
	return newFleetOn(t, "sqlite", testenv.SQLite(t))
}

func newFleetOn(t *testing.T, driver, dsn string) *fleet {
	db, err := sql.Open(driver, dsn)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, db.Close()) })
	require.NoError(t, sagalog.CreateTables(t.Context(), db))
	return &fleet{t: t, driver: driver, dsn: dsn, db: db, timeout: 48 * time.Hour, reported: map[string]protocol.GlobalStatus{},
		during: func(string) error { return nil }}
}

func (f *fleet) call(name string) error {
	f.mu.Lock()
	f.calls = append(f.calls, name)
	f.mu.Unlock()
	return f.during(name)
}

func (f *fleet) called() []string {
	f.mu.Lock()
	defer f.mu.Unlock()
	return slices.Clone(f.calls)
}

// status returns the status that was last reported to the coordinator for a saga.
func (f *fleet) status(id string) protocol.GlobalStatus {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.reported[id]
}

// ownerRows counts the running sagas and the notices.
func (f *fleet) ownerRows() (n int) {
	require.NoError(f.t, f.db.QueryRow("SELECT COUNT(*) FROM qiao_saga_owner").Scan(&n))
	return n
}

// replica is one process of a fleet.
type replica struct {
	*saga.Engine
	saga.Coordinator
	f     *fleet
	db    *sql.DB
	store *sagalog.SQL
	tap   *tap
	order *saga.Flow[bool, int]
	// phaseTwo receives the coordinator's phase-two requests.
	phaseTwo rm.Resource
	logged   lockedBuffer
}

func (f *fleet) open(node string) *replica {
	t := f.t
	r := &replica{f: f, tap: &tap{driver: f.db.Driver(), dsn: f.dsn}}
	r.db = sql.OpenDB(r.tap)
	var err error
	r.store, err = sagalog.OpenSQL(t.Context(), sagalog.Config{DB: r.db, Node: node, Lease: f.lease})
	require.NoError(t, err)
	r.Engine, err = saga.Open(t.Context(), saga.Config{Store: r.store, Coordinator: r, Logger: slog.New(slog.NewTextHandler(&r.logged, nil))})
	require.NoError(t, err)
	t.Cleanup(r.kill)

	charge := func(context.Context) (int, error) { return 70, f.call("charge") }
	refund := func(_ context.Context, paid int) error { return f.call(fmt.Sprint("refund ", paid)) }
	ship := func(context.Context) (int, error) { return 0, f.call("ship") }
	recall := func(context.Context, int) error { return f.call("recall") }
	r.order = saga.Code("order", "1", func(c *saga.Context, waits bool) (int, error) {
		if _, err := saga.Step(c, "charge", charge, refund); err != nil {
			return 0, err
		}
		if waits {
			if _, err := saga.Await[int](c, "packed", 0); err != nil {
				return 0, err
			}
		}
		return saga.Step(c, "ship", ship, recall)
	})
	r.order.Timeout = f.timeout
	require.NoError(t, r.Register(t.Context(), r.order))
	for name, fn := range map[string]any{"charge": charge, "refund": refund, "ship": ship, "recall": recall} {
		require.NoError(t, r.Func("shop", name, fn))
	}
	define(t, r.Engine, orderMachine)
	return r
}

// kill stops a replica without releasing its sagas.
func (r *replica) kill() {
	require.NoError(r.f.t, r.store.Close())
	require.NoError(r.f.t, r.db.Close())
	now, cancel := context.WithCancel(context.Background())
	cancel()
	_ = r.Engine.Close(now)
}

// starts holds a function for each kind of engine, which starts an order that does not wait for a signal.
var starts = map[string]func(context.Context, *replica, saga.StartOptions) (string, error){
	"code": func(ctx context.Context, r *replica, o saga.StartOptions) (string, error) {
		s, err := r.order.Start(ctx, r.Engine, false, o)
		if err != nil {
			return "", err
		}
		return s.ID, nil
	},
	"machine": func(ctx context.Context, r *replica, o saga.StartOptions) (string, error) {
		s, err := r.StartAsync(ctx, "order", nil, o)
		if err != nil {
			return "", err
		}
		return s.ID, nil
	},
}

func (r *replica) start(engine string) string {
	id, err := starts[engine](r.f.t.Context(), r, saga.StartOptions{})
	require.NoError(r.f.t, err)
	return id
}

func (r *replica) startWaiting() string {
	s, err := r.order.Start(r.f.t.Context(), r.Engine, true, saga.StartOptions{})
	require.NoError(r.f.t, err)
	return s.ID
}

// rollBack sends the coordinator's rollback request for a transaction with the given status.
func (r *replica) rollBack(id string, status protocol.GlobalStatus) error {
	_, err := r.phaseTwo.Rollback(r.f.t.Context(), rm.Branch{XID: id, ID: protocol.WholeSaga, ApplicationData: status.String()})
	return err
}

// commit sends the coordinator's request to continue a saga.
func (r *replica) commit(ctx context.Context, id string) (protocol.BranchStatus, error) {
	return r.phaseTwo.Commit(ctx, rm.Branch{XID: id, ID: protocol.WholeSaga})
}

func (r *replica) Identity() (application, group string) { return "shop", "default" }

func (r *replica) RegisterResource(_ context.Context, resource rm.Resource) error {
	r.phaseTwo = resource
	return nil
}

func (r *replica) Begin(ctx context.Context, _ string, _ time.Duration) (string, error) {
	id, err := r.RegisterBranch(ctx, rm.Registration{})
	return fmt.Sprint("tc:8091:", id), err
}

func (r *replica) RegisterBranch(context.Context, rm.Registration) (int64, error) {
	r.f.mu.Lock()
	defer r.f.mu.Unlock()
	r.f.ids++
	return r.f.ids, nil
}

func (r *replica) ReportBranch(context.Context, rm.Report) error { return r.f.branchReports }

func (r *replica) Report(_ context.Context, id string, status protocol.GlobalStatus) (protocol.GlobalStatus, error) {
	if r.f.away.Load() {
		return 0, errors.New("the coordinator is away")
	}
	r.f.mu.Lock()
	defer r.f.mu.Unlock()
	r.f.reported[id] = status
	return status, nil
}

type lockedBuffer struct {
	mu   sync.Mutex
	text bytes.Buffer
}

func (b *lockedBuffer) Write(p []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.text.Write(p)
}

func (b *lockedBuffer) count(text string) int {
	b.mu.Lock()
	defer b.mu.Unlock()
	return strings.Count(b.text.String(), text)
}

// tap is a connector that lets a test intercept statements without parameters, such as COMMIT, and count queries.
type tap struct {
	driver  driver.Driver
	dsn     string
	before  atomic.Pointer[func(statement string)]
	queries atomic.Int64
}

func (p *tap) Driver() driver.Driver { return p.driver }

func (p *tap) Connect(context.Context) (driver.Conn, error) {
	c, err := p.driver.Open(p.dsn)
	return tappedConn{c, p}, err
}

func (p *tap) watch(f func(statement string)) { p.before.Store(&f) }

func (p *tap) see(statement string) {
	if f := p.before.Load(); f != nil {
		(*f)(statement)
	}
}

type tappedConn struct {
	driver.Conn
	tap *tap
}

func (c tappedConn) ExecContext(ctx context.Context, text string, args []driver.NamedValue) (driver.Result, error) {
	c.tap.see(text)
	return c.Conn.(driver.ExecerContext).ExecContext(ctx, text, args)
}

func (c tappedConn) QueryContext(ctx context.Context, text string, args []driver.NamedValue) (driver.Rows, error) {
	c.tap.queries.Add(1)
	c.tap.see(text)
	return c.Conn.(driver.QueryerContext).QueryContext(ctx, text, args)
}
