package saga_test

import (
	"context"
	"io"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/qiao-tx/qiao/internal/exactjson"
	"github.com/qiao-tx/qiao/internal/testing/exacttest"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/saga"
	"github.com/qiao-tx/qiao/saga/httpservice"
	"github.com/qiao-tx/qiao/saga/machine"
	"github.com/qiao-tx/qiao/saga/sagalog"
)

// carrying is a state machine that calls a function with a typed argument, a function that accepts any value, and an
// HTTP service. It then undoes its work.
const carrying = `{"Name": "carrying", "StartState": "Declared", "Version": "1", "States": {
  "Declared": {"Type": "ServiceTask", "ServiceName": "s", "ServiceMethod": "declared", "Input": ["$.[orders]"], "Output": {"declared": "$.#root"},
    "CompensateState": "Undo", "Next": "Anything"},
  "Anything": {"Type": "ServiceTask", "ServiceName": "s", "ServiceMethod": "anything", "Input": ["$.[values]"], "Output": {"anything": "$.#root"}, "Next": "HTTP"},
  "HTTP": {"Type": "ServiceTask", "ServiceType": "http", "ServiceName": "s", "ServiceMethod": "echo", "Input": ["$.[values]"], "Output": {"http": "$.#root"}, "Next": "Same"},
  "Same": {"Type": "Choice", "Choices": [{"Expression": "[anything] == [values] and [http] == [values] and [declared] == [orders]", "Next": "Back"}], "Default": "Different"},
  "Back": {"Type": "CompensationTrigger", "Next": "Different"},
  "Different": {"Type": "Fail", "ErrorCode": "1", "Message": "x"},
  "Undo": {"Type": "ServiceTask", "ServiceName": "s", "ServiceMethod": "undo", "Input": ["$.[declared]", "$.[anything]"]}}}`

// TestValuesArrive checks that the values that an application passes to a saga keep their types and digits: in
// functions, over HTTP, in compensations, in sagas in code, and in each kind of log.
func TestValuesArrive(t *testing.T) {
	stores := map[string]func(t *testing.T) sagalog.Store{
		"memory":     func(*testing.T) sagalog.Store { return sagalog.NewMemory() },
		"sqlite":     func(t *testing.T) sagalog.Store { return openSQLite(t, filepath.Join(t.TempDir(), "saga.db"), "") },
		"postgresql": func(t *testing.T) sagalog.Store { return openServer(t, "pgx", testenv.PostgreSQL(t)) },
	}
	for _, server := range testenv.MySQLServers() {
		stores[server.Name] = func(t *testing.T) sagalog.Store { return openServer(t, "mysql", server.Database(t)) }
	}
	for name, store := range stores {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := store(t)
			for seed := range 2 {
				values := append(rapid.SliceOfN(exacttest.Values(3), 20, 20).Example(seed), 5.0, 1e15, 1e21, []any{}, map[string]any{"@type": "Product"}, nil)
				orders := rapid.SliceOfN(exacttest.Orders(), 5, 5).Example(seed)
				testMachineCarries(t, s, orders, values)
				testCodeCarries(t, s, orders, values)
			}
		})
	}
}

func testMachineCarries(t *testing.T, s sagalog.Store, orders []exacttest.Order, values []any) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_, err := io.Copy(w, r.Body) // net/http labels this reply as text
		assert.NoError(t, err)
	}))
	defer server.Close()
	client := &http.Client{Transport: &http.Transport{}}
	defer client.CloseIdleConnections()
	e, err := saga.Open(t.Context(), saga.Config{Store: s, Logger: quiet(), Invokers: map[string]saga.Invoker{
		"http": httpservice.New(httpservice.Config{Client: client, Services: map[string]string{"s": server.URL}})}})
	require.NoError(t, err)
	defer stop(t, e)
	undone := false
	require.NoError(t, e.Func("s", "declared", func(got []exacttest.Order) []exacttest.Order {
		assert.Equal(t, orders, got)
		return got
	}))
	require.NoError(t, e.Func("s", "anything", func(got any) any {
		assert.Equal(t, any(values), got)
		return got
	}))
	require.NoError(t, e.Func("s", "undo", func(declared []exacttest.Order, anything []any) {
		undone = true
		assert.Equal(t, orders, declared)
		assert.Equal(t, values, anything)
	}))
	define(t, e, carrying)
	ended, err := anyOutcome(e.Start(t.Context(), "carrying", map[string]any{"orders": orders, "values": values}, saga.StartOptions{}))
	require.NoError(t, err)
	require.Equal(t, machine.Succeeded, ended.Compensation, "%v", ended.Failure)
	require.True(t, undone)
	logged, err := e.Get(t.Context(), ended.ID)
	require.NoError(t, err)
	require.Equal(t, values, logged.Variables["anything"])
	text, err := exactjson.Marshal(logged.Variables["declared"])
	require.NoError(t, err)
	var back []exacttest.Order
	require.NoError(t, exactjson.Unmarshal(text, &back))
	require.Equal(t, orders, back)
}

