package tcc_test

import (
	"context"
	"testing"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/qiao-tx/qiao/internal/testing/exacttest"
	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/rm/tcc"
)

// TestValuesArrive checks that confirm and cancel receive the same argument as the try, with the same types and digits,
// for every type of argument.
func TestValuesArrive(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		arrives(t, exacttest.Orders().Draw(t, "struct"))
		arrives(t, []exacttest.Order{exacttest.Orders().Draw(t, "list")})
		arrives(t, exacttest.Values(2).Draw(t, "any"))
		arrives(t, rapid.MapOfN(exacttest.Texts(), exacttest.Values(2), 0, 4).Draw(t, "map"))
		arrives(t, exacttest.Integers().Draw(t, "integer"))
		arrives(t, exacttest.Texts().Draw(t, "text"))
		arrives(t, exacttest.Dates().Draw(t, "date"))
	})
}

func arrives[T any](t *rapid.T, want T) {
	reg := &registry{}
	calls := 0
	same := func(_ context.Context, got T) error {
		calls++
		require.Equal(t, want, got)
		return nil
	}
	h, err := tcc.Register(context.Background(), reg, tcc.Action[T]{Name: "values", Try: same, Confirm: same, Cancel: same})
	require.NoError(t, err)
	require.NoError(t, h.Try(xid.NewContext(context.Background(), theXID), want))
	_, err = reg.resource.Commit(context.Background(), reg.branch(0))
	require.NoError(t, err)
	_, err = reg.resource.Rollback(context.Background(), reg.branch(0))
	require.NoError(t, err)
	require.Equal(t, 3, calls)
}
