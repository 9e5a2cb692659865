package doctor

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/server/operator"
	"github.com/qiao-tx/qiao/server/txn"
)

func TestASilentRollbackFailureSuggestsAMissingUndoTable(t *testing.T) {
	const rollback, commit = protocol.BranchPhaseTwoRollbackFailedRetryable, protocol.BranchPhaseTwoCommitFailedRetryable
	for _, c := range []struct {
		resource  string
		failure   txn.Problem
		suggested bool
	}{
		{"jdbc:mysql://db/shop", txn.Problem{Status: rollback}, true},
		{"jdbc:mysql://db/shop", txn.Problem{Status: rollback, Text: "connection refused"}, false},
		{"jdbc:mysql://db/shop", txn.Problem{Status: commit}, false},
		{"reserve-stock", txn.Problem{Status: rollback}, false},
	} {
		group := operator.ProblemGroup{Problem: operator.Problem{Resource: c.resource}, Example: operator.Transaction{Reason: c.failure.Why()}}
		assert.Equal(t, c.suggested, strings.Contains(Remedy(&group), "undo_log"), "%+v", c)
	}
}