// carried is the input and the result of a saga in code.
type carried struct {
	Orders []exacttest.Order
	Values []any
}

func testCodeCarries(t *testing.T, s sagalog.Store, orders []exacttest.Order, values []any) {
	e, err := saga.Open(t.Context(), saga.Config{Store: s, Logger: quiet()})
	require.NoError(t, err)
	defer stop(t, e)
	want := carried{orders, values}
	flow := saga.Code("carried", "1", func(c *saga.Context, in carried) (carried, error) {
		assert.Equal(t, want, in)
		out, err := saga.Step(c, "hand over", func(context.Context) (any, error) { return in.Values, nil }, nil)
		assert.Equal(t, any(values), out)
		return in, err
	})
	require.NoError(t, e.Register(t.Context(), flow))
	started, err := flow.Start(t.Context(), e, want, saga.StartOptions{})
	require.NoError(t, err)
	got, err := started.Wait(t.Context())
	require.NoError(t, err)
	require.Equal(t, want, got)
}

// TestWhatAServiceDoesToItsArguments checks that a service's changes to its arguments are not visible to the next
// attempt, to the compensation, or to another state.
func TestWhatAServiceDoesToItsArguments(t *testing.T) {
	var charged, refunded []any
	charge := func(order map[string]any) error {
		total := order["total"].(int64) + 1 // add a fee
		order["total"], order["items"].([]any)[0] = total, "nothing"
		charged = append(charged, total)
		if len(charged) < 3 {
			return &saga.Exception{Class: "Again"}
		}
		return nil
	}
	calculate := func(_ context.Context, _ string, variables map[string]any) (any, error) {
		return nil, charge(variables["order"].(map[string]any))
	}
	e := openEngine(t, saga.Config{Store: sagalog.NewMemory(), Logger: quiet(), Scripts: map[string]saga.ScriptRunner{"own": calculate}})
	require.NoError(t, e.Func("s", "charge", charge))
	require.NoError(t, e.Func("s", "refund", func(order map[string]any) { refunded = append(refunded, order["total"], order["items"]) }))
	define(t, e, `{"Name": "arguments", "StartState": "Charge", "States": {
	  "Charge": {"Type": "ServiceTask", "ServiceName": "s", "ServiceMethod": "charge", "Input": ["$.[order]"], "CompensateState": "Refund",
	    "Retry": [{"Exceptions": ["Again"], "MaxAttempts": 2}], "Next": "Calculate"},
	  "Calculate": {"Type": "ScriptTask", "ScriptType": "own", "ScriptContent": "x", "Input": [{"order": "$.[order]"}], "Next": "Back"},
	  "Back": {"Type": "CompensationTrigger"},
	  "Refund": {"Type": "ServiceTask", "ServiceName": "s", "ServiceMethod": "refund", "Input": ["$.[order]"]}}}`)
	params := map[string]any{"order": map[string]any{"total": 10, "items": []any{"hat"}}}
	ended, err := anyOutcome(e.Start(t.Context(), "arguments", params, saga.StartOptions{}))
	require.NoError(t, err)
	assert.Equal(t, machine.Succeeded, ended.Compensation)
	assert.Equal(t, []any{int64(11), int64(11), int64(11), int64(11)}, charged)
	assert.Equal(t, []any{int64(10), []any{"hat"}}, refunded)
}
