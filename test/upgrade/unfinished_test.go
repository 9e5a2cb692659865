package upgrade

import (
	"context"
	"database/sql"
	"errors"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/saga"
	"github.com/qiao-tx/qiao/saga/sagalog"
)

const (
	unfinishedFile = "sagas-unfinished.db"
	// unsettledFile was written by an engine without a preset. Such an engine accepted waits that outlast their saga,
	// left steps in doubt in place, and did not retry a failed undo. This version cannot write that file.
	unsettledFile = "sagas-without-preset.db"
	sagaTimeout   = 30 * time.Minute
)

// unfinishedSaga describes a saga that a release was running when it was killed, and how this version must finish it.
type unfinishedSaga struct {
	// key is the business key.
	key string
	// script is the saga's function. The words reserve, pay and ship are steps with an undo, and a handled failure of
	// pay is followed by the step invoice. For the other words, see runScript. An empty script means a state machine.
	script string
	// hangsIn is the call that was running at the kill, and fails lists the calls that failed before the kill.
	hangsIn string
	fails   []string
	// signaled is true if the signal was stored before the kill.
	signaled bool
	// onlyIn names the one file that has this saga, or is empty if both files have it.
	onlyIn string

	// then is what the test does after the recovery, or nil if the engine needs no help.
	then func(ctx context.Context, e *saga.Engine, id string) error
	// calls lists the calls after the recovery. end is the saga's status, followed by that of its compensation.
	calls []string
	end   string
}

const (
	succeeded = "SU"
	undone    = "FA SU"
)

var unfinishedSagas = []unfinishedSaga{
	{key: "in a step", script: "reserve pay ship", hangsIn: "pay", calls: []string{"pay", "ship"}, end: succeeded},
	{key: "in a nested saga", script: "reserve nested ship", hangsIn: "pay", calls: []string{"pay", "ship"}, end: succeeded},
	{key: "halted", script: "reserve halt-unless-paid ship", fails: []string{"pay"}, then: forward, calls: []string{"pay", "ship"}, end: succeeded},

	{key: "sleeps", script: "reserve sleep=20m ship", calls: []string{"ship"}, end: succeeded},
	{key: "waits", script: "reserve await=20m ship", then: signal, calls: []string{"ship"}, end: succeeded},
	{key: "waits in vain", script: "reserve await=20m ship", calls: []string{"undo reserve"}, end: undone},
	{key: "has its signal", script: "reserve await=20m ship", hangsIn: "reserve", signaled: true, calls: []string{"reserve", "ship"}, end: succeeded},
	{key: "waits as long as its timeout", onlyIn: unsettledFile, script: "reserve await=30m ship", then: signal, calls: []string{"ship"}, end: succeeded},
	{key: "waits longer than its timeout", onlyIn: unsettledFile, script: "reserve await=2h ship", then: signal, calls: []string{"ship"}, end: succeeded},
	{key: "waits longer in vain", onlyIn: unsettledFile, script: "reserve await=2h ship", calls: []string{"undo reserve"}, end: undone},
	// This wait is not in the log yet, so it is refused like the wait of a new saga.
	{key: "before a long wait", script: "reserve await=2h ship", hangsIn: "reserve", calls: []string{"reserve", "undo reserve"}, end: undone},

	{key: "in a step after a step in doubt", script: "reserve pay ship", fails: []string{"pay"}, hangsIn: "ship",
		calls: []string{"ship", "undo pay"}, end: succeeded},
	{key: "waits after a step in doubt", script: "reserve pay await=20m ship", fails: []string{"pay"}, then: signal,
		calls: []string{"ship", "undo pay"}, end: succeeded},
	{key: "undoes a step in doubt", onlyIn: unfinishedFile, script: "reserve pay ship", fails: []string{"pay"}, hangsIn: "undo pay",
		calls: []string{"undo pay"}, end: succeeded},
	{key: "retries the undo of a step in doubt", onlyIn: unfinishedFile, script: "reserve pay ship", fails: []string{"pay", "undo pay"},
		calls: []string{"undo pay"}, end: succeeded},
	// The saga had ended, and its owner may have refunded the payment by hand. So the upgrade must not undo the step.
	{key: "succeeded with a step in doubt", onlyIn: unsettledFile, script: "reserve pay ship", fails: []string{"pay"}, end: succeeded},

	{key: "compensates", script: "reserve pay fail", hangsIn: "undo pay", calls: []string{"undo pay", "undo reserve"}, end: undone},
	{key: "retries a failed undo", onlyIn: unfinishedFile, script: "reserve pay fail", fails: []string{"undo pay"},
		calls: []string{"undo pay", "undo reserve"}, end: undone},
	{key: "has a failed undo", onlyIn: unsettledFile, script: "reserve pay fail", fails: []string{"undo pay"}, then: compensate,
		calls: []string{"undo pay", "undo reserve"}, end: undone},

	{key: "machine in a step", hangsIn: "pay", calls: []string{"pay", "undo pay", "undo reserve"}, end: "UN SU"},
	{key: "machine compensates", hangsIn: "undo pay", calls: []string{"undo pay", "undo reserve"}, end: "UN SU"},
	{key: "machine retries a failed undo", onlyIn: unfinishedFile, fails: []string{"undo pay"},
		calls: []string{"undo pay", "undo reserve"}, end: "UN SU"},
	{key: "machine has a failed undo", onlyIn: unsettledFile, fails: []string{"undo pay"}, then: compensate,
		calls: []string{"undo pay", "undo reserve"}, end: "UN SU"},
}

