package qiao_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao"
	"github.com/qiao-tx/qiao/internal/testing/syncbuf"
	"github.com/qiao-tx/qiao/outbox"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/rm/tcc"
	"github.com/qiao-tx/qiao/rm/tcc/fence"
	"github.com/qiao-tx/qiao/saga"
	"github.com/qiao-tx/qiao/saga/sagalog"
	"github.com/qiao-tx/qiao/server/servertest"
	"github.com/qiao-tx/qiao/tm"
)

// work is application code that runs in some mode. db is the mode's local transaction if it has one, and otherwise the
// pool.
type work func(ctx context.Context, db outbox.Execer) error

func nothing(context.Context, outbox.Execer) error { return nil }

// add returns work that adds amount to a row of the table account.
func add(row, amount int) work {
	return statement(fmt.Sprintf("UPDATE account SET n = n + %d WHERE id = %d", amount, row))
}

func statement(text string) work {
	return func(ctx context.Context, db outbox.Execer) error {
		_, err := db.ExecContext(ctx, text)
		return err
	}
}

// world is an application that uses every mode on one database.
type world struct {
	q           *qiao.App
	db          *sql.DB
	coordinator *servertest.Server
	log         syncbuf.Buffer
	fence       *fence.Fence
	outbox      *outbox.Outbox
	inbox       *outbox.Inbox
	// coordinated has saga.Config.Coordinator, and standalone does not.
	coordinated, standalone *saga.Engine
	lastID                  atomic.Int64
}

func newWorld(t *testing.T, cfg qiao.DBConfig) *world {
	ctx := t.Context()
	w := new(world)
	var err error
	w.coordinator, err = servertest.NewServer()
	require.NoError(t, err)
	t.Cleanup(func() { assert.NoError(t, w.coordinator.Close()) })
	logger := slog.New(slog.NewTextHandler(&w.log, nil))
	w.q = connect(t, qiao.Config{Addresses: []string{w.coordinator.Address}, Logger: logger})
	require.Eventually(t, w.q.Connected, time.Minute, time.Millisecond)

	plain, err := sql.Open(cfg.Driver, cfg.DSN)
	require.NoError(t, err)
	defer plain.Close()
	_, err = plain.Exec("CREATE TABLE account (id INT PRIMARY KEY, n INT NOT NULL)")
	require.NoError(t, err)
	w.db, err = w.q.OpenDBWith(ctx, cfg)
	require.NoError(t, err)

	require.NoError(t, fence.CreateTable(ctx, w.db, cfg.Driver))
	newFence := fence.New
	if cfg.Driver == "pgx" {
		newFence = fence.NewPostgreSQL
	}
	w.fence, err = newFence(w.db, "")
	require.NoError(t, err)

	openEngine := func(cfg saga.Config) *saga.Engine {
		cfg.Store = sagalog.NewMemory()
		cfg.Logger = logger
		engine, err := saga.Open(ctx, cfg)
		require.NoError(t, err)
		t.Cleanup(func() { assert.NoError(t, engine.Close(context.Background())) })
		return engine
	}
	w.coordinated = openEngine(saga.Config{Coordinator: w.q.Client().Saga()})
	w.standalone = openEngine(saga.Config{})
	return w
}

func (w *world) openMessageTables(t *testing.T, driver string) {
	ctx := t.Context()
	require.NoError(t, outbox.CreateTables(ctx, w.db, driver))
	require.NoError(t, outbox.CreateInboxTable(ctx, w.db, driver))
	var err error
	w.outbox, err = outbox.Open(ctx, w.db, driver)
	require.NoError(t, err)
	w.inbox, err = outbox.OpenInbox(ctx, w.db, driver, "shop")
	require.NoError(t, err)
}

func (w *world) newName() string { return fmt.Sprint("n", w.lastID.Add(1)) }

func (w *world) setUp(t *testing.T, statements ...string) {
	for _, text := range statements {
		require.NoError(t, statement(text)(qiao.AllowLocal(t.Context()), w.db))
	}
}

