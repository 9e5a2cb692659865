package grpc_test

import (
	"context"
	"errors"
	"io"
	"net"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"
	gogrpc "google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/qiao-tx/qiao/client"
	"github.com/qiao-tx/qiao/client/carry"
	qiaogrpc "github.com/qiao-tx/qiao/client/grpc"
	"github.com/qiao-tx/qiao/client/internal/carrytest"
	"github.com/qiao-tx/qiao/server/servertest"
	"github.com/qiao-tx/qiao/tm"
)

// handlersFor returns handlers that run fn for each unary call, and for each stream after sending its first message.
func handlersFor(fn carrytest.Func) *handlers {
	return &handlers{
		ask: func(ctx context.Context, _ string) (string, error) { return "", fn(ctx) },
		talk: func(ctx context.Context, _ func() (string, error), send func(string) error) error {
			return errors.Join(send(""), fn(ctx))
		},
	}
}

func asking(conn *gogrpc.ClientConn) carrytest.Func {
	return func(ctx context.Context) error {
		_, err := ask(ctx, conn, "")
		return err
	}
}

func listening(conn *gogrpc.ClientConn) carrytest.Func {
	return func(ctx context.Context) error {
		s, err := talk(ctx, conn)
		for err == nil {
			_, err = s.hear()
		}
		if errors.Is(err, io.EOF) {
			return nil
		}
		return err
	}
}

func TestReceipts(t *testing.T) {
	for name, call := range map[string]func(*gogrpc.ClientConn) carrytest.Func{"unary": asking, "stream": listening} {
		t.Run(name, func(t *testing.T) {
			carrytest.Run(t, func(fn carrytest.Func) carrytest.Func {
				return call(dial(t, serve(t, handlersFor(fn), carry.Policy{})))
			})
		})
		t.Run(name+", hidden errors", func(t *testing.T) {
			carrytest.HiddenErrors(t, func(fn carrytest.Func) carrytest.Func {
				return call(dial(t, serve(t, handlersFor(fn), carry.Policy{})))
			})
		})
		t.Run(name+", stacked", func(t *testing.T) {
			carrytest.Run(t, func(fn carrytest.Func) carrytest.Func {
				target := serve(t, handlersFor(fn), carry.Policy{}, qiaogrpc.ServerOptions(carry.Policy{})...)
				return call(dial(t, target, append(qiaogrpc.DialOptions(), qiaogrpc.DialOptions()...)...))
			})
		})
	}
}

func TestAStreamThatIsCancelledAfterItsAnswer(t *testing.T) {
	ctx, tx := carrytest.Begin(t, true)
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	s, err := talk(ctx, dial(t, serve(t, &handlers{talk: func(ctx context.Context, _ func() (string, error), send func(string) error) error {
		err := errors.Join(tx.Write(ctx), send("done"))
		<-ctx.Done()
		return err
	}}, carry.Policy{})))
	require.NoError(t, err)
	_, err = s.hear()
	require.NoError(t, err)
	cancel()
	_, err = s.hear()
	require.Error(t, err)
	require.Equal(t, "known", tx.Branches())
}

func TestMetadataForwardedWithoutTheInterceptor(t *testing.T) {
	ctx, tx := carrytest.Begin(t, true)
	last := asking(dial(t, serve(t, handlersFor(tx.Write), carry.Policy{}), gogrpc.EmptyDialOption{}))
	require.NoError(t, asking(dial(t, serve(t, handlersFor(func(ctx context.Context) error {
		md, _ := metadata.FromIncomingContext(ctx)
		return last(metadata.NewOutgoingContext(ctx, md))
	}), carry.Policy{})))(ctx))
	require.Equal(t, "unverified", tx.Branches())
}

func TestARetryPolicyCannotCommitWorkTwice(t *testing.T) {
	coordinator := servertest.Start(t)
	bank := startGo(t, coordinator)
	var calls atomic.Int32
	target := serve(t, handlersFor(func(ctx context.Context) error {
		if _, err := bank.execute(ctx, add); err != nil || calls.Add(1)%3 != 1 {
			return err
		}
		return status.Error(codes.Unavailable, "after the work")
	}), carry.Policy{})
	call := asking(dial(t, target, append(qiaogrpc.DialOptions(), gogrpc.WithDefaultServiceConfig(`{"methodConfig": [{"name": [{}], "retryPolicy":
		{"maxAttempts": 2, "initialBackoff": "0.001s", "maxBackoff": "0.001s", "backoffMultiplier": 1, "retryableStatusCodes": ["UNAVAILABLE"]}}]}`))...))
	unchecked, err := client.Open(t.Context(), client.Config{Addresses: []string{coordinator}, ApplicationID: "unchecked", Without: client.CheckedCommits})
	require.NoError(t, err)
	defer func() { require.NoError(t, unchecked.Close(context.Background())) }()

	require.ErrorIs(t, bank.app.TM().Run(t.Context(), tm.Options{Name: "repeated"}, call), tm.ErrMismatch)
	require.NoError(t, bank.app.TM().Run(t.Context(), tm.Options{Name: "once"}, call))
	require.Equal(t, 1, bank.balance(t))
	require.NoError(t, unchecked.TM().Run(t.Context(), tm.Options{Name: "repeated, unchecked"}, call))
	require.Equal(t, 3, bank.balance(t))
}

func TestAServerWithoutInterceptorsIsNoticed(t *testing.T) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	server := gogrpc.NewServer()
	server.RegisterService(&serviceDesc, handlersFor(func(context.Context) error { return nil }))
	go func() { _ = server.Serve(listener) }()
	defer server.Stop()
	conn := dial(t, listener.Addr().String())
	require.Len(t, carrytest.UnverifiedCalls(t, asking(conn)), 1)
	require.Len(t, carrytest.UnverifiedCalls(t, listening(conn)), 1)
}
