package api

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/server/operator"
	"github.com/qiao-tx/qiao/storage"
)

// Java saga engines and sagas written in code send no outline of their state machine. Only the sequence of the states
// that have run is then known.
func TestASagaWithoutAnOutlineIsItsPath(t *testing.T) {
	t.Parallel()
	run := func(resource string, status protocol.BranchStatus, data string) storage.Branch {
		return storage.Branch{Type: protocol.TypeSaga, ResourceID: resource, Status: status, ApplicationData: data}
	}
	state := storage.State{Branches: []storage.Branch{
		run("sell#Pay", protocol.BranchPhaseTwoRollbacked, `{"qiao::saga":{"states":["Pay"],"next":[[7]],"undo":[-1]}}`),
		run("sell#Pay", protocol.BranchPhaseTwoCommitted, ""),
		run("inner#Pack", protocol.BranchRegistered, "{"),
		run("sell#Ship", protocol.BranchPhaseTwoRollbackFailedRetryable, ""),
	}}
	require.Equal(t, []operator.Saga{
		{Machine: "sell", States: []operator.SagaState{
			{Name: "Pay", Next: []string{"Ship"}, Runs: 2, Standing: operator.SagaPassed},
			{Name: "Ship", Next: []string{}, Runs: 1, Standing: operator.SagaUndoFails},
		}},
		{Machine: "inner", States: []operator.SagaState{{Name: "Pack", Next: []string{}, Runs: 1, Standing: operator.SagaPassed}}},
	}, sagasOf(&state))
}

// A nested saga has finished once the enclosing saga has moved to a later state, although no engine reports that the
// nested saga's last state has succeeded.
func TestWhereASagaInsideAnotherStands(t *testing.T) {
	t.Parallel()
	standing := func(resources ...string) operator.SagaStanding {
		var state storage.State
		for _, r := range resources {
			state.Branches = append(state.Branches, storage.Branch{Type: protocol.TypeSaga, ResourceID: r, Status: protocol.BranchRegistered})
		}
		return sagasOf(&state)[1].States[0].Standing
	}
	require.Equal(t, operator.SagaHere, standing("sell#Call", "inner#Pack"))
	require.Equal(t, operator.SagaPassed, standing("sell#Call", "inner#Pack", "sell#Ship"))
	require.Equal(t, operator.SagaHere, standing("sell@1#Ship", "sell@1#gift@1", "gift@1#wrap"))
	require.Equal(t, operator.SagaPassed, standing("sell@1#gift@1", "gift@1#wrap", "sell@1#pay"))
}
