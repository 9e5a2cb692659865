//go:build linux

package javatc

import (
	"context"
	"errors"
	"sync/atomic"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/client"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/rm"
	"github.com/qiao-tx/qiao/rm/tcc"
)

// heldAmounts are the arguments of the two tries that most scenarios make.
var heldAmounts = []hold{{"a", 1, 5}, {"b", 2, 7}}

// tries calls the try for each of heldAmounts, in a transaction whose function then returns end.
func (e *env) tries(h hooks, end error) error {
	action := e.action(h)
	return e.runGlobal(ampleTimeout, func(ctx context.Context) error {
		for _, arg := range heldAmounts {
			if err := action.Try(ctx, arg); err != nil {
				return err
			}
		}
		return end
	})
}

// failFirst returns a hook whose first n calls fail.
func failFirst(n int32) func(hold) error {
	var calls atomic.Int32
	return func(hold) error {
		if calls.Add(1) <= n {
			return errStop
		}
		return nil
	}
}

const confirmed = "1=15 2=27 3=30 / 1=10 2=20 3=30"

var tccScenarios = []scenario{
	{
		name: "commit", play: func(e *env) error { return e.tries(hooks{}, nil) },
		want: outcome{rows: confirmed, calls: "try a, try b, confirm a, confirm b", status: protocol.StatusCommitted},
	},
	{
		name: "rollback", play: func(e *env) error { return e.tries(hooks{}, errStop) },
		want: outcome{errors: "errStop", rows: untouched, calls: "try a, try b, cancel b, cancel a",
			status: protocol.StatusRollbacked},
	},
	{
		name: "with AT", play: func(e *env) error {
			action := e.action(hooks{})
			return e.runGlobal(ampleTimeout, func(ctx context.Context) error {
				return errors.Join(e.add(ctx, 3, 1), action.Try(ctx, heldAmounts[0]), e.addOther(ctx, 1, 1))
			})
		},
		want: outcome{rows: "1=15 2=20 3=31 / 1=11 2=20 3=30", calls: "try a, confirm a", status: protocol.StatusCommitted},
	},
	{
		name: "confirm is repeated", play: func(e *env) error {
			return e.tries(hooks{onConfirm: failFirst(1)}, nil)
		},
		want: outcome{rows: confirmed, calls: "try a, try b, confirm a, confirm a, confirm b", status: protocol.StatusCommitted},
	},
	{
		name: "cancel is repeated", play: func(e *env) error {
			return e.tries(hooks{onCancel: failFirst(1)}, errStop)
		},
		want: outcome{errors: "errStop", rows: untouched, calls: "try a, try b, cancel b, cancel b, cancel a",
			status: protocol.StatusRollbacked},
	},
	{
		name: "confirm fails for good", play: func(e *env) error {
			return e.tries(hooks{onConfirm: func(hold) error { return tcc.Unretryable(errStop) }}, nil)
		},
		want: outcome{errors: "tm.ErrHeuristic", rows: "1=10+5 2=20+7 3=30 / 1=10 2=20 3=30",
			calls: "try a, try b, confirm a", status: protocol.StatusCommitFailed},
		onJava: func(want *outcome) { want.status = protocol.StatusCommitFailed }, // Java does not forget this status
	},
	{
		name: "cancel fails for good", play: func(e *env) error {
			return e.tries(hooks{onCancel: func(hold) error { return tcc.Unretryable(errStop) }}, errStop)
		},
		want: outcome{errors: "errStop tm.ErrHeuristic", rows: "1=10+5 2=20+7 3=30 / 1=10 2=20 3=30",
			calls: "try a, try b, cancel b", status: protocol.StatusRollbackFailed},
		onJava: func(want *outcome) { want.status = protocol.StatusRollbackFailed },
	},
	{
		name: "empty rollback", play: func(e *env) error {
			return e.tries(hooks{onTry: func(hold) error { return errStop }}, nil)
		},
		want: outcome{errors: "errStop", rows: untouched, calls: "try a", status: protocol.StatusRollbacked},
	},
	{
		// Another replica gets the commit, so only the coordinator's store can tell it of the failure.
		name: "a failed try is cancelled at the commit", play: testFailedTry,
		want: outcome{rows: untouched, calls: "cancel", status: protocol.StatusCommitted},
	},
	{
		name: "the process of the action is away", play: testAway,
		want: outcome{rows: untouched, calls: "commit", status: protocol.StatusCommitted},
	},
	{
		name: "suspension", play: testSuspension,
		want: outcome{errors: "fence.ErrSuspended tm.ErrTimedOut", rows: untouched, status: protocol.StatusTimeoutRollbacked},
	},
}

// testFailedTry commits after a try has failed in a process that has since ended.
func testFailedTry(e *env) error {
	note := func(call string) func(context.Context, int) error {
		return func(context.Context, int) error { e.called("%s", call); return nil }
	}
	action := tcc.Action[int]{
		Name: "pay-" + e.participantID, Try: func(context.Context, int) error { return errStop }, Confirm: note("confirm"), Cancel: note("cancel"),
	}
	handle, err := tcc.Register(e.t.Context(), e.participant.RM(), action)
	require.NoError(e.t, err)
	tx := e.begin(ampleTimeout)
	require.ErrorIs(e.t, handle.Try(xid.NewContext(e.t.Context(), tx.XID()), 1), errStop)
	require.NoError(e.t, e.participant.Close(e.t.Context()))
	e.participant = e.tc.openClient(e.t, client.Config{ApplicationID: e.participantID})
	_, err = tcc.Register(e.t.Context(), e.participant.RM(), action)
	require.NoError(e.t, err)
	return tx.Commit(e.t.Context())
}

// testAway commits while the participant is disconnected. The decision must stand, and the participant must receive it
// when it reconnects.
func testAway(e *env) error {
	s := e.newStub(protocol.TypeTCC, nil)
	tx := e.begin(ampleTimeout)
	require.NoError(e.t, s.branch(tx.XID(), ""))
	require.NoError(e.t, e.participant.Close(e.t.Context()))
	err := tx.Commit(e.t.Context())
	e.await(tx.XID(), protocol.StatusCommitRetrying, protocol.StatusCommitting)
	e.participant = e.tc.openClient(e.t, client.Config{ApplicationID: e.participantID})
	require.NoError(e.t, e.participant.RM().RegisterResource(e.t.Context(), s))
	return err
}

// testSuspension lets a try arrive after its cancel.
func testSuspension(e *env) error {
	action := e.action(hooks{beforeTry: func(ctx context.Context) error {
		e.await(xid.FromContext(ctx), protocol.StatusTimeoutRollbacked, protocol.StatusFinished)
		return nil
	}})
	var err error
	tx := e.undecided(func(ctx context.Context) error {
		err = action.Try(ctx, heldAmounts[0])
		if errors.Is(err, rm.ErrNotActive) {
			return err
		}
		return nil
	})
	late := tx.Commit(e.t.Context())
	require.Error(e.t, late)
	return errors.Join(err, late)
}
