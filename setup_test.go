package qiao_test

import (
	"context"
	"database/sql"
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao"
	"github.com/qiao-tx/qiao/datasource"
	qiaopgx "github.com/qiao-tx/qiao/datasource/pgx"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/outbox"
	"github.com/qiao-tx/qiao/rm/tcc/fence"
	"github.com/qiao-tx/qiao/saga"
	"github.com/qiao-tx/qiao/server/servertest"
)

func noWork(context.Context, *sql.Tx, int) error { return nil }

func discard(context.Context, []outbox.Message) error { return nil }

// useEveryMode places an order that has a row, a TCC action and a message, which starts a saga. It creates only its own table.
func useEveryMode(t *testing.T, cfg qiao.DBConfig) {
	q := connect(t, qiao.Config{Addresses: []string{servertest.Start(t)}})
	db, err := q.OpenDBWith(t.Context(), cfg)
	require.NoError(t, err)
	useEveryModeIn(t, q, db)
}

func useEveryModeIn(t *testing.T, q *qiao.App, db *sql.DB) {
	ctx := t.Context()
	_, err := db.Exec("CREATE TABLE orders (id INT PRIMARY KEY)")
	require.NoError(t, err)

	events := make(chan string, 10)
	grant, err := fence.Setup(ctx, q, db, fence.Action[int]{Name: "grant", Try: noWork, Cancel: noWork,
		Confirm: func(context.Context, *sql.Tx, int) error {
			events <- "confirmed"
			return nil
		}})
	require.NoError(t, err)
	ship := saga.Code("ship", "1", func(c *saga.Context, order string) (int, error) {
		return saga.Step(c, "ship", func(context.Context) (int, error) {
			events <- "shipped " + order
			return 0, nil
		}, nil)
	})
	engine, err := saga.Setup(ctx, q, db, ship)
	require.NoError(t, err)
	inbox, err := outbox.SetupInbox(ctx, q, db, "shipping", time.Hour)
	require.NoError(t, err)
	out, err := outbox.Setup(ctx, q, db, func(ctx context.Context, messages []outbox.Message) error {
		_, err := ship.StartOnce(ctx, engine, messages[0].Key, messages[0].Key)
		return err
	})
	require.NoError(t, err)
	once, err := qiao.SetupOnce[int](ctx, q, db, "order")
	require.NoError(t, err)

	_, err = once.Run(ctx, "order-1", func(ctx context.Context) (int, error) {
		_, err := db.ExecContext(ctx, "INSERT INTO orders VALUES (1)")
		return 1, errors.Join(err, grant.Try(ctx, 5), out.Put(ctx, db, outbox.Message{Topic: "orders", Key: "order-1", Due: time.Now()}))
	})
	require.NoError(t, err)
	assert.ElementsMatch(t, []string{"confirmed", "shipped order-1"}, []string{<-events, <-events})
	applied, err := inbox.Apply(ctx, "m1", func(tx *sql.Tx) error {
		_, err := tx.ExecContext(ctx, "INSERT INTO orders VALUES (2)")
		return err
	})
	require.NoError(t, err)
	assert.True(t, applied)

	require.NoError(t, q.Close(ctx))
	_, err = outbox.Setup(ctx, q, db, discard)
	assert.ErrorContains(t, err, "closed")
}

func TestEveryModeStartsWithOneCall(t *testing.T) {
	forEachDatabase(t, func(t *testing.T, driver, dsn string) { useEveryMode(t, qiao.DBConfig{Driver: driver, DSN: dsn}) })
	t.Run("XA", func(t *testing.T) {
		useEveryMode(t, qiao.DBConfig{Driver: "mysql", DSN: testenv.MariaDB(t), Mode: datasource.XA})
	})
}

func TestEveryModeStartsOnANativePgxPool(t *testing.T) {
	dsn := testenv.PostgreSQL(t)
	plain, err := sql.Open("pgx", dsn)
	require.NoError(t, err)
	defer plain.Close()
	require.NoError(t, datasource.CreateUndoTable(t.Context(), plain, datasource.PostgreSQL))

	q := connect(t, qiao.Config{Addresses: []string{servertest.Start(t)}})
	pool, err := qiaopgx.Open(t.Context(), q.Client().RM(), qiao.DBConfig{DSN: dsn})
	require.NoError(t, err)
	defer pool.Close()
	useEveryModeIn(t, q, pool.DB())
}

func TestAnInboxDoesNotBlockARollback(t *testing.T) {
	q := connect(t, qiao.Config{Addresses: []string{servertest.Start(t)}})
	db, err := q.OpenDBWith(t.Context(), qiao.DBConfig{Driver: "sqlite", DSN: testenv.SQLite(t), LockWait: 50 * time.Millisecond})
	require.NoError(t, err)
	_, err = db.Exec("CREATE TABLE stock (id INT PRIMARY KEY, n INT)")
	require.NoError(t, err)
	inbox, err := outbox.SetupInbox(t.Context(), q, db, "stock", time.Hour)
	require.NoError(t, err)
	err = q.Run(t.Context(), "order", func(ctx context.Context) error {
		_, err := db.ExecContext(ctx, "INSERT INTO stock VALUES (1, 10)")
		require.NoError(t, err)
		_, err = inbox.Apply(t.Context(), "m1", func(tx *sql.Tx) error {
			_, err := tx.Exec("UPDATE stock SET n = n + 5 WHERE id = 1")
			return err
		})
		assert.ErrorIs(t, err, qiao.ErrLockConflict)
		return errDeclined
	})
	assert.Equal(t, errDeclined, err)
}

