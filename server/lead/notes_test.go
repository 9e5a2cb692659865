package lead

import (
	"context"
	"errors"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/server/coordinator"
	"github.com/qiao-tx/qiao/storage"
)

// A follower forwards the writes of notes, such as accounts, to the leader.
func TestNotesReachTheLeader(t *testing.T) {
	inWorld(t, func(w *world) {
		w.elect("here:1")
		unhandled := false
		var broken error
		leader := "here:1"
		follower := New(Config{
			Address: "follower:1", Election: followerElection{leader: leader}, Unsent: func(err error) bool { return errors.Is(err, errUnsent) },
			Forward: func(_ string, from coordinator.Caller, m protocol.Message, head map[string]string, done func(protocol.Message, map[string]string, error)) {
				if unhandled {
					head = nil
				}
				if broken != nil {
					done(nil, nil, broken)
					return
				}
				w.Here().Handle(from, m, head, func(m protocol.Message, head map[string]string) { done(m, head, nil) })
			},
		})
		swap := func(old, value string) error {
			return follower.SwapNote(context.Background(), old, storage.Note{Kind: storage.NotePeople, Key: "k", Value: value})
		}
		require.NoError(t, swap("", "one"))
		require.ErrorIs(t, swap("", "two"), storage.ErrMoved)
		notes, err := w.store.Notes(context.Background(), storage.NotePeople)
		require.NoError(t, err)
		require.Equal(t, []storage.Note{{Kind: storage.NotePeople, Key: "k", Value: "one"}}, notes)

		unhandled = true
		require.ErrorContains(t, swap("one", "two"), "has not handled the request")
		unhandled = false
		broken = errUnsent
		require.ErrorIs(t, swap("one", "two"), storage.ErrUnavailable)
		broken = errBroke
		require.ErrorIs(t, swap("one", "two"), storage.ErrUnknown)
		broken = nil
		require.ErrorIs(t, follower.swapError(leader, map[string]string{protocol.HeadNote: "disk failed", protocol.HeadStore: protocol.MaybeWritten}, nil), storage.ErrUnknown)
		w.elect("other:1")
		require.ErrorIs(t, swap("one", "two"), storage.ErrUnavailable)
	})
}

// SwapNote passes the call to the store. A real term of the embedded log has this method too.
func (t *term) SwapNote(ctx context.Context, old string, n storage.Note) error {
	return t.Store.(storage.Movable).SwapNote(ctx, old, n)
}
