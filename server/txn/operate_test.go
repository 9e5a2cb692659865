package txn

import (
	"math"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/storage"
)

// A call that was in flight when the operator stopped the retries must not resume them, because the operator may be
// about to repair data by hand.
func TestAStoppedSagaStaysStopped(t *testing.T) {
	machine := Machine{}.WithDefaults()
	s := storage.State{XID: testXID}
	for i, e := range []Event{
		&Begin{XID: testXID, ID: 1, Name: "$Saga_order"}, SagaReport{Status: protocol.StatusCommitRetrying},
		Operate{Ask: AskStop}, SagaReport{Status: protocol.StatusRollbackRetrying},
	} {
		batch, _, err := machine.Step(s, int64(i), e)
		require.NoError(t, err)
		require.NotNil(t, batch, "step %d", i)
		s, err = s.Apply(batch)
		require.NoError(t, err)
		require.Equal(t, i >= 2, IsStopped(&s), "step %d", i)
	}
	require.False(t, Commits(&s))
	batch, _, err := machine.Step(s, 10, Operate{Ask: AskResume})
	require.NoError(t, err)
	require.NotNil(t, batch)
}

// An operator can roll back a saga that is going forward, even after stopping its retries.
func TestAStoppedSagaCanBeUndone(t *testing.T) {
	machine := Machine{}.WithDefaults()
	s := storage.State{XID: testXID}
	for i, e := range []Event{
		&Begin{XID: testXID, ID: 1, Name: "$Saga_order"}, SagaReport{Status: protocol.StatusCommitRetrying}, Operate{Ask: AskStop}, Operate{Ask: AskRollback},
	} {
		batch, effects, err := machine.Step(s, int64(i), e)
		require.NoError(t, err)
		require.NotNil(t, batch, "step %d: %+v", i, effects)
		s, err = s.Apply(batch)
		require.NoError(t, err)
	}
	require.Equal(t, protocol.StatusRollbackRetrying, Status(&s))
	require.NotZero(t, s.Global.DueAt)
}

// The count of attempts must not overflow, because a negative count means that the retries are stopped.
func TestTheCountOfAttemptsSaturates(t *testing.T) {
	s := storage.State{XID: testXID, Revision: 1, Global: storage.Global{Name: "$Saga_order", Status: protocol.StatusRollbackRetrying, Attempts: math.MaxInt32}}
	batch, _, err := Machine{}.WithDefaults().Step(s, 1000, SagaReport{Status: protocol.StatusRollbackRetrying})
	require.NoError(t, err)
	require.EqualValues(t, math.MaxInt32, batch.Global.Attempts)
}
