package saga_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/saga"
)

func TestThePurgeKeepsASagaUntilItIsSettled(t *testing.T) {
	test := func(t *testing.T, d *deployment) {
		nested := checkout()
		order := saga.Code("order", "1", func(c *saga.Context, key string) (string, error) {
			switch key {
			case "in doubt":
				_, _ = saga.Step(c, "charge", func(context.Context) (int, error) { return 0, errDown }, nil)
			case "paid", "unread":
				_, _ = saga.Await[int](c, "paid", 0)
			case "uncovered":
				_, _ = saga.Await[int](c, "paid", 0)
				return "", errors.New("wrong amount")
			case "nested":
				_, _ = nested.Call(c, "")
				return "", errors.New("wrong amount")
			}
			return "", nil
		})
		a := d.open("a", order, nested)
		a.pay("unread", 30, "second payment")
		for _, key := range []string{"paid", "unread", "uncovered", "nested"} {
			a.pay(key, 25, "payment")
		}
		for _, key := range []string{"plain", "paid", "in doubt", "unread", "uncovered", "nested"} {
			_, err := a.Wait(t.Context(), a.begin(order, key))
			require.NoError(t, err)
		}
		purge := func() int {
			n, err := a.store.Purge(t.Context(), time.Now().Add(time.Hour))
			require.NoError(t, err)
			return n
		}
		assert.Equal(t, 2, purge())
		require.ElementsMatch(t, []string{"in doubt", "unread", "uncovered", "nested"}, a.listedKeys(saga.Filter{Unsettled: true}))

		for _, s := range a.list(saga.Filter{Unsettled: true}) {
			for _, wasOpen := range []bool{true, false} {
				before, err := a.Settle(t.Context(), s.ID)
				require.NoError(t, err)
				assert.Equal(t, wasOpen, before.Unsettled(), s.BusinessKey)
			}
			assert.Equal(t, 1, purge(), s.BusinessKey)
		}
		assert.Empty(t, a.list(saga.Filter{}))
	}
	onSQLite(t, test)
	inEachServer(t, func(t *testing.T, f *fleet) {
		f.lease = time.Minute
		test(t, &deployment{fleet: f})
	})
}

func TestSettlingAStepInDoubtStopsItsRetries(t *testing.T) {
	onSQLite(t, func(t *testing.T, d *deployment) {
		d.during = func(name string) error {
			if name == "invoice" {
				return nil
			}
			return errDown
		}
		flow := d.chargeOrInvoice()
		a := d.open("a", flow)
		id := a.begin(flow, "order")
		elapse(time.Minute)
		_, err := a.Settle(t.Context(), id)
		require.NoError(t, err)
		calls := len(d.called())
		elapse(5 * time.Minute)
		assert.Len(t, d.called(), calls)
		assert.Empty(t, a.list(saga.Filter{Unsettled: true}))
		checked, err := a.Replay(t.Context(), id)
		require.NoError(t, err, "the saga can still be undone")
		assert.Equal(t, 1, checked)
	})
}
