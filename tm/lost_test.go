package tm

import (
	"testing"

	"github.com/stretchr/testify/assert"

	"github.com/qiao-tx/qiao/protocol"
)

func TestJudgingARollback(t *testing.T) {
	const done, running, forgotten = protocol.StatusRollbacked, protocol.StatusRollbackRetrying, protocol.StatusFinished
	for name, c := range map[string]struct {
		evidence rollbackEvidence
		undo     bool
		remains  error
	}{
		"another replica has rolled a counted branch back": {rollbackEvidence{status: done, counted: true, ownWork: true, calls: true}, false, nil},
		"Seata has left out a branch of this process":      {rollbackEvidence{status: done, ownWork: true, calls: true}, true, nil},
		"Seata is still rolling back":                      {rollbackEvidence{status: running, ownWork: true}, false, nil},
		"forgotten after its rollback":                     {rollbackEvidence{status: forgotten}, false, nil},
		"forgotten with a call":                            {rollbackEvidence{status: forgotten, calls: true}, false, errForgottenCalls},
		"lost with a call":                                 {rollbackEvidence{status: forgotten, ownWork: true, calls: true}, true, errLostCalls},
		"a lost commit request, and then a timeout":        {rollbackEvidence{status: done, ownWork: true, commitInDoubt: true}, false, nil},
		"a lost commit request, and a lost branch":         {rollbackEvidence{status: done, missing: true, ownWork: true, commitInDoubt: true}, false, errLostInDoubt},
		"a branch has committed":                           {rollbackEvidence{status: done, counted: true, ownWork: true, committing: true}, false, errLostCommit},
	} {
		undo, remains := c.evidence.judge()
		assert.Equal(t, c.undo, undo, name)
		assert.Equal(t, c.remains, remains, name)
	}
}
