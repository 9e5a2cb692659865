package compensation_test

import (
	"context"
	"testing"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/qiao-tx/qiao/internal/testing/exacttest"
	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/rm"
	"github.com/qiao-tx/qiao/rm/compensation"
)

// TestValuesArrive checks that a compensation receives the same argument as the call, with the same types and digits.
func TestValuesArrive(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		want := exacttest.Orders().Draw(t, "order")
		undone := false
		reg := &registry{}
		h, err := compensation.Register(context.Background(), reg, compensation.Action[exacttest.Order, int]{
			Name: "values",
			Call: func(context.Context, exacttest.Order) (int, error) { return 1, nil },
			Compensate: func(_ context.Context, got exacttest.Order) error {
				undone = true
				require.Equal(t, want, got)
				return nil
			},
		})
		require.NoError(t, err)
		_, err = h.Call(xid.NewContext(context.Background(), theXID), want)
		require.NoError(t, err)
		_, err = reg.resource.Rollback(context.Background(), rm.Branch{XID: theXID, ID: 1, ApplicationData: reg.branches[0].ApplicationData})
		require.NoError(t, err)
		require.True(t, undone)
	})
}
