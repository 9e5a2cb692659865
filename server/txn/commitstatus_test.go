package txn

import (
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/storage"
)

// inStatus returns a transaction, unfinished or finished, that has the given status.
func inStatus(s protocol.GlobalStatus) storage.State {
	state := storage.State{XID: testXID, Revision: 3, Global: storage.Global{ID: 1, Status: s, TimeoutMillis: 60_000}}
	switch s {
	case protocol.StatusCommitted, protocol.StatusRollbacked, protocol.StatusTimeoutRollbacked, protocol.StatusFinished:
		state.Outcome = s
	case protocol.StatusUnKnown: // The store does not know the transaction.
		return storage.State{XID: testXID}
	default:
		state.Branches = []storage.Branch{{ID: 2, Type: protocol.TypeTCC, Status: protocol.BranchRegistered}}
	}
	return state
}

// javaAcceptsCommit reports whether Java's TransactionalTemplate treats the reply to a GlobalCommit as a success. It
// throws an exception for five statuses, and accepts all others.
func javaAcceptsCommit(s protocol.GlobalStatus) bool {
	switch s {
	case protocol.StatusTimeoutRollbacking, protocol.StatusTimeoutRollbackRetrying,
		protocol.StatusTimeoutRollbacked, protocol.StatusTimeoutRollbackFailed, protocol.StatusFinished:
		return false
	}
	return true
}

// javaRollbackResult returns how Java's TransactionalTemplate interprets the reply to a GlobalRollback.
func javaRollbackResult(s protocol.GlobalStatus) string {
	switch s {
	case protocol.StatusRollbacked, protocol.StatusTimeoutRollbacked, protocol.StatusFinished:
		return "done"
	case protocol.StatusRollbacking, protocol.StatusRollbackRetrying,
		protocol.StatusTimeoutRollbacking, protocol.StatusTimeoutRollbackRetrying:
		return "going on"
	case protocol.StatusRollbackFailed, protocol.StatusTimeoutRollbackFailed, protocol.StatusRollbackRetryTimeout:
		return "failed"
	}
	return "warning"
}

// This test checks invariant I10 for every request and every status that a transaction can have. Java's client must
// conclude the real outcome or get an error. It must never conclude the opposite outcome.
func TestAnswersTellJavaTheTruth(t *testing.T) {
	for _, c := range []struct {
		is             protocol.GlobalStatus
		toCommit       protocol.GlobalStatus
		toRollback     protocol.GlobalStatus
		readAsRollback string
	}{
		{protocol.StatusUnKnown, protocol.StatusFinished, protocol.StatusFinished, "done"},
		{protocol.StatusCommitting, protocol.StatusCommitting, protocol.StatusCommitting, "warning"},
		{protocol.StatusCommitRetrying, protocol.StatusCommitRetrying, protocol.StatusCommitRetrying, "warning"},
		{protocol.StatusAsyncCommitting, protocol.StatusCommitted, protocol.StatusAsyncCommitting, "warning"},
		{protocol.StatusCommitted, protocol.StatusCommitted, protocol.StatusCommitted, "warning"},
		{protocol.StatusCommitFailed, protocol.StatusFinished, protocol.StatusCommitFailed, "warning"},
		{protocol.StatusRollbacking, protocol.StatusTimeoutRollbacking, protocol.StatusRollbacking, "going on"},
		{protocol.StatusRollbackRetrying, protocol.StatusTimeoutRollbacking, protocol.StatusRollbackRetrying, "going on"},
		{protocol.StatusTimeoutRollbacking, protocol.StatusTimeoutRollbacking, protocol.StatusTimeoutRollbacking, "going on"},
		{protocol.StatusTimeoutRollbackRetrying, protocol.StatusTimeoutRollbacking, protocol.StatusTimeoutRollbackRetrying, "going on"},
		{protocol.StatusRollbacked, protocol.StatusTimeoutRollbacked, protocol.StatusRollbacked, "done"},
		{protocol.StatusTimeoutRollbacked, protocol.StatusTimeoutRollbacked, protocol.StatusTimeoutRollbacked, "done"},
		{protocol.StatusRollbackFailed, protocol.StatusTimeoutRollbackFailed, protocol.StatusRollbackFailed, "failed"},
		{protocol.StatusTimeoutRollbackFailed, protocol.StatusTimeoutRollbackFailed, protocol.StatusTimeoutRollbackFailed, "failed"},
		{protocol.StatusFinished, protocol.StatusFinished, protocol.StatusFinished, "done"},
	} {
		s := inStatus(c.is)
		answer := CommitAnswer(replyTo(t, s, Commit{}).Status)
		assert.Equal(t, c.toCommit, answer, "commit of %s", c.is)
		committed := phaseOfStatus(c.is) == committing || c.is == protocol.StatusCommitted
		assert.Equal(t, committed, javaAcceptsCommit(answer), "what Java makes of a commit of %s", c.is)

		answer = replyTo(t, s, Rollback{}).Status
		assert.Equal(t, c.toRollback, answer, "rollback of %s", c.is)
		assert.Equal(t, c.readAsRollback, javaRollbackResult(answer), "what Java makes of a rollback of %s", c.is)

		reported := protocol.StatusCommitted
		answer = replyTo(t, s, SagaReport{Status: reported}).Status
		if c.is == protocol.StatusUnKnown { // Seata's Java server also echoes the reported status.
			assert.Equal(t, reported, answer)
			continue
		}
		assert.Equal(t, c.is, answer, "report to %s, which is no saga", c.is)
	}
}

