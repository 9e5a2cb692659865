package saga_test

import (
	"context"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/saga"
	"github.com/qiao-tx/qiao/tm"
)

func TestATransactionStartsAndSignalsNoSaga(t *testing.T) {
	onSQLite(t, func(t *testing.T, d *deployment) {
		flow := checkout()
		a := d.open("a", flow)
		id := a.beginWaiting(flow, "waiting")
		inRun := xid.NewContext(t.Context(), "tc:8091:7")

		_, err := flow.StartOnce(inRun, a.Engine, "order", "")
		assert.ErrorIs(t, err, saga.ErrInTransaction)
		_, err = a.Start(inRun, "order", nil, saga.StartOptions{})
		assert.ErrorIs(t, err, saga.ErrInTransaction)
		assert.ErrorIs(t, a.Signal(inRun, id, "paid", 1, saga.SignalOptions{}), saga.ErrInTransaction)
		assert.ErrorIs(t, a.SignalByKey(inRun, "order", "paid", 1, saga.SignalOptions{}), saga.ErrInTransaction)
		assert.Len(t, a.list(saga.Filter{}), 1)
		assert.Empty(t, a.earlySignals())

		outside, _ := tm.Suspend(inRun)
		started, err := flow.StartOnce(outside, a.Engine, "order", "")
		require.NoError(t, err)
		require.NoError(t, a.SignalByKey(outside, "order", "paid", 70, saga.SignalOptions{}))
		a.succeeds(flow, started.ID, "70")
	})
}

func TestACompensationDoesNotJoinTheTransactionOfItsCaller(t *testing.T) {
	onSQLite(t, func(t *testing.T, d *deployment) {
		joined := "the undo has not run"
		flow := saga.Code("sale", "1", func(c *saga.Context, _ string) (string, error) {
			return saga.Step(c, "charge", func(context.Context) (string, error) { return "paid", nil },
				func(ctx context.Context, _ string) error {
					joined = xid.FromContext(ctx)
					return nil
				})
		})
		a := d.open("a", flow)
		id := a.begin(flow, "order")
		a.succeeds(flow, id, "paid")
		_, err := a.Compensate(xid.NewContext(t.Context(), "tc:8091:7"), id, nil)
		require.NoError(t, err)
		assert.Empty(t, joined)
	})
}
