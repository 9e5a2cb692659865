package grpc_test

import (
	"context"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/qiao-tx/qiao/client/carry"
	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/server/servertest"
	"github.com/qiao-tx/qiao/tm"
)

// A stream breaks after the first of its two changes. The function's error must roll back the transaction, including
// the change that the handler has made.
func TestACutStreamIsRolledBack(t *testing.T) {
	s := startGo(t, servertest.Start(t))
	err := s.app.TM().Run(t.Context(), tm.Options{Name: "cut"}, func(ctx context.Context) error {
		calls, cut := context.WithCancel(ctx)
		talking, err := talk(calls, dial(t, s.target))
		require.NoError(t, err)
		_, err = talking.say(add)
		require.NoError(t, err)
		assert.Equal(t, 1, s.balance(t))
		cut()
		_, err = talking.hear()
		return err
	})
	require.Equal(t, codes.Canceled, status.Code(err))
	assert.Equal(t, 0, s.balance(t))
}

// If the server or the network fails during a stream, the transaction must also be rolled back.
func TestAServerThatGoesIsRolledBack(t *testing.T) {
	s := startGo(t, servertest.Start(t))
	began := make(chan struct{})
	release := make(chan struct{})
	target, stop := serveUntil(t, &handlers{talk: func(ctx context.Context, recv func() (string, error), send func(string) error) error {
		word, err := recv()
		if err != nil {
			return err
		}
		if _, err := s.execute(ctx, word); err != nil {
			return err
		}
		close(began)
		<-release
		return ctx.Err()
	}}, carry.Policy{})
	err := s.app.TM().Run(t.Context(), tm.Options{Name: "cut"}, func(ctx context.Context) error {
		talking, err := talk(ctx, dial(t, target))
		require.NoError(t, err)
		require.NoError(t, talking.SendMsg(message(add)))
		<-began
		go stop() // stop closes the connections, and then waits for the handlers.
		_, err = talking.hear()
		close(release)
		return err
	})
	require.Equal(t, codes.Unavailable, status.Code(err), "%v", err)
	assert.Equal(t, 0, s.balance(t))
}

// A handler that keeps running after the transaction has ended must change nothing. The coordinator refuses its branch,
// so its local transaction is rolled back.
func TestAHandlerThatIsTooLate(t *testing.T) {
	s := startGo(t, servertest.Start(t))
	began := make(chan struct{})
	release := make(chan struct{})
	late := make(chan error, 1)
	target := serve(t, &handlers{talk: func(ctx context.Context, recv func() (string, error), _ func(string) error) error {
		word, err := recv()
		if err != nil {
			return err
		}
		close(began)
		<-release
		_, err = s.execute(context.WithoutCancel(ctx), word) // The handler ignores that its stream was cancelled.
		late <- err
		return err
	}}, carry.Policy{})
	err := s.app.TM().Run(t.Context(), tm.Options{Name: "late"}, func(ctx context.Context) error {
		calls, cut := context.WithCancel(ctx)
		defer cut()
		talking, err := talk(calls, dial(t, target))
		require.NoError(t, err)
		require.NoError(t, talking.SendMsg(message(add)))
		<-began
		return assert.AnError
	})
	require.ErrorIs(t, err, assert.AnError)
	close(release)
	require.Error(t, <-late)
	assert.Equal(t, 0, s.balance(t))
}

// If an XID is well formed but unknown to the coordinator, the first branch is refused, and its local transaction is
// rolled back.
func TestAnUnknownTransaction(t *testing.T) {
	s := startGo(t, servertest.Start(t))
	_, err := ask(xid.NewContext(t.Context(), xid.New("127.0.0.1:1", 42)), dial(t, s.target), add)
	require.ErrorContains(t, err, "127.0.0.1:1:42")
	assert.Equal(t, 0, s.balance(t))
}
