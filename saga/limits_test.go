package saga_test

import (
	"context"
	"database/sql"
	"errors"
	"math"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/saga"
	"github.com/qiao-tx/qiao/saga/machine"
	"github.com/qiao-tx/qiao/saga/sagalog"
)

// narrow returns functions that open logs with limits: the column sizes of Seata's tables, their character sets, and a
// server that silently truncates values that are too long.
func narrow(t *testing.T) map[string]func(t *testing.T) *sagalog.SQL {
	inCharset := func(charset string) func(t *testing.T) *sagalog.SQL {
		return func(t *testing.T) *sagalog.SQL {
			db, err := sql.Open("mysql", testenv.WithParameters(testenv.MariaDB(t), "sql_mode=''"))
			require.NoError(t, err)
			t.Cleanup(func() { require.NoError(t, db.Close()) })
			script, err := sagalog.DDL("mysql")
			require.NoError(t, err)
			for statement := range strings.SplitSeq(strings.ReplaceAll(script, "utf8mb4", charset), ";\n") {
				if strings.TrimSpace(statement) != "" {
					_, err = db.ExecContext(t.Context(), statement)
					require.NoError(t, err)
				}
			}
			s, err := sagalog.OpenSQL(t.Context(), sagalog.Config{DB: db, Jackson: true})
			require.NoError(t, err)
			t.Cleanup(func() { require.NoError(t, s.Close()) })
			return s
		}
	}
	return map[string]func(t *testing.T) *sagalog.SQL{
		"sqlite":          func(t *testing.T) *sagalog.SQL { return openSQLite(t, filepath.Join(t.TempDir(), "saga.db"), "") },
		"mysql":           func(t *testing.T) *sagalog.SQL { return openServer(t, "mysql", testenv.MySQL(t)) },
		"mariadb latin1":  inCharset("latin1"),
		"mariadb utf8mb3": inCharset("utf8mb3"),
		"postgresql":      func(t *testing.T) *sagalog.SQL { return openServer(t, "pgx", testenv.PostgreSQL(t)) },
	}
}

// answers are results and errors of a service that a log may reject, or may be unable to store unchanged.
var answers = []struct {
	name   string
	result any
	err    error
	// failure is the class of the expected error. A leading star means that the error is expected only if the log's
	// column is short.
	failure string
}{
	{name: "a long error", err: errors.New(strings.Repeat("桥x", 20_000)), failure: "java.lang.RuntimeException"},
	{name: "an error with a long class", err: &saga.Exception{Class: strings.Repeat("c", 70_000), Message: "m\x00\xff"}, failure: strings.Repeat("c", 500)},
	{name: "a long result", result: strings.Repeat("x", 70_000), failure: "*ResultTooLong"},
	{name: "a result that escapes make long", result: strings.Repeat("\n", 40_000), failure: "*ResultTooLong"},
	{name: "no number", result: math.NaN(), failure: "java.lang.RuntimeException"},
	{name: "invalid UTF-8", result: "\xff", failure: "java.lang.RuntimeException"},
	{name: "an unexported field", result: struct{ id int }{7}, failure: "java.lang.RuntimeException"},
	{name: "any characters", result: "桥 🙂 é \x00 \\ \""},
	{name: "a result that just fits", result: strings.Repeat("x", 60_000)},
}

