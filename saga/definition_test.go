package saga_test

import (
	"fmt"
	"log/slog"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/saga"
	"github.com/qiao-tx/qiao/saga/sagalog"
)

func TestKeepVariablesOnNull(t *testing.T) {
	for keep, want := range map[bool]any{true: "standard", false: nil} {
		e := openEngine(t, saga.Config{Store: sagalog.NewMemory(), Logger: quiet()})
		var logged, undone any
		require.NoError(t, e.Func("s", "do", func() any { return map[string]any{"x": nil} }))
		require.NoError(t, e.Func("s", "undo", func(y any) { undone = y }))
		require.NoError(t, e.Func("s", "look", func() error { // reads the variables that a recovery would compute
			s, err := e.ByBusinessKey(t.Context(), "key")
			if err == nil {
				logged = s.Variables["x"]
			}
			return err
		}))
		define(t, e, fmt.Sprintf(`{"Name": "m", "KeepVariablesOnNull": %t, "StartState": "A", "States": {
		  "A": {"Type": "ServiceTask", "ServiceName": "s", "ServiceMethod": "do", "Output": {"x": "$.[x]"}, "CompensateState": "U", "Next": "B"},
		  "B": {"Type": "ServiceTask", "ServiceName": "s", "ServiceMethod": "look"},
		  "U": {"Type": "ServiceTask", "ServiceName": "s", "ServiceMethod": "undo", "Input": ["$.[y]"]}}}`, keep))
		s, err := e.Start(t.Context(), "m", map[string]any{"x": "standard", "y": "standard"}, saga.StartOptions{BusinessKey: "key"})
		require.NoError(t, err)
		_, err = e.Compensate(t.Context(), s.ID, map[string]any{"y": nil})
		require.NoError(t, err)
		assert.Equal(t, []any{want, want, want}, []any{s.Variables["x"], logged, undone})
	}
}

func TestDefineWarnsOfXOR(t *testing.T) {
	for script, warns := range map[string]bool{"10 ^ 2": true, "10 ** 2": false, "'a'.matches('^a')": false} {
		var log strings.Builder
		e := openEngine(t, saga.Config{Store: sagalog.NewMemory(), Logger: slog.New(slog.NewTextHandler(&log, nil))})
		define(t, e, `{"Name": "m", "StartState": "A", "States": {"A": {"Type": "ScriptTask", "ScriptContent": "`+script+`"}}}`)
		assert.Equal(t, warns, strings.Contains(log.String(), "$.States.A.ScriptContent: ^ is the exclusive or"), script)
	}
}

func TestANonFiniteOutputEndsTheSaga(t *testing.T) {
	e := openEngine(t, saga.Config{Store: openSQLite(t, filepath.Join(t.TempDir(), "saga.db"), ""), Logger: quiet()})
	require.NoError(t, e.Func("s", "do", func(x float64) float64 { return x }))
	require.NoError(t, e.Func("s", "undo", func() {}))
	define(t, e, strings.Replace(oneStep, "$.#root", "$.#root / 0", 1))
	for _, x := range []float64{0, 1.5} {
		s, err := e.Start(t.Context(), "one", map[string]any{"x": x}, saga.StartOptions{})
		require.ErrorIs(t, err, saga.ErrFault)
		_, err = e.Compensate(t.Context(), s.ID, nil)
		require.NoError(t, err)
	}
}
