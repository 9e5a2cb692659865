package machine_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/saga/machine"
	"github.com/qiao-tx/qiao/saga/statelang"
)

// A loop that cannot continue must wait for its calls in flight before the saga ends. Otherwise another engine could
// undo a call that is still running.
func TestALoopEndsAfterItsCalls(t *testing.T) {
	for name, condition := range map[string]string{
		"the next element cannot begin":         "false",
		"the condition cannot be evaluated now": "[nrOfCompletedInstances] == 0 ? false : [nobody].size() == 1",
	} {
		for _, failure := range []*machine.Failure{nil, {Class: "Late"}, {Class: "Away", Network: machine.NotSent}} {
			t.Run(name, func(t *testing.T) {
				m, err := statelang.Parse([]byte(`{"Name": "m", "StartState": "Pay", "States": {
					"Pay": {"Type": "ServiceTask", "ServiceName": "s", "ServiceMethod": "pay", "CompensateState": "Refund",
						"Loop": {"Collection": "$.[items]", "Parallel": 2, "CompletionCondition": "` + condition + `"}},
					"Refund": {"Type": "ServiceTask", "ServiceName": "s", "ServiceMethod": "refund"}}}`))
				require.NoError(t, err)
				p, err := machine.Compile(m)
				require.NoError(t, err)
				now := time.Now()
				x := machine.New(p, machine.Settings{}, &machine.Instance{ID: "i", StartParams: map[string]any{"items": []any{"a", "b", "c"}}})
				calls := x.Begin(now).Calls
				require.Len(t, calls, 2)
				calls[0].Row.ID, calls[1].Row.ID = "1", "2"
				step := x.Returned(now, machine.Result{Row: calls[0].Row})
				if condition == "false" {
					require.Len(t, step.Calls, 1)
					step = x.Refuse(now, step, &machine.Failure{Class: "Ended", Message: "the transaction takes no more branches"})
				}
				require.False(t, step.Ended)
				require.Empty(t, step.Calls)
				require.Equal(t, []*machine.Row{calls[0].Row}, step.Batch.Done)
				step = x.Returned(now, machine.Result{Row: calls[1].Row, Failure: failure})
				require.True(t, step.Ended)
				require.NotNil(t, step.Fault)
				require.Equal(t, []*machine.Row{calls[1].Row}, step.Batch.Done)
				want := machine.Succeeded
				if failure != nil {
					want = map[string]machine.Status{"Late": machine.Unknown, "Away": machine.Failed}[failure.Class]
				}
				require.Equal(t, want, calls[1].Row.Status)
				require.Equal(t, machine.Unknown, x.Instance.Status)
			})
		}
	}
}