// TestAnswersThatTheLogDoesNotTake checks that, for any reply, the service is called once, and the saga ends or is
// undone immediately. The log must hold the same outcome that the caller saw.
func TestAnswersThatTheLogDoesNotTake(t *testing.T) {
	const order = `{"Name": "order", "StartState": "A", "States": {
	  "A": {"Type": "ServiceTask", "ServiceName": "s", "ServiceMethod": "do", "Output": {"y": "$.#root"}, "CompensateState": "U",
	    "Catch": [{"Exceptions": ["java.lang.Throwable"], "Next": "Undo"}]},
	  "U": {"Type": "ServiceTask", "ServiceName": "s", "ServiceMethod": "undo"}, "Undo": {"Type": "CompensationTrigger"}}}`
	for name, open := range narrow(t) {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			e := openEngine(t, saga.Config{Store: open(t), MaxResult: 1 << 20, Logger: quiet()})
			var did, undid atomic.Int64
			answer := answers[0]
			do := func() (any, error) { did.Add(1); return answer.result, answer.err }
			require.NoError(t, e.Func("s", "do", do))
			require.NoError(t, e.Func("s", "undo", func() { undid.Add(1) }))
			define(t, e, order)
			flow := saga.Code("order", "1", func(c *saga.Context, _ string) (any, error) {
				return saga.Step(c, "a", func(context.Context) (any, error) { return do() },
					func(context.Context, any) error { undid.Add(1); return nil })
			})
			require.NoError(t, e.Register(t.Context(), flow))
			for _, answer = range answers {
				for kind, run := range map[string]func() string{
					"machine": func() string {
						s, err := anyOutcome(e.Start(t.Context(), "order", nil, saga.StartOptions{}))
						require.NoError(t, err)
						return s.ID
					},
					"code": func() string {
						s, err := flow.Start(t.Context(), e, "", saga.StartOptions{})
						require.NoError(t, err)
						_, _ = s.Wait(t.Context())
						return s.ID
					},
				} {
					did.Store(0)
					undid.Store(0)
					s, err := e.Get(t.Context(), run())
					require.NoError(t, err, "%s, %s", answer.name, kind)
					assert.EqualValues(t, 1, did.Load(), "%s, %s", answer.name, kind)
					assert.False(t, s.Running)
					want, ifShort := strings.CutPrefix(answer.failure, "*")
					if want == "" || ifShort && (name == "sqlite" || name == "postgresql") {
						assert.Equal(t, "SU/", string(s.Status)+"/"+string(s.Compensation), "%s, %s", answer.name, kind)
						continue
					}
					assert.Equal(t, machine.Succeeded, s.Compensation, "%s, %s", answer.name, kind)
					assert.EqualValues(t, 1, undid.Load(), "%s, %s", answer.name, kind)
					require.NotNil(t, s.Failure)
					assert.Equal(t, want, s.Failure.Class, "%s, %s", answer.name, kind)
				}
			}
		})
	}
}

// TestVariablesLongerThanTheirColumn uses several results that each fit into the log, but together exceed the column
// for variables. The variables must still be available to readers of the saga, and to its compensation, even in another
// process.
func TestVariablesLongerThanTheirColumn(t *testing.T) {
	const two = `{"Name": "two", "StartState": "A", "States": {
	  "A": {"Type": "ServiceTask", "ServiceName": "s", "ServiceMethod": "do", "Output": {"a": "$.#root"}, "CompensateState": "U", "Next": "B"},
	  "B": {"Type": "ServiceTask", "ServiceName": "s", "ServiceMethod": "do", "Output": {"b": "$.#root"}, "CompensateState": "U", "Next": "C"},
	  "C": {"Type": "ScriptTask", "ScriptContent": "a + 'c'", "Input": [{"a": "$.[a]"}], "Output": {"c": "$.#root"}},
	  "U": {"Type": "ServiceTask", "ServiceName": "s", "ServiceMethod": "undo", "Input": ["$.[a]", "$.[b]", "$.[c]"]}}}`
	for name, open := range narrow(t) {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			store := open(t)
			long := strings.Repeat("桥🙂", 3_500)
			var undone []int
			engine := func() *saga.Engine {
				e := openEngine(t, saga.Config{Store: store, Logger: quiet()})
				require.NoError(t, e.Func("s", "do", func() string { return long }))
				require.NoError(t, e.Func("s", "undo", func(a, b, c string) { undone = append(undone, len(a), len(b), len(c)) }))
				define(t, e, two)
				return e
			}
			s, err := engine().Start(t.Context(), "two", nil, saga.StartOptions{})
			require.NoError(t, err)
			require.Equal(t, machine.Succeeded, s.Status, "%v", s.Failure)
			other := engine()
			got, err := other.Get(t.Context(), s.ID)
			require.NoError(t, err)
			assert.Equal(t, s.Variables, got.Variables)
			assert.Equal(t, long+"c", got.Variables["c"])
			got, err = other.Compensate(t.Context(), s.ID, nil)
			require.NoError(t, err)
			assert.Equal(t, machine.Succeeded, got.Compensation)
			n := len(long)
			assert.Equal(t, []int{n, n, n + 1, n, n, n + 1}, undone)
		})
	}
}

