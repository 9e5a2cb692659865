package carry_test

import (
	"context"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/client/carry"
	"github.com/qiao-tx/qiao/client/internal/carrytest"
	"github.com/qiao-tx/qiao/internal/inflight"
	"github.com/qiao-tx/qiao/protocol/xid"
)

// withoutUnderscores makes a call with ctx, and returns the headers that arrive behind a proxy that drops Seata's
// headers.
func withoutUnderscores(ctx context.Context) *carry.Received {
	var r carry.Received
	_, call := carry.Send(ctx, "call", nil)
	for _, pair := range call.Replace(nil) {
		if pair[0] == carry.KeyCall {
			r.Add(pair[0], pair[1])
		}
	}
	return &r
}

func TestALostXID(t *testing.T) {
	checked, _ := carrytest.Begin(t, true)
	unchecked, _ := carrytest.Begin(t, false)
	settling := xid.Settling(checked, one)
	for _, caller := range []context.Context{checked, unchecked} {
		for _, policy := range []carry.Policy{{}, {IgnoreMalformed: true}} {
			_, err := policy.Join(t.Context(), withoutUnderscores(caller))
			require.ErrorIs(t, err, carry.ErrLostXID)
		}
	}
	ctx, err := carry.Policy{}.Join(t.Context(), withoutUnderscores(settling))
	require.NoError(t, err)
	require.Empty(t, xid.Owner(ctx))
	for _, caller := range []context.Context{checked, xid.WithBranchType(unchecked, xid.TypeTCC), settling} {
		ctx, _, err := carry.Policy{JoinWithoutXID: true}.Serve(t.Context(), withoutUnderscores(caller))
		require.NoError(t, err)
		require.Equal(t, carry.Pairs(caller), carry.Pairs(ctx))
		require.Equal(t, caller == checked, inflight.ScopeOf(ctx).Checked())
	}
	_, err = carry.Policy{JoinWithoutXID: true, Coordinators: []string{"other:1"}}.Join(t.Context(), withoutUnderscores(checked))
	require.ErrorIs(t, err, carry.ErrForeign)
}

func TestAStaleOrMalformedCallIsIgnored(t *testing.T) {
	for _, value := range []any{"other:1:7;path=1.;checked=1", "nonsense;checked=1", 7, string(make([]byte, 2000))} {
		var r carry.Received
		r.Add(xid.Key, one)
		r.Add(carry.KeyCall, value)
		ctx, in, err := carry.Policy{}.Serve(t.Context(), &r)
		require.NoError(t, err)
		require.Equal(t, one, xid.FromContext(ctx))
		require.False(t, inflight.ScopeOf(ctx).Checked())
		require.Empty(t, in.Provisional())
	}
}
