package client_test

import (
	"context"
	"errors"
	"io/fs"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/client"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/rpc"
	"github.com/qiao-tx/qiao/tm"
)

func TestABusinessKeyBelongsToOneBegin(t *testing.T) {
	tc := startTC(t)
	m := open(t, client.Config{}, tc).TM()
	nothing := func(context.Context) error { return nil }
	require.NoError(t, m.Run(t.Context(), tm.Options{BusinessKey: "order-4711"}, func(ctx context.Context) error {
		return m.Run(ctx, tm.Options{Propagation: tm.RequiresNew}, nothing)
	}))
	for _, key := range []string{strings.Repeat("x", 257), "\xff"} {
		require.ErrorContains(t, m.Run(t.Context(), tm.Options{BusinessKey: key}, nothing), "want UTF-8 of at most 256 bytes")
	}
	begins := requests[*protocol.GlobalBegin](tc)
	require.Len(t, begins, 2)
	require.Equal(t, "order-4711", begins[0].Head[protocol.HeadBusinessKey])
	require.NotContains(t, begins[1].Head, protocol.HeadBusinessKey)
}

func TestASlowBeginIsSentOnce(t *testing.T) {
	for _, key := range []string{"", "order-4711"} {
		synctest.Test(t, func(t *testing.T) {
			tc := startTC(t)
			m := open(t, client.Config{}, tc).TM()
			conn := tc.connection()
			tc.on(func(r rpc.Request) (answer, bool) {
				_, begins := r.Message.(*protocol.GlobalBegin)
				if begins {
					begun := tc.succeed(r)
					time.AfterFunc(1500*time.Millisecond, func() { _ = conn.Reply(r, begun.message, begun.head) })
				}
				return answer{}, begins
			})
			ctx, cancel := context.WithTimeout(t.Context(), 3*time.Second)
			defer cancel()
			require.NoError(t, m.Run(ctx, tm.Options{BusinessKey: key}, func(context.Context) error { return nil }))
			require.Len(t, requests[*protocol.GlobalBegin](tc), 1, "key %q", key)
		})
	}
}

func TestARollbackCarriesItsCause(t *testing.T) {
	for want, test := range map[string]struct {
		err      error
		describe func(error) string
	}{
		"sold \uFFFD out":              {err: errors.New("sold \xff out")},
		strings.Repeat("桥", 332) + "…": {err: errors.New(strings.Repeat("桥", 20_000))},
		"<nil>":                        {err: (*fs.PathError)(nil)},
		"declined":                     {errors.New("card 4111"), func(error) string { return "declined" }},
		"":                             {errors.New("card 4111"), func(error) string { panic("a bug") }},
	} {
		tc := startTC(t)
		m := open(t, client.Config{TM: tm.Config{RollbackCause: test.describe}}, tc).TM()
		tx, err := m.Begin(t.Context(), tm.Options{})
		require.NoError(t, err)
		ctx, cancel := tx.Bind(t.Context())
		tm.SetRollbackOnly(ctx, test.err)
		cancel()
		require.NoError(t, tx.Rollback(t.Context()))
		require.Equal(t, want, requests[*protocol.GlobalRollback](tc)[0].Head[protocol.HeadCause])
	}
}