// TestWhatCannotBegin checks that a saga that the log cannot store is refused with the reason, before any service is
// called.
func TestWhatCannotBegin(t *testing.T) {
	for name, open := range narrow(t) {
		if name == "sqlite" { // SQLite's tables accept every value
			continue
		}
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			e := openEngine(t, saga.Config{Store: open(t), Logger: quiet()})
			calls := 0
			require.NoError(t, e.Func("s", "do", func() { calls++ }))
			require.NoError(t, e.Func("s", "undo", func() {}))
			define(t, e, oneStep)
			waiting := saga.Code("waits", "1", func(c *saga.Context, _ string) (string, error) { return saga.Await[string](c, "go", 0) })
			require.NoError(t, e.Register(t.Context(), waiting))
			for _, key := range []string{strings.Repeat("k", 256), "k\x00\xff"} {
				_, err := e.Start(t.Context(), "one", nil, saga.StartOptions{BusinessKey: key})
				assert.ErrorIs(t, err, sagalog.ErrValue, "%q", key)
				_, err = waiting.Start(t.Context(), e, "", saga.StartOptions{BusinessKey: key})
				assert.ErrorIs(t, err, sagalog.ErrValue, "%q", key)
			}
			_, err := e.Define(t.Context(), []byte(`{"Name": "long", "StartState": "A", "States": {
			  "A": {"Type": "ServiceTask", "ServiceName": "s", "ServiceMethod": "do", "Next": "`+strings.Repeat("b", 129)+`"},
			  "`+strings.Repeat("b", 129)+`": {"Type": "ServiceTask", "ServiceName": "s", "ServiceMethod": "do"}}}`))
			assert.ErrorIs(t, err, sagalog.ErrValue)
			assert.Zero(t, calls)
			if name == "postgresql" { // on PostgreSQL, only the columns for names are short
				return
			}
			long := strings.Repeat("x", 70_000)
			_, err = e.Start(t.Context(), "one", map[string]any{"x": long}, saga.StartOptions{})
			assert.ErrorIs(t, err, sagalog.ErrValue)
			s, err := waiting.Start(t.Context(), e, "", saga.StartOptions{})
			require.NoError(t, err)
			assert.ErrorIs(t, e.Signal(t.Context(), s.ID, "go", long, saga.SignalOptions{}), sagalog.ErrValue)
			require.NoError(t, e.Signal(t.Context(), s.ID, "go", "now", saga.SignalOptions{}))
			out, err := s.Wait(t.Context())
			require.NoError(t, err)
			assert.Equal(t, "now", out)
			assert.Zero(t, calls)
		})
	}
}

// TestGroupsDeepInEachOther checks that a step inside 60 nested groups fits into the log, and so does its compensation.
// That includes the depth of 32 groups, at which the step itself only just fits.
func TestGroupsDeepInEachOther(t *testing.T) {
	const deepest = 60
	e := openEngine(t, saga.Config{Store: narrow(t)["postgresql"](t), Logger: quiet()})
	var did, undid atomic.Int64
	var dig func(c *saga.Context, depth int) error
	dig = func(c *saga.Context, depth int) error {
		_, err := saga.Step(c, "dig", func(context.Context) (int, error) { did.Add(1); return depth, nil },
			func(context.Context, int) error { undid.Add(1); return nil })
		if err != nil || depth == deepest {
			return errors.Join(err, errors.New("rock"))
		}
		g := c.Group()
		g.Go(func(c *saga.Context) error { return dig(c, depth+1) })
		return g.Wait()
	}
	flow := saga.Code("mine", "1", func(c *saga.Context, _ string) (any, error) { return nil, dig(c, 0) })
	require.NoError(t, e.Register(t.Context(), flow))
	s, err := flow.Start(t.Context(), e, "", saga.StartOptions{})
	require.NoError(t, err)
	_, err = s.Wait(t.Context())
	require.ErrorContains(t, err, "rock")
	require.Less(t, len(err.Error()), 1000, "each group tells it once")
	got, err := e.Get(t.Context(), s.ID)
	require.NoError(t, err)
	require.Equal(t, machine.Succeeded, got.Compensation)
	require.EqualValues(t, deepest+1, did.Load())
	require.EqualValues(t, deepest+1, undid.Load())
}
