package coordinator

import (
	"testing"

	"github.com/stretchr/testify/assert"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/storage"
)

// The engine refuses to resolve a step of a saga inside another one.
func TestTheOuterStepOfASagaIsOffered(t *testing.T) {
	t.Parallel()
	step := func(id int64, resource string) storage.Branch {
		return storage.Branch{ID: id, Type: protocol.TypeSaga, ResourceID: resource, Status: protocol.BranchPhaseTwoRollbackFailedRetryable}
	}
	s := storage.State{Branches: []storage.Branch{step(1, "sell@1#gift@1"), step(2, "gift@1#wrap")}}
	s.Global.Status = protocol.StatusRollbackRetrying
	assert.Equal(t, []int64{1}, unresolved(&s))
}
