package client

import (
	"context"
	"fmt"
	"io"
	"testing"

	"github.com/stretchr/testify/assert"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/rpc"
)

// Each row describes a request and the outcome of an attempt, and has the decision that must follow.
func TestRetryPolicy(t *testing.T) {
	const none, key, keyAtOurs = 0, 1, 2 // no idempotency key; a key at a Java node; a key at a Qiao node
	const first, late = 0, maxRetries
	for _, test := range []struct {
		kind     requestKind
		event    attemptOutcome
		doubt    bool // an earlier attempt may have been executed
		key      int
		refusals int
		want     retryDecision
	}{
		{kindCommit, answered, true, none, late, returnResponse},
		{kindIdempotent, unsendable, false, none, first, reject},

		{kindIdempotent, unsent, false, none, late, retryAny},
		{kindRegister, unsent, false, none, late, retryAny},
		{kindRegister, unsent, true, keyAtOurs, late, retryOnlyQiao},

		{kindBegin, unanswered, false, none, first, retryAny},
		{kindCommit, unanswered, false, none, late, retryAny},
		{kindRollback, unanswered, false, none, late, retryAny},
		{kindIdempotent, unanswered, false, none, late, retryAny},
		{kindIdempotent, unanswered, false, keyAtOurs, first, retryPreferQiao}, // an AT branch
		{kindIdempotent, unanswered, false, key, first, retryPreferQiao},
		{kindRegister, unanswered, false, keyAtOurs, first, retryOnlyQiao},
		{kindRegister, unanswered, false, key, first, giveUp},
		{kindRegister, unanswered, false, none, first, giveUp},

		{kindBegin, nodeLeaving, false, none, late, retryAny},

		{kindBegin, refusedUnexecuted, false, none, first, retryAny},
		{kindRegister, refusedUnexecuted, false, none, first, retryAny},
		{kindIdempotent, refusedUnexecuted, false, none, late, returnResponse},
		{kindRegister, refusedUnexecuted, true, keyAtOurs, late, retryOnlyQiao},
		{kindRollback, refusedUnexecuted, false, none, late, returnResponse},
		{kindCommit, refusedUnexecuted, false, none, late, retryAny},

		{kindCommit, refused, false, none, first, retryAny},
		{kindRollback, refused, false, none, first, retryAny},
		{kindCommit, refused, false, none, late, returnResponse},
		{kindIdempotent, refused, false, none, first, returnResponse},
		{kindRegister, refused, true, keyAtOurs, first, returnResponse}, // for example, a row is locked

		{kindCommit, storeUnwritten, false, none, late, retryAny},
		{kindCommit, storeUnconfirmed, false, none, late, retryAny},
		{kindRollback, storeUnwritten, false, none, first, retryAny},
		{kindRollback, storeUnconfirmed, false, none, late, giveUp},
		{kindIdempotent, storeUnwritten, false, none, first, giveUp},
		{kindRegister, storeUnwritten, false, keyAtOurs, first, giveUp},
		{kindRegister, storeUnwritten, true, keyAtOurs, late, retryOnlyQiao},
		{kindRegister, storeUnconfirmed, false, keyAtOurs, late, retryOnlyQiao},
		{kindRegister, storeUnconfirmed, false, none, first, giveUp},
	} {
		s := retryState{
			kind: test.kind, outcome: test.event, hasKey: test.key != none, fromQiao: test.key == keyAtOurs,
			inDoubt: test.doubt || test.event.mayHaveExecuted(), retries: test.refusals,
		}
		assert.Equal(t, test.want, s.next(), "%+v", s)
	}
	for event, verdicts := range map[attemptOutcome][2]retryDecision{refused: {returnResponse, retryAny}, storeUnwritten: {giveUp, retryAny}} {
		for i, several := range []bool{false, true} { // with several nodes, another node may accept the begin
			assert.Equal(t, verdicts[i], retryState{kind: kindBegin, outcome: event, severalNodes: several}.next())
		}
	}
}

func TestOutcomeOfAnAttempt(t *testing.T) {
	refusal := func(code protocol.ExceptionCode, key, value string) rpc.Response {
		return rpc.Response{Message: &protocol.GlobalCommitResult{TxResult: protocol.Failure(code, "no")}, Head: map[string]string{key: value}}
	}
	lost := func(cause error, sent bool) error { return fmt.Errorf("node: %w", &rpc.Error{Err: cause, Sent: sent}) }
	for _, test := range []struct {
		answer rpc.Response
		err    error
		want   attemptOutcome
	}{
		{rpc.Response{Message: &protocol.GlobalCommitResult{TxResult: protocol.OK()}}, nil, answered},
		{rpc.Response{Message: &protocol.RegisterTMResult{}}, nil, answered},
		{refusal(protocol.ExceptionGlobalTransactionNotExist, "", ""), nil, answered},
		{refusal(protocol.ExceptionTransactionTimeout, "", ""), nil, answered},
		{refusal(protocol.ExceptionFailedStore, "", ""), nil, refused},
		{refusal(protocol.ExceptionNotRaftLeader, "", ""), nil, refusedUnexecuted},
		{refusal(protocol.ExceptionFailedLockGlobalTransaction, "", ""), nil, refusedUnexecuted},
		{refusal(protocol.ExceptionBeginFailed, protocol.HeadLeaving, "1"), nil, nodeLeaving},
		{refusal(protocol.ExceptionBeginFailed, protocol.HeadBusy, "200"), nil, refusedUnexecuted},
		{refusal(protocol.ExceptionFailedStore, protocol.HeadStore, protocol.Unwritten), nil, storeUnwritten},
		{refusal(protocol.ExceptionUnknown, protocol.HeadStore, protocol.MaybeWritten), nil, storeUnconfirmed},
		{rpc.Response{}, lost(rpc.ErrClosed, false), unsent},
		{rpc.Response{}, lost(rpc.ErrOverloaded, false), unsent},
		{rpc.Response{}, lost(context.Canceled, false), unsent},
		{rpc.Response{}, lost(rpc.ErrClosed, true), unanswered},
		{rpc.Response{}, lost(rpc.ErrTimeout, true), unanswered},
		{rpc.Response{}, lost(context.DeadlineExceeded, true), unanswered},
		{rpc.Response{}, lost(io.ErrShortBuffer, false), unsendable},
	} {
		assert.Equal(t, test.want, outcomeOf(test.answer, test.err), "%+v %v", test.answer, test.err)
	}
}