// For every status, known or not, Java treats the reply to a commit as a success exactly if the transaction commits.
func TestOnlyCommitsAreAnsweredAsCommits(t *testing.T) {
	for n := -128; n < 128; n++ {
		s := protocol.GlobalStatus(n)
		committed := phaseOfStatus(s) == committing || s == protocol.StatusStopCommitOrCommitRetry
		require.Equal(t, committed, javaAcceptsCommit(CommitAnswer(s)), "%s", s)
	}
}

// replyTo returns the reply to a request, and checks that the request changes nothing.
func replyTo(t *testing.T, s storage.State, e Event) Reply {
	t.Helper()
	batch, effects, err := Machine{}.WithDefaults().Step(s, 1000, e)
	require.NoError(t, err)
	require.Nil(t, batch, "%s of %s", e.kind(), Status(&s))
	require.Len(t, effects, 1)
	r, ok := effects[0].(Reply)
	require.True(t, ok)
	require.Nil(t, r.Refused)
	return r
}

func TestATransactionTakesOnlySoManyBranches(t *testing.T) {
	m := Machine{MaxBranches: 2}.WithDefaults()
	state := inStatus(protocol.StatusBegin)
	for i, taken := range []bool{true, false} {
		batch, effects, err := m.Step(state, 1, &Register{ID: int64(10 + i), Type: protocol.TypeTCC, ResourceID: "r"})
		require.NoError(t, err)
		require.Len(t, effects, 1)
		require.Equal(t, taken, batch != nil)
		if taken {
			state, err = state.Apply(batch)
			require.NoError(t, err)
			continue
		}
		assert.ErrorContains(t, effects[0].(Reply).Refused, "has 2 branches, as many as max-branches allows")
	}
}

// A missing response does not hide the error that the service returned earlier. The service's next response replaces
// both problems.
func TestNoAnswerDoesNotHideTheLastOne(t *testing.T) {
	s := inStatus(protocol.StatusRollbackRetrying)
	for _, c := range []struct {
		answer Answer
		want   string
	}{
		{Answer{BranchID: 2, Reason: "no client is connected"}, "no client is connected"},
		{Answer{BranchID: 2, Status: protocol.BranchPhaseTwoRollbackFailedRetryable, Reason: "the row is locked"}, "the row is locked"},
		{Answer{BranchID: 2, Reason: "no answer in time"}, "no answer in time\nthe row is locked"},
		{Answer{BranchID: 2, Reason: "no answer again"}, "no answer again\nthe row is locked"},
		{Answer{BranchID: 2, Status: protocol.BranchPhaseTwoRollbackFailedRetryable, Reason: "the disk is full"}, "the disk is full"},
	} {
		batch, _, err := Machine{}.WithDefaults().Step(s, 1_000_000, &Answers{Rollback: true, Answers: []Answer{c.answer}})
		require.NoError(t, err)
		s, err = s.Apply(batch)
		require.NoError(t, err)
		require.Equal(t, c.want, Reason(s.Global.Evidence))
	}
}
