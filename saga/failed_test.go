package saga_test

import (
	"errors"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/saga"
	"github.com/qiao-tx/qiao/saga/machine"
	"github.com/qiao-tx/qiao/saga/sagalog"
)

// anyOutcome drops the error of a saga that has ended without success, for tests that inspect the saga itself.
func anyOutcome(s *saga.Saga, err error) (*saga.Saga, error) {
	if errors.As(err, new(*saga.FailedError)) {
		return s, nil
	}
	return s, err
}

func TestAnOperationThatMissesItsGoalReturnsAnError(t *testing.T) {
	e := openEngine(t, saga.Config{Store: sagalog.NewMemory(), Logger: quiet()})
	outage := errDown
	require.NoError(t, e.Func("s", "pay", func() error { return outage }))
	require.NoError(t, e.Func("s", "refund", func() error { return outage }))
	define(t, e, `{"Name": "pay", "StartState": "Pay", "States": {
	  "Pay": {"Type": "ServiceTask", "ServiceName": "s", "ServiceMethod": "pay", "CompensateState": "Refund"},
	  "Refund": {"Type": "ServiceTask", "ServiceName": "s", "ServiceMethod": "refund"}}}`)

	var failed *saga.FailedError
	s, err := e.Start(t.Context(), "pay", nil, saga.StartOptions{})
	require.ErrorAs(t, err, &failed)
	assert.Same(t, s, failed.Saga)
	_, err = e.Forward(t.Context(), s.ID, nil)
	assert.ErrorAs(t, err, &failed)
	s, err = e.Compensate(t.Context(), s.ID, nil)
	require.ErrorContains(t, err, "Pay could not be undone")
	assert.NotEqual(t, machine.Succeeded, s.Compensation)

	outage = nil
	_, err = e.Compensate(t.Context(), s.ID, nil)
	assert.NoError(t, err)
	_, err = e.Start(t.Context(), "pay", nil, saga.StartOptions{})
	assert.NoError(t, err)
}

func TestAMistakeInANestedMachineStopsTheOuterMachine(t *testing.T) {
	e := openEngine(t, saga.Config{Store: sagalog.NewMemory(), Logger: quiet()})
	var calls []string
	for _, name := range []string{"pay", "refund", "ship"} {
		require.NoError(t, e.Func("s", name, func() string {
			calls = append(calls, name)
			return "pending"
		}))
	}
	define(t, e,
		`{"Name": "pay", "StartState": "Pay", "States": {
		  "Pay": {"Type": "ServiceTask", "ServiceName": "s", "ServiceMethod": "pay", "CompensateState": "Refund", "Status": {"#root == 'paid'": "SU"}},
		  "Refund": {"Type": "ServiceTask", "ServiceName": "s", "ServiceMethod": "refund"}}}`,
		`{"Name": "order", "StartState": "Pay", "States": {
		  "Pay": {"Type": "SubStateMachine", "StateMachineName": "pay", "Next": "Ship"},
		  "Ship": {"Type": "ServiceTask", "ServiceName": "s", "ServiceMethod": "ship"}}}`)

	s, err := e.Start(t.Context(), "order", nil, saga.StartOptions{})
	assert.ErrorContains(t, err, "no rule of Status holds")
	assert.Equal(t, machine.Unknown, s.Status)
	_, err = e.Compensate(t.Context(), s.ID, nil)
	require.NoError(t, err)
	assert.Equal(t, []string{"pay", "refund"}, calls)
}
