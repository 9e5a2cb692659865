package saga_test

import (
	"context"
	"database/sql"
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/client"
	"github.com/qiao-tx/qiao/datasource"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/saga"
	"github.com/qiao-tx/qiao/saga/machine"
	"github.com/qiao-tx/qiao/saga/sagalog"
	"github.com/qiao-tx/qiao/server/operator"
	"github.com/qiao-tx/qiao/server/servertest"
)

// If a state writes through an AT data source, only the state's compensation undoes the write. The write does not
// become an AT branch, and holds no global row lock.
func TestStatesOnAnATDatabase(t *testing.T) {
	c, err := client.Open(t.Context(), client.Config{Addresses: []string{servertest.Start(t)}, ApplicationID: "mixed"})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, c.Close(context.Background())) })
	dsn := testenv.SQLite(t)
	plain, err := sql.Open("sqlite", dsn)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, plain.Close()) })
	_, err = plain.Exec("CREATE TABLE account (id INTEGER PRIMARY KEY, balance INT); INSERT INTO account VALUES (1, 100)")
	require.NoError(t, err)
	require.NoError(t, datasource.CreateUndoTable(t.Context(), plain, schema.SQLite))
	db, err := datasource.Open(t.Context(), c.RM(), datasource.Config{Driver: "sqlite", DSN: dsn})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, db.Close()) })

	e := openEngine(t, saga.Config{Store: sagalog.NewMemory(), Coordinator: c.Saga()})
	fails := true
	require.NoError(t, e.Func("s", "pay", func(ctx context.Context) error {
		_, err := db.ExecContext(ctx, "UPDATE account SET balance = balance - 10 WHERE id = 1")
		return err
	}))
	require.NoError(t, e.Func("s", "refund", func(ctx context.Context) error {
		_, err := db.ExecContext(ctx, "UPDATE account SET balance = balance + 10 WHERE id = 1")
		return err
	}))
	require.NoError(t, e.Func("s", "ship", func() error {
		if fails {
			return errors.New("no ship")
		}
		return nil
	}))
	define(t, e, `{"Name": "order", "StartState": "Pay", "States": {
	  "Pay": {"Type": "ServiceTask", "ServiceName": "s", "ServiceMethod": "pay", "CompensateState": "Refund", "Next": "Ship"},
	  "Refund": {"Type": "ServiceTask", "ServiceName": "s", "ServiceMethod": "refund"},
	  "Ship": {"Type": "ServiceTask", "ServiceName": "s", "ServiceMethod": "ship", "Catch": [{"Exceptions": ["java.lang.Exception"], "Next": "Undo"}]},
	  "Undo": {"Type": "CompensationTrigger", "Next": "Bad"}, "Bad": {"Type": "Fail"}}}`)
	balance := func() (n int) {
		require.NoError(t, plain.QueryRow("SELECT balance FROM account").Scan(&n))
		return n
	}
	s, err := anyOutcome(e.Start(t.Context(), "order", nil, saga.StartOptions{}))
	require.NoError(t, err)
	assert.Equal(t, machine.Succeeded, s.Compensation)
	assert.Equal(t, 100, balance())
	fails = false
	s, err = e.Start(t.Context(), "order", nil, saga.StartOptions{})
	require.NoError(t, err)
	assert.Equal(t, machine.Succeeded, s.Status)
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	_, err = c.TM().Wait(ctx, s.ID)
	assert.NoError(t, err)
	assert.Equal(t, 90, balance())
	var undo int
	require.NoError(t, plain.QueryRow("SELECT COUNT(*) FROM undo_log").Scan(&undo))
	assert.Zero(t, undo, "undo records that nobody deletes")
}

// The coordinator shows operators how far a saga has come, in terms of its state machine.
func TestOperatorsSeeWhereASagaStands(t *testing.T) {
	address := servertest.Start(t)
	c, err := client.Open(t.Context(), client.Config{Addresses: []string{address}, ApplicationID: "shop"})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, c.Close(context.Background())) })
	e := openEngine(t, saga.Config{Store: sagalog.NewMemory(), Coordinator: c.Saga()})
	seen := make(chan []operator.Saga, 3)
	look := func(ctx context.Context) {
		d, err := (&operator.Client{Server: address}).Transaction(ctx, xid.FromContext(ctx))
		assert.NoError(t, err)
		seen <- d.Sagas
	}
	require.NoError(t, e.Func("s", "pay", func() {}))
	require.NoError(t, e.Func("s", "ship", func(ctx context.Context) error { look(ctx); return errors.New("no ship") }))
	require.NoError(t, e.Func("s", "refund", look))
	define(t, e, `{"Name": "sell", "StartState": "Pay", "States": {
	  "Refund": {"Type": "ServiceTask", "ServiceName": "s", "ServiceMethod": "refund"},
	  "Pay": {"Type": "ServiceTask", "ServiceName": "s", "ServiceMethod": "pay", "CompensateState": "Refund", "Next": "Large?"},
	  "Large?": {"Type": "Choice", "Choices": [{"Expression": "1 == 2", "Next": "Done"}], "Default": "Ship"},
	  "Ship": {"Type": "ServiceTask", "ServiceName": "s", "ServiceMethod": "ship", "Next": "Done", "Catch": [{"Exceptions": ["java.lang.Exception"], "Next": "Undo"}]},
	  "Undo": {"Type": "CompensationTrigger", "Next": "Bad"}, "Bad": {"Type": "Fail"}, "Done": {"Type": "Succeed"}}}`)
	_, err = anyOutcome(e.Start(t.Context(), "sell", nil, saga.StartOptions{}))
	require.NoError(t, err)
	want := []operator.SagaState{
		{Name: "Pay", Next: []string{"Large?"}, Undo: "Refund", Runs: 1, Standing: operator.SagaPassed},
		{Name: "Large?", Next: []string{"Done", "Ship"}},
		{Name: "Ship", Next: []string{"Done", "Undo"}, Runs: 1, Standing: operator.SagaHere},
		{Name: "Undo", Next: []string{"Bad"}}, {Name: "Bad", Next: []string{}}, {Name: "Done", Next: []string{}},
	}
	assert.Equal(t, []operator.Saga{{Machine: "sell", Complete: true, States: want}}, <-seen)
	want[2].Standing = operator.SagaFailed
	assert.Equal(t, []operator.Saga{{Machine: "sell", Complete: true, States: want}}, <-seen, "while it is undone")
}