func (w *world) newRow(t *testing.T) int {
	row := int(w.lastID.Add(1))
	w.setUp(t, fmt.Sprintf("INSERT INTO account VALUES (%d, 0)", row))
	return row
}

func (w *world) number(t *testing.T, format string, args ...any) (n int) {
	require.NoError(t, w.db.QueryRow(fmt.Sprintf(format, args...)).Scan(&n))
	return n
}

func (w *world) balance(t *testing.T, row int) int {
	return w.number(t, "SELECT n FROM account WHERE id = %d", row)
}

// hold runs change in a global transaction that stays open. The returned function checks that it can roll back.
func (w *world) hold(t *testing.T, change work) (rollBack func()) {
	tx, err := w.q.Client().TM().Begin(t.Context(), tm.Options{Name: "holder"})
	require.NoError(t, err)
	require.NoError(t, change(xid.NewContext(t.Context(), tx.XID()), w.db))
	return func() {
		assert.NoError(t, tx.Rollback(t.Context()))
		status, err := w.q.Client().TM().Wait(t.Context(), tx.XID())
		assert.NoError(t, err)
		assert.Equal(t, protocol.StatusRollbacked, status)
	}
}

// run returns work that does the parts in one Run.
func (w *world) run(parts ...work) work {
	return func(ctx context.Context, _ outbox.Execer) error {
		return w.q.Run(ctx, "run", func(ctx context.Context) error { return sequence(parts...)(ctx, w.db) })
	}
}

// localTx returns work that does the parts in one local transaction.
func (w *world) localTx(parts ...work) work {
	return func(ctx context.Context, db outbox.Execer) error {
		if _, open := db.(*sql.Tx); open {
			return sequence(parts...)(ctx, db)
		}
		tx, err := w.db.BeginTx(ctx, nil)
		if err != nil {
			return err
		}
		defer func() { _ = tx.Rollback() }()
		if err := sequence(parts...)(ctx, tx); err != nil {
			return err
		}
		return tx.Commit()
	}
}

func sequence(parts ...work) work {
	return func(ctx context.Context, db outbox.Execer) error {
		for _, part := range parts {
			if err := part(ctx, db); err != nil {
				return err
			}
		}
		return nil
	}
}

func decline(context.Context, outbox.Execer) error { return errDeclined }

// remote returns work that calls handler over HTTP, and returns the handler's own error.
func (w *world) remote(handler work) work {
	return func(ctx context.Context, _ outbox.Execer) error {
		result := make(chan error, 1)
		server := httptest.NewServer(w.q.Middleware(http.HandlerFunc(func(reply http.ResponseWriter, r *http.Request) {
			err := handler(r.Context(), w.db)
			result <- err
			if err != nil {
				reply.WriteHeader(http.StatusConflict)
			}
		})))
		defer server.Close()
		request, err := http.NewRequestWithContext(ctx, http.MethodPost, server.URL, nil)
		if err != nil {
			return err
		}
		reply, err := w.q.Transport(server.Client().Transport).RoundTrip(request)
		if err != nil {
			return err
		}
		return errors.Join(reply.Body.Close(), <-result)
	}
}

// codeSaga returns work that runs a saga in code: the step do, whose compensation is undo, and then the step last.
func (w *world) codeSaga(engine *saga.Engine, do, undo, last work) work {
	step := func(body work) func(context.Context) (int, error) {
		return func(ctx context.Context) (int, error) {
			if err := body(ctx, w.db); err != nil {
				return 0, saga.NotDone(err)
			}
			return 0, nil
		}
	}
	return func(ctx context.Context, _ outbox.Execer) error {
		flow := saga.Code(w.newName(), "1", func(c *saga.Context, _ int) (int, error) {
			if _, err := saga.Step(c, "do", step(do), func(ctx context.Context, _ int) error { return undo(ctx, w.db) }); err != nil {
				return 0, err
			}
			return saga.Step(c, "last", step(last), nil)
		})
		if err := engine.Register(ctx, flow); err != nil {
			return err
		}
		_, err := flow.Run(ctx, engine, 0, saga.StartOptions{})
		return err
	}
}

