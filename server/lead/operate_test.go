package lead

import (
	"context"
	"errors"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/server/audit"
	"github.com/qiao-tx/qiao/server/coordinator"
	"github.com/qiao-tx/qiao/server/operator"
)

// followerElection is an Election that always reports the same leader, as a follower sees it.
type followerElection struct {
	Election
	leader string
}

func (f followerElection) Leader() (string, <-chan struct{}) { return f.leader, nil }

// A follower forwards an operator's action to the leader, and returns a clear error if that is not possible.
func TestOperatorsReachTheLeader(t *testing.T) {
	inWorld(t, func(w *world) {
		w.elect("here:1")
		x := w.one(w.ask(&protocol.GlobalBegin{TimeoutMillis: 60_000}, nil)).(*protocol.GlobalBeginResult).XID
		older := false
		var broken error
		follower := func(leader string) *Router {
			return New(Config{
				Address: "follower:1", Election: followerElection{leader: leader}, Unsent: func(err error) bool { return errors.Is(err, errUnsent) },
				Forward: func(_ string, from coordinator.Caller, m protocol.Message, head map[string]string, done func(protocol.Message, map[string]string, error)) {
					if older {
						head = nil
					}
					if broken != nil {
						done(nil, nil, broken)
						return
					}
					w.Here().Handle(from, m, head, func(m protocol.Message, head map[string]string) { done(m, head, nil) })
				},
			})
		}
		act := func(leader string, kind operator.Kind) *operator.Error {
			err := follower(leader).Operate(context.Background(), x, operator.Action{Kind: kind, Reason: "it hangs"}, "10.0.0.7:5")
			var e *operator.Error
			if err != nil {
				require.ErrorAs(t, err, &e)
				require.NotEmpty(t, e.Remedy)
			}
			return e
		}
		require.Equal(t, "refused", act("here:1", operator.Stop).Code)
		require.Equal(t, "unavailable", act("", operator.Rollback).Code)
		older = true
		require.Contains(t, act("here:1", operator.Rollback).Message, "nothing was done")
		older = false
		broken = errUnsent
		require.Contains(t, act("here:1", operator.Rollback).Message, "nothing was done")
		broken = errBroke
		require.Contains(t, act("here:1", operator.Rollback).Remedy, "may have been carried out")
		broken = nil
		require.Nil(t, act("here:1", operator.Rollback))
		records, err := audit.List(context.Background(), w.store, x)
		require.NoError(t, err)
		require.Len(t, records, 1)
		require.Equal(t, "10.0.0.7:5", records[0].From)

		w.elect("other:1")
		require.Contains(t, act("here:1", operator.Rollback).Message, "changed its leader")
	})
}
