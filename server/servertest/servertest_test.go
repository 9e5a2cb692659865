package servertest_test

import (
	"context"
	"errors"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/client"
	"github.com/qiao-tx/qiao/internal/hazard"
	"github.com/qiao-tx/qiao/internal/testing/leaks"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/rm/tcc"
	"github.com/qiao-tx/qiao/server/servertest"
	"github.com/qiao-tx/qiao/tm"
)

func TestMain(m *testing.M) { leaks.VerifyTestMain(m) }

// A client can begin, take part in, commit and roll back transactions. Two coordinators share no state.
func TestACoordinatorForATest(t *testing.T) {
	errStop := errors.New("stop")
	for range 2 {
		address := servertest.Start(t)
		c, err := client.Open(t.Context(), client.Config{Addresses: []string{address}, ApplicationID: "test"})
		require.NoError(t, err)
		t.Cleanup(func() {
			ctx, cancel := context.WithTimeout(context.Background(), testTimeout)
			defer cancel()
			require.NoError(t, c.Close(ctx))
		})
		calls := make(chan string, 4)
		step := func(name string) func(context.Context, int) error {
			return func(context.Context, int) error { calls <- name; return nil }
		}
		action, err := tcc.Register(t.Context(), c.RM(), tcc.Action[int]{
			Name: "act", Try: step("try"), Confirm: step("confirm"), Cancel: step("cancel"),
		})
		require.NoError(t, err)
		for _, outcome := range []error{nil, errStop} {
			err := c.TM().Run(t.Context(), tm.Options{Name: "test"}, func(ctx context.Context) error {
				assert.Contains(t, xid.FromContext(ctx), address)
				return errors.Join(action.Try(ctx, 1), outcome)
			})
			require.ErrorIs(t, err, outcome)
		}
		for _, want := range []string{"try", "confirm", "try", "cancel"} {
			assert.Equal(t, want, <-calls)
		}
	}
}

func TestATestReadsTheHazards(t *testing.T) {
	address := servertest.Start(t)
	require.Empty(t, servertest.Hazards(t, address))
	c, err := client.Open(t.Context(), client.Config{Addresses: []string{address}, ApplicationID: "shop"})
	require.NoError(t, err)
	hazard.Report(t.Context(), ext.Hazard{Kind: ext.HazardLostXID, XID: address + ":1", Cause: "why"})
	require.NoError(t, c.Close(t.Context()))
	found := servertest.Hazards(t, address)
	require.Len(t, found, 1)
	require.Equal(t, "shop", found[0].Examples[0].Application)
}