const machineJSON = `{"Name": %[1]q, "Version": "1", "StartState": "Do", "States": {
	"Do": {"Type": "ServiceTask", "ServiceName": %[1]q, "ServiceMethod": "do", "CompensateState": "Undo", "Next": "Last",
		"Status": {"$Exception{java.lang.Throwable}": "FA", "true": "SU"},
		"Catch": [{"Exceptions": ["java.lang.Throwable"], "Next": "Trigger"}]},
	"Last": {"Type": "ServiceTask", "ServiceName": %[1]q, "ServiceMethod": "last", "Next": "Done",
		"Catch": [{"Exceptions": ["java.lang.Throwable"], "Next": "Trigger"}]},
	"Undo": {"Type": "ServiceTask", "ServiceName": %[1]q, "ServiceMethod": "undo"},
	"Trigger": {"Type": "CompensationTrigger", "Next": "Failed"},
	"Failed": {"Type": "Fail", "ErrorCode": "UNDONE", "Message": "undone"},
	"Done": {"Type": "Succeed"}}}`

// machineSaga is like codeSaga, for a state machine.
func (w *world) machineSaga(engine *saga.Engine, do, undo, last work) work {
	return func(ctx context.Context, _ outbox.Execer) error {
		name := w.newName()
		for method, body := range map[string]work{"do": do, "undo": undo, "last": last} {
			if err := engine.Func(name, method, func(ctx context.Context) error { return body(ctx, w.db) }); err != nil {
				return err
			}
		}
		if _, err := engine.Define(ctx, fmt.Appendf(nil, machineJSON, name)); err != nil {
			return err
		}
		_, err := engine.Start(ctx, name, nil, saga.StartOptions{})
		return err
	}
}

// inStep runs body as a step of a saga with a coordinator, and returns its error.
func (w *world) inStep(t *testing.T, body work) error {
	var result outcome
	_ = w.codeSaga(w.coordinated, result.record(body), nothing, nothing)(t.Context(), w.db)
	return result.get(t)
}

// action returns a TCC action of the three functions.
func (w *world) action(fenced bool, try, confirm, cancel work) tcc.Action[int] {
	if fenced {
		adapt := func(body work) func(context.Context, *sql.Tx, int) error {
			return func(ctx context.Context, tx *sql.Tx, _ int) error { return body(ctx, tx) }
		}
		return fence.Guard(w.fence, fence.Action[int]{Name: w.newName(), Try: adapt(try), Confirm: adapt(confirm), Cancel: adapt(cancel)})
	}
	adapt := func(body work) func(context.Context, int) error {
		return func(ctx context.Context, _ int) error { return body(ctx, w.db) }
	}
	return tcc.Action[int]{Name: w.newName(), Try: adapt(try), Confirm: adapt(confirm), Cancel: adapt(cancel)}
}

// try returns work that registers the action and calls its try.
func (w *world) try(a tcc.Action[int]) work {
	return func(ctx context.Context, _ outbox.Execer) error {
		handle, err := tcc.Register(ctx, w.q.Client().RM(), a)
		if err != nil {
			return err
		}
		return handle.Try(ctx, 0)
	}
}

// outcome keeps the first error of work that runs on another goroutine.
type outcome struct {
	mu  sync.Mutex
	ran bool
	err error
}

func (o *outcome) set(err error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.ran = true
	if o.err == nil {
		o.err = err
	}
}

func (o *outcome) get(t *testing.T) error {
	o.mu.Lock()
	defer o.mu.Unlock()
	require.True(t, o.ran, "the work has not run")
	return o.err
}

func (o *outcome) record(body work) work {
	return func(ctx context.Context, db outbox.Execer) error {
		err := body(ctx, db)
		o.set(err)
		return err
	}
}

// absorb is like record, but reports success, so that nothing retries the work.
func (o *outcome) absorb(body work) work {
	return func(ctx context.Context, db outbox.Execer) error {
		o.set(body(ctx, db))
		return nil
	}
}
