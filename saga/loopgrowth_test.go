package saga_test

import (
	"context"
	"fmt"
	"path/filepath"
	"runtime"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/saga"
	"github.com/qiao-tx/qiao/saga/machine"
	"github.com/qiao-tx/qiao/saga/sagalog"
)

// payments is a state machine with a loop whose compensation has outputs. Because it begins with a script, the log
// keeps snapshots of its variables.
const payments = `{"Name": "payments", "StartState": "S", "States": {
  "S": {"Type": "ScriptTask", "ScriptContent": "0", "Output": {"total": "$.#root"}, "Next": "Pay"},
  "Pay": {"Type": "ServiceTask", "ServiceName": "s", "ServiceMethod": "pay", "Input": ["$.[loopElement]"], "Output": {"paid": "$.#root"},
    "Loop": {"Collection": "$.[amounts]", "Parallel": 4}, "CompensateState": "Refund"},
  "Refund": {"Type": "ServiceTask", "ServiceName": "s", "ServiceMethod": "refund", "Input": ["$.[paid]", %q], "Output": {"total": "$.#root"}}}}`

func payAmounts(t *testing.T, store sagalog.Store, n int, secondInput string, refund any) (e *saga.Engine, id string) {
	e = openEngine(t, saga.Config{Store: store, Logger: quiet()})
	require.NoError(t, e.Func("s", "pay", func(amount int) int { return amount }))
	require.NoError(t, e.Func("s", "refund", refund))
	define(t, e, fmt.Sprintf(payments, secondInput))
	var amounts []int
	for i := range n {
		amounts = append(amounts, i+1)
	}
	s, err := e.Start(t.Context(), "payments", map[string]any{"amounts": amounts}, saga.StartOptions{})
	require.NoError(t, err)
	return e, s.ID
}

func TestALoopAndItsCompensationGrowLinearly(t *testing.T) {
	allocated := func(n int) uint64 {
		store := openSQLite(t, filepath.Join(t.TempDir(), "saga.db"), "")
		refunded := 0
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		e, id := payAmounts(t, store, n, "$Sequence.refunds", func(paid int, _ string) int { refunded += paid; return refunded })
		s, err := e.Compensate(t.Context(), id, nil)
		runtime.ReadMemStats(&after)
		require.NoError(t, err)
		require.EqualValues(t, n*(n+1)/2, s.Variables["total"])
		return after.TotalAlloc - before.TotalAlloc
	}
	small, large := allocated(50), allocated(500)
	t.Logf("%d and %d bytes", small, large)
	assert.Less(t, large, 14*small)
}

func TestAnInterruptedCompensationOfALoopKeepsItsOutputs(t *testing.T) {
	for input, want := range map[string]int{"$.[total]": 5 + 4 + 3, "$.0": 3} {
		store := sagalog.NewMemory()
		waiting := make(chan struct{})
		first, id := payAmounts(t, store, 5, input, func(ctx context.Context, paid, total int) int {
			if paid == 2 {
				close(waiting)
				<-ctx.Done()
			}
			return total + paid
		})
		go func() { _, _ = first.Compensate(t.Context(), id, nil) }()
		<-waiting
		stop(t, first)
		if input == "$.[total]" {
			log, err := store.Load(t.Context(), id)
			require.NoError(t, err)
			assert.EqualValues(t, want, log.Instance.EndParams["total"], "other engines compute the next input from this alone")
		}

		second := openEngine(t, saga.Config{Store: store, Logger: quiet()})
		var refunded []int
		require.NoError(t, second.Func("s", "pay", func(amount int) int { return amount }))
		require.NoError(t, second.Func("s", "refund", func(paid, _ int) any { refunded = append(refunded, paid); return nil }))
		_, err := second.Recover(t.Context())
		require.NoError(t, err)
		s, err := second.Get(t.Context(), id)
		require.NoError(t, err)
		assert.Equal(t, machine.Succeeded, s.Compensation)
		assert.Equal(t, []int{2, 1}, refunded)
		assert.EqualValues(t, want, s.Variables["total"])
	}
}