const refundMachine = `{"Name": "refund", "StartState": "Reserve", "States": {
	"Reserve": {"Type": "ServiceTask", "ServiceName": "shop", "ServiceMethod": "call", "Input": ["$.[key]", "reserve"],
		"CompensateState": "Release", "Next": "Pay"},
	"Pay": {"Type": "ServiceTask", "ServiceName": "shop", "ServiceMethod": "call", "Input": ["$.[key]", "pay"],
		"CompensateState": "Refund", "Next": "Undo"},
	"Release": {"Type": "ServiceTask", "ServiceName": "shop", "ServiceMethod": "call", "Input": ["$.[key]", "undo reserve"]},
	"Refund": {"Type": "ServiceTask", "ServiceName": "shop", "ServiceMethod": "call", "Input": ["$.[key]", "undo pay"]},
	"Undo": {"Type": "CompensationTrigger"}}}`

func signal(ctx context.Context, e *saga.Engine, id string) error {
	return e.Signal(ctx, id, "approved", "yes", saga.SignalOptions{})
}

func forward(ctx context.Context, e *saga.Engine, id string) error {
	_, err := e.Forward(ctx, id, nil)
	return err
}

func compensate(ctx context.Context, e *saga.Engine, id string) error {
	_, err := e.Compensate(ctx, id, nil)
	return err
}

// This version must finish the sagas that a release has left in any state, with exactly the outstanding calls.
//
// Both the release and this version run on the fake clock of synctest, which always starts at the same time.
func TestUnfinishedSagasFinish(t *testing.T) {
	if *write != "" {
		leaveSagasUnfinished(t, unfinishedFile)
	}
	for _, file := range []string{unfinishedFile, unsettledFile} {
		t.Run(file, func(t *testing.T) {
			readSamples(t, file, func(t *testing.T, dir string) { finishSagas(t, dir, file) })
		})
	}
}

// sagasIn returns the sagas of a file by their keys.
func sagasIn(file string) map[string]unfinishedSaga {
	sagas := map[string]unfinishedSaga{}
	for _, s := range unfinishedSagas {
		if s.onlyIn == "" || s.onlyIn == file {
			sagas[s.key] = s
		}
	}
	return sagas
}

// leaveSagasUnfinished starts the sagas of a file, and saves the log when each is in the state that it describes.
// The table calls keeps the idempotency key of each call.
func leaveSagasUnfinished(t *testing.T, file string) {
	synctest.Test(t, func(t *testing.T) {
		ctx := t.Context()
		dir := t.TempDir()
		sagas := sagasIn(file)
		db := openSQLite(t, dir, file)
		require.NoError(t, sagalog.CreateTables(ctx, db))
		_, err := db.ExecContext(ctx, "CREATE TABLE calls (saga TEXT, name TEXT, idempotency_key TEXT)")
		require.NoError(t, err)
		written := make(chan struct{})
		defer close(written)
		e, flow := openShop(t, db, func(ctx context.Context, key, name string) error {
			call, _ := saga.FromContext(ctx)
			_, err := db.ExecContext(ctx, "INSERT INTO calls VALUES (?, ?, ?)", key, name, call.Key)
			assert.NoError(t, err)
			if name == sagas[key].hangsIn {
				<-written
			}
			if slices.Contains(sagas[key].fails, name) {
				return errors.New("no reply")
			}
			return nil
		})
		_, err = e.Define(ctx, []byte(refundMachine))
		require.NoError(t, err)
		for key, s := range sagas {
			if s.script == "" {
				_, err := e.StartAsync(ctx, "refund", map[string]any{"key": key}, saga.StartOptions{BusinessKey: key})
				require.NoError(t, err)
				continue
			}
			started, err := flow.Start(ctx, e, shopOrder{key, s.script}, saga.StartOptions{BusinessKey: key})
			require.NoError(t, err)
			if s.signaled {
				require.NoError(t, signal(ctx, e, started.ID))
			}
		}
		time.Sleep(time.Second) // The fake clock advances only when every saga is blocked.
		saveSample(t, dir, file)
	})
}

