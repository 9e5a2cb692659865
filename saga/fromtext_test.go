package saga_test

import (
	"context"
	"database/sql"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/saga"
	"github.com/qiao-tx/qiao/saga/httpservice"
	"github.com/qiao-tx/qiao/saga/machine"
	"github.com/qiao-tx/qiao/saga/sagalog"
)

// answering returns invokers whose service "s" replies with the content type and body that the request's query names.
func answering(t *testing.T) map[string]saga.Invoker {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", r.FormValue("type"))
		_, _ = io.WriteString(w, r.FormValue("body"))
	}))
	t.Cleanup(server.Close)
	return map[string]saga.Invoker{"http": httpservice.New(httpservice.Config{Client: server.Client(), Services: map[string]string{"s": server.URL}})}
}

const ask = `"Type": "ServiceTask", "ServiceType": "http", "ServiceName": "s", "ServiceMethod": "GET /",
  "Input": [{"type": "$.[type]", "body": "$.[body]"}], "Output": {"v": "$.#root"}`

func TestATextAnswerIsBothValueAndText(t *testing.T) {
	e := openEngine(t, saga.Config{Store: sagalog.NewMemory(), Logger: quiet(), Invokers: answering(t)})
	for _, c := range []struct {
		kind, body, rule string
		value            any
	}{
		{"text/plain", "0", "#root == '0' and '0' == #root and #root == 0 and !(#root != '0') and #root != '00'", int64(0)},
		{"text/plain", "0", "#root.equals('0') and '0'.equals(#root) and {'0'}.contains(#root) and {0}.contains(#root)", int64(0)},
		{"text/html", "204\n", "#root.trim() == '204' and #root.startsWith('2') and #root.contains('0') and #root >= '200'", int64(204)},
		{"text/plain", "9", "#root + 1 == 10 and #root < 10 and -#root == -9 and #root + 1 != '10' and #root.length() == 1", int64(9)},
		{"text/plain", "1.50", "#root == '1.50' and #root == 1.5 and #root != '1.5'", 1.5},
		{"text/plain", "true", "#root == 'true' and #root and #root.equalsIgnoreCase('TRUE')", true},
		{"text/plain", "true", "#root", true},
		{"text/plain", `"ok"`, `#root == 'ok' and #root == '"ok"'`, "ok"},
		{"text/plain", "[0]", "[0] == 0 and [0] != '0'", []any{int64(0)}},
		{"application/json", "0", "#root == 0 and #root != '0'", int64(0)},
	} {
		define(t, e, fmt.Sprintf(`{"Name": "m", "StartState": "A", "States": {"A": {%s, "Status": {%q: "SU"}}}}`, ask, c.rule))
		s, err := e.Start(t.Context(), "m", map[string]any{"type": c.kind, "body": c.body}, saga.StartOptions{})
		require.NoError(t, err, c.rule)
		assert.Equal(t, machine.Succeeded, s.Status, c.rule)
		assert.Equal(t, c.value, s.Variables["v"])
		assert.Equal(t, c.value, s.States[0].Output)
	}
}

func TestATextAnswerSurvivesRecovery(t *testing.T) {
	for name, store := range map[string]func(t *testing.T) sagalog.Store{
		"memory":     func(*testing.T) sagalog.Store { return sagalog.NewMemory() },
		"postgresql": func(t *testing.T) sagalog.Store { return openServer(t, "pgx", testenv.PostgreSQL(t)) },
		"mariadb":    func(t *testing.T) sagalog.Store { return openServer(t, "mysql", testenv.MariaDB(t)) },
		"sqlite for Jackson": func(t *testing.T) sagalog.Store {
			db, err := sql.Open("sqlite", testenv.SQLite(t))
			require.NoError(t, err)
			require.NoError(t, sagalog.CreateTables(t.Context(), db))
			s, err := sagalog.OpenSQL(t.Context(), sagalog.Config{DB: db, Jackson: true})
			require.NoError(t, err)
			t.Cleanup(func() { _, _ = s.Close(), db.Close() })
			return s
		},
	} {
		t.Run(name, func(t *testing.T) { testTextSurvives(t, store(t)) })
	}
}

// testTextSurvives passes a value through a row's output, a nested machine's parameters, a script, and the saga's final
// variables.
func testTextSurvives(t *testing.T, store sagalog.Store) {
	cfg := saga.Config{Store: store, Logger: quiet(), Invokers: answering(t)}
	waiting := make(chan any)
	first := openEngine(t, cfg)
	require.NoError(t, first.Func("s", "wait", func(ctx context.Context, v any) { waiting <- v; <-ctx.Done() }))
	require.NoError(t, first.Func("s", "undo", func() {}))
	define(t, first, `{"Name": "inner", "StartState": "W", "States": {
	  "W": {"Type": "ServiceTask", "ServiceName": "s", "ServiceMethod": "wait", "Input": ["$.[list][0]"], "Next": "S"},
	  "S": {"Type": "ScriptTask", "ScriptContent": "list[0]", "Input": [{"list": "$.[list]"}], "Output": {"w": "$.#root"}}}}`,
		strings.ReplaceAll(`{"Name": "outer", "StartState": "A", "States": {"A": {`+ask+`, "CompensateState": "U", "Next": "I"},
	  "I": {"Type": "SubStateMachine", "StateMachineName": "inner", "Input": [{"list": ["$.[v]", 2.0, null, "a\t\"1\t"]}],
	    "Output": {"w": "$.[w]"}, "CompensateState": "U"},
	  "U": {"Type": "ServiceTask", "ServiceName": "s", "ServiceMethod": "undo",
	    "Input": ["$.{[v] == '<n>', [v] == <n>, [w] == '<n>', [w] == <n>, [n] != '<n>'}"]}}}`, "<n>", "5000000000"))
	run, err := first.StartAsync(t.Context(), "outer", map[string]any{"type": "text/plain", "body": "5000000000", "n": int64(5e9)}, saga.StartOptions{})
	require.NoError(t, err)
	assert.Equal(t, int64(5e9), <-waiting)
	stop(t, first)

	second := openEngine(t, cfg)
	var compared []bool
	require.NoError(t, second.Func("s", "wait", func() {}))
	require.NoError(t, second.Func("s", "undo", func(got []bool) { compared = got }))
	_, err = second.Recover(t.Context())
	require.NoError(t, err)
	_, err = second.Compensate(t.Context(), run.ID, nil)
	require.NoError(t, err)
	assert.Equal(t, []bool{true, true, true, true, true}, compared)
	log, err := store.Load(t.Context(), run.ID)
	require.NoError(t, err)
	assert.Equal(t, int64(5e9), log.Instance.EndParams["v"])
	assert.Equal(t, []any{int64(5e9), 2.0, nil, "a\t\"1\t"}, log.Rows[2].Output.(map[string]any)["list"])
}