func TestSetupNeedsNoCoordinatorButTheAppsOwnDatabase(t *testing.T) {
	q := connect(t, qiao.Config{Addresses: []string{testenv.FreeAddress(t)}})
	setUp := func(db *sql.DB) []error {
		ctx := t.Context()
		_, tccErr := fence.Setup(ctx, q, db, fence.Action[int]{Name: "grant", Try: noWork, Confirm: noWork, Cancel: noWork})
		_, outboxErr := outbox.Setup(ctx, q, db, discard)
		_, sagaErr := saga.Setup(ctx, q, db)
		_, onceErr := qiao.SetupOnce[int](ctx, q, db, "order")
		return []error{tccErr, outboxErr, sagaErr, onceErr}
	}
	dsn := testenv.SQLite(t)
	plain, err := sql.Open("sqlite", dsn)
	require.NoError(t, err)
	defer plain.Close()
	for _, err := range setUp(plain) {
		assert.ErrorContains(t, err, "use its OpenDB")
	}
	other := connect(t, qiao.Config{Addresses: []string{testenv.FreeAddress(t)}})
	for _, err := range setUp(openOrders(t, other, "sqlite", dsn)) {
		assert.ErrorContains(t, err, "use its OpenDB")
	}
	own, err := datasource.Open(t.Context(), q.Client().RM(), datasource.Config{Driver: "sqlite", DSN: dsn})
	require.NoError(t, err)
	defer own.Close()
	assert.NoError(t, errors.Join(setUp(own)...))
	assert.NoError(t, q.Close(t.Context()))
}

// Two replicas on one machine must not fence each other off, and Close must let a running step finish its transaction.
func TestCloseFinishesAStepAndHandsItsSagaOver(t *testing.T) {
	coordinator, dsn := servertest.Start(t), testenv.SQLite(t)
	inStep, proceed := make(chan struct{}), make(chan struct{})
	replica := func() (*qiao.App, *saga.Engine, *saga.Flow[int, int]) {
		q := connect(t, qiao.Config{Addresses: []string{coordinator}})
		db, err := q.OpenDB(t.Context(), "sqlite", dsn)
		require.NoError(t, err)
		_, err = db.Exec("CREATE TABLE IF NOT EXISTS orders (id INT PRIMARY KEY)")
		require.NoError(t, err)
		flow := saga.Code("order", "1", func(c *saga.Context, _ int) (int, error) {
			_, err := saga.Step(c, "store", func(ctx context.Context) (int, error) {
				close(inStep)
				<-proceed
				return 0, q.Run(ctx, "store", func(ctx context.Context) error {
					_, err := db.ExecContext(ctx, "INSERT INTO orders VALUES (1)")
					return err
				})
			}, nil)
			if err != nil {
				return 0, err
			}
			return saga.Await[int](c, "paid", 0)
		})
		engine, err := saga.Setup(t.Context(), q, db, flow)
		require.NoError(t, err)
		return q, engine, flow
	}
	old, oldEngine, oldFlow := replica()
	_, engine, flow := replica()
	_, err := oldFlow.StartOnce(t.Context(), oldEngine, "order-1", 0)
	require.NoError(t, err)
	<-inStep
	closed := make(chan error)
	go func() { closed <- old.Close(t.Context()) }()
	require.Eventually(t, func() bool {
		_, err := oldFlow.Start(t.Context(), oldEngine, 0, saga.StartOptions{BusinessKey: "order-1"})
		return errors.Is(err, saga.ErrClosed)
	}, time.Minute, time.Millisecond)
	close(proceed)
	require.NoError(t, <-closed)

	require.NoError(t, engine.SignalByKey(t.Context(), "order-1", "paid", 42, saga.SignalOptions{}))
	started, err := flow.StartOnce(t.Context(), engine, "order-1", 0)
	require.NoError(t, err)
	paid, err := started.Wait(t.Context())
	require.NoError(t, err)
	assert.Equal(t, 42, paid)
}

func TestSetupContinuesAStateMachineWhoseFunctionsArePrepared(t *testing.T) {
	coordinator, dsn := servertest.Start(t), testenv.SQLite(t)
	start := func(ship func(context.Context) error) (*qiao.App, *saga.Engine) {
		q := connect(t, qiao.Config{Addresses: []string{coordinator}})
		db, err := q.OpenDB(t.Context(), "sqlite", dsn)
		require.NoError(t, err)
		engine, err := saga.SetupWith(t.Context(), q, db, saga.SetupConfig{Node: "orders", Prepare: func(e *saga.Engine) error {
			_, err := e.Define(t.Context(), []byte(`{"Name": "order", "StartState": "Ship", "RecoverStrategy": "Forward", "States": {
				"Ship": {"Type": "ServiceTask", "ServiceName": "carrier", "ServiceMethod": "ship", "Next": "Done"},
				"Done": {"Type": "Succeed"}}}`))
			return errors.Join(err, e.Func("carrier", "ship", ship))
		}})
		require.NoError(t, err)
		return q, engine
	}
	inStep := make(chan struct{})
	old, engine := start(func(ctx context.Context) error {
		close(inStep)
		<-ctx.Done()
		return ctx.Err()
	})
	_, err := engine.StartAsync(t.Context(), "order", nil, saga.StartOptions{})
	require.NoError(t, err)
	<-inStep
	impatient, cancel := context.WithTimeout(t.Context(), 200*time.Millisecond)
	defer cancel()
	require.Error(t, old.Close(impatient))

	var shipped atomic.Bool
	start(func(context.Context) error {
		shipped.Store(true)
		return nil
	})
	assert.True(t, shipped.Load(), "SetupWith returns when the interrupted machines have ended")
}
