package saga_test

import (
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/saga"
	"github.com/qiao-tx/qiao/saga/machine"
	"github.com/qiao-tx/qiao/saga/sagalog"
)

// TestWhatAMachineInsideHasPaid checks that the changes of a nested state machine count as changes of the outer saga.
// If the saga fails afterwards, its status is unknown (UN), and not failed without any change (FA).
func TestWhatAMachineInsideHasPaid(t *testing.T) {
	e := openEngine(t, saga.Config{Store: sagalog.NewMemory(), Logger: quiet()})
	refunded := 0
	require.NoError(t, e.Func("s", "look", func() {}))
	require.NoError(t, e.Func("s", "pay", func() {}))
	require.NoError(t, e.Func("s", "refund", func() { refunded++ }))
	require.NoError(t, e.Func("s", "ship", func() error { return &saga.Exception{Class: "Away", NotSent: true} }))
	define(t, e,
		`{"Name": "look", "StartState": "Look", "States": {"Look": {"Type": "ServiceTask", "ServiceName": "s", "ServiceMethod": "look"}}}`,
		`{"Name": "pay", "StartState": "Pay", "States": {
		  "Pay": {"Type": "ServiceTask", "ServiceName": "s", "ServiceMethod": "pay", "CompensateState": "Refund"},
		  "Refund": {"Type": "ServiceTask", "ServiceName": "s", "ServiceMethod": "refund"}}}`,
		`{"Name": "inner", "StartState": "In", "States": {"In": {"Type": "SubStateMachine", "StateMachineName": "pay"}}}`)
	for inside, status := range map[string]machine.Status{"look": machine.Failed, "pay": machine.Unknown, "inner": machine.Unknown} {
		define(t, e, `{"Name": "order", "StartState": "First", "States": {
		  "First": {"Type": "SubStateMachine", "StateMachineName": "`+inside+`", "Next": "Ship"},
		  "Ship": {"Type": "ServiceTask", "ServiceName": "s", "ServiceMethod": "ship", "IsForUpdate": true}}}`)
		ended, err := anyOutcome(e.Start(t.Context(), "order", nil, saga.StartOptions{}))
		require.NoError(t, err)
		assert.Equal(t, status, ended.Status, inside)
		undone, err := e.Compensate(t.Context(), ended.ID, nil)
		require.NoError(t, err)
		assert.Equal(t, machine.Succeeded, undone.Compensation, inside)
	}
	assert.Equal(t, 2, refunded)
}