// finishSagas recovers the sagas of a file, and compares their calls and ends with their descriptions.
func finishSagas(t *testing.T, dir, file string) {
	synctest.Test(t, func(t *testing.T) {
		ctx := t.Context()
		time.Sleep(time.Minute) // the time between the kill and the restart
		db := openSQLite(t, dir, file)
		var mu sync.Mutex
		calls := map[string][]string{}
		e, _ := openShop(t, db, func(ctx context.Context, key, name string) error {
			call, _ := saga.FromContext(ctx)
			var otherKeys int
			const query = "SELECT count(*) FROM calls WHERE saga = ? AND name = ? AND idempotency_key <> ?"
			assert.NoError(t, db.QueryRowContext(ctx, query, key, name, call.Key).Scan(&otherKeys))
			assert.Zero(t, otherKeys, "%s: the repetition of %q has another idempotency key", key, name)
			mu.Lock()
			defer mu.Unlock()
			calls[key] = append(calls[key], name)
			return nil
		})
		_, err := e.Recover(ctx)
		require.NoError(t, err)
		for key, want := range sagasIn(file) {
			s, err := e.ByBusinessKey(ctx, key)
			require.NoError(t, err, key)
			if want.then != nil {
				require.NoError(t, want.then(ctx, e, s.ID), key)
			}
		}

		time.Sleep(sagaTimeout + time.Minute)
		mu.Lock()
		defer mu.Unlock()
		for key, want := range sagasIn(file) {
			s, err := e.ByBusinessKey(ctx, key)
			require.NoError(t, err, key)
			assert.False(t, s.Running, key)
			assert.Equal(t, want.end, strings.TrimSpace(string(s.Status+" "+s.Compensation)), key)
			assert.Equal(t, want.calls, calls[key], key)
		}
	})
}

// shopOrder is the input of a saga in code.
type shopOrder struct{ Key, Script string }

// shop makes the calls of all sagas. key is the saga's business key.
type shop func(ctx context.Context, key, name string) error

// openShop returns an engine whose sagas make all their calls through call, and its saga in code.
func openShop(t *testing.T, db *sql.DB, call shop) (*saga.Engine, *saga.Flow[shopOrder, string]) {
	store, err := sagalog.OpenSQL(t.Context(), sagalog.Config{DB: db, Node: "n1", Location: time.UTC})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, store.Close()) })
	e, err := saga.Open(t.Context(), saga.Config{Store: store, Timeout: sagaTimeout, Logger: slog.New(slog.DiscardHandler)})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, e.Close(context.Background())) })
	require.NoError(t, e.Func("shop", "call", call))
	payment := saga.Code("payment", "1", func(c *saga.Context, key string) (string, error) { return "", call.step(c, key, "pay") })
	flow := saga.Code("order", "1", func(c *saga.Context, order shopOrder) (string, error) {
		return "", call.runScript(c, order, payment)
	})
	require.NoError(t, e.Register(t.Context(), flow, payment))
	return e, flow
}

// runScript is the function of the saga in code.
func (call shop) runScript(c *saga.Context, order shopOrder, payment *saga.Flow[string, string]) error {
	for word := range strings.FieldsSeq(order.Script) {
		action, argument, _ := strings.Cut(word, "=")
		length, _ := time.ParseDuration(argument) // Only sleep and await have an argument.
		var err error
		switch action {
		case "sleep":
			c.Sleep(length)
		case "await":
			_, err = saga.Await[string](c, "approved", length)
		case "nested":
			_, err = payment.Call(c, order.Key)
		case "pay":
			if call.step(c, order.Key, "pay") != nil {
				err = call.step(c, order.Key, "invoice")
			}
		case "halt-unless-paid":
			if err := call.step(c, order.Key, "pay"); err != nil {
				return saga.Halt(err)
			}
		case "fail":
			err = errors.New("sold out")
		default:
			err = call.step(c, order.Key, action)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// step runs the named step. Its undo is the call "undo NAME".
func (call shop) step(c *saga.Context, key, name string) error {
	_, err := saga.Step(c, name,
		func(ctx context.Context) (string, error) { return name + " done", call(ctx, key, name) },
		func(ctx context.Context, _ string) error { return call(ctx, key, "undo "+name) })
	return err
}
