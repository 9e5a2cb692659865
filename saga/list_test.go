package saga_test

import (
	"context"
	"errors"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/saga"
	"github.com/qiao-tx/qiao/saga/sagalog"
)

// endsAsItsKeySays is a saga whose business key selects its outcome. With any other key it succeeds.
func endsAsItsKeySays(name string) *textFlow {
	return saga.Code(name, "1", func(c *saga.Context, key string) (string, error) {
		charge := func(context.Context) (int, error) {
			if key == "in doubt" {
				return 0, errDown
			}
			return 0, nil
		}
		refund := func(context.Context, int) error {
			if key == "undo failed" {
				return errDown
			}
			return nil
		}
		if key == "in doubt" {
			refund = nil // The engine would undo the step at the saga's end.
		}
		if key == "nothing done" {
			return "", errRefused
		}
		_, _ = saga.Step(c, "charge", charge, refund)
		switch key {
		case "running":
			return saga.Await[string](c, "never", 0)
		case "unread":
			return saga.Await[string](c, "go", 0)
		case "halted":
			return "", saga.Halt(errRefused)
		case "undone", "undo failed":
			return "", errRefused
		}
		return "", nil
	})
}

func (n *instance) listedKeys(f saga.Filter) (keys []string) {
	for _, s := range n.list(f) {
		keys = append(keys, s.BusinessKey)
	}
	return keys
}

func TestListFilters(t *testing.T) {
	onAllStores(t, func(t *testing.T, d *deployment) {
		flow := endsAsItsKeySays("sale")
		longer := endsAsItsKeySays("sale2")
		outer := saga.Code("outer", "1", flow.Call)
		a := d.open("a", flow, longer, outer)
		d.config.Tenant = "other"
		other := d.open("b", flow)
		other.succeeds(flow, other.begin(flow, "succeeded"), "")
		other.pay("early", 1, "")

		a.begin(flow, "running")
		for _, key := range []string{"succeeded", "in doubt", "undone", "nothing done", "halted", "undo failed"} {
			_, err := a.Wait(t.Context(), a.begin(flow, key))
			require.NoError(t, err)
		}
		id := a.begin(flow, "unread")
		a.pay("unread", 7, "")
		require.NoError(t, a.Signal(t.Context(), id, "go", "", saga.SignalOptions{}))
		a.succeeds(flow, id, "")
		a.succeeds(longer, a.begin(longer, "longer name"), "")
		a.succeeds(outer, a.begin(outer, "outer"), "")
		_, err := a.Start(t.Context(), "order", nil, saga.StartOptions{BusinessKey: "machine"})
		require.NoError(t, err)

		for filter, want := range map[saga.Filter][]string{
			{State: sagalog.StateRunning}:                        {"running"},
			{State: sagalog.StateSucceeded}:                      {"succeeded", "in doubt", "unread", "longer name", "outer", "machine"},
			{State: sagalog.StateUndone}:                         {"undone", "nothing done"},
			{State: sagalog.StateHalted}:                         {"halted"},
			{State: sagalog.StateUndoFailed}:                     {"undo failed"},
			{State: sagalog.StateSucceeded, Name: "sale"}:        {"succeeded", "in doubt", "unread"},
			{Name: "sale2"}:                                      {"longer name"},
			{Name: "order"}:                                      {"machine"},
			{Name: "sal"}:                                        nil,
			{BusinessKey: "succeeded"}:                           {"succeeded"},
			{BusinessKey: "halted", State: sagalog.StateRunning}: nil,
			{InDoubt: true}:                                      {"in doubt"},
			{UnreadSignals: true}:                                {"unread"},
		} {
			assert.ElementsMatch(t, want, a.listedKeys(filter), "%+v", filter)
		}
		assert.Len(t, a.list(saga.Filter{}), 11)
		assert.Equal(t, []string{"succeeded"}, other.listedKeys(saga.Filter{}))
		assert.Empty(t, a.earlySignals())
		assert.Len(t, other.earlySignals(), 1)

		s := a.list(saga.Filter{BusinessKey: "undo failed"})[0]
		assert.Equal(t, saga.Summary{ID: s.ID, Name: "sale@1", BusinessKey: "undo failed", State: sagalog.StateUndoFailed,
			Started: s.Started, Ended: s.Ended, Failure: errRefused.Error(), UndoFailure: "charge: " + errDown.Error(),
			Retrying: d.memory == nil}, s)
		assert.False(t, s.Started.IsZero() || s.Ended.Before(s.Started))
		assert.JSONEq(t, "7", string(a.summary(id).UnreadSignals[0].Payload))

		var errs []error
		for _, err := range a.List(t.Context(), saga.Filter{State: "lost"}) {
			errs = append(errs, err)
		}
		assert.ErrorContains(t, errors.Join(errs...), `no state "lost"`)
	})
}

func TestListPages(t *testing.T) {
	onAllStores(t, func(t *testing.T, d *deployment) {
		flow := saga.Code("nothing", "1", func(*saga.Context, string) (string, error) { return "", nil })
		a := d.open("a", flow)
		var want, got []string
		for n := range 205 {
			want = append(want, a.begin(flow, strconv.Itoa(n)))
		}
		slices.Sort(want) // with the fake clock, all sagas have the same start time
		slices.Reverse(want)
		for _, s := range a.list(saga.Filter{}) {
			got = append(got, s.ID)
		}
		assert.Equal(t, want, got)
		for s := range a.List(t.Context(), saga.Filter{}) {
			assert.Equal(t, want[0], s.ID)
			break
		}
	})
}

func TestLongBusinessKeys(t *testing.T) {
	onAllStores(t, func(t *testing.T, d *deployment) {
		flow := saga.Code("wait", "1", func(c *saga.Context, _ string) (string, error) {
			early, _ := saga.Await[int](c, "paid", 0)
			late, err := saga.Await[int](c, "paid", 0)
			return strconv.Itoa(early + late), err
		})
		a := d.open("a", flow)
		k := strings.Repeat("k", 254)
		for _, key := range []string{k[:48], k[:49], k + "a", k + "b", strings.Repeat("桥", 255)} {
			a.pay(key, 1, "")
			id := a.begin(flow, key)
			_, err := flow.Start(t.Context(), a.Engine, "", saga.StartOptions{BusinessKey: key})
			assert.ErrorIs(t, err, sagalog.ErrExists)
			again, err := flow.StartOnce(t.Context(), a.Engine, key, "")
			require.NoError(t, err)
			assert.Equal(t, id, again.ID)
			a.pay(key, 2, "")
			a.succeeds(flow, id, "3")
			s, err := a.ByBusinessKey(t.Context(), key)
			require.NoError(t, err)
			assert.Equal(t, key, s.BusinessKey)
			assert.Equal(t, []string{key}, a.listedKeys(saga.Filter{BusinessKey: key}))
		}
		if d.memory == nil && d.driver != "sqlite" { // the other stores have no limit
			_, err := flow.Start(t.Context(), a.Engine, "", saga.StartOptions{BusinessKey: k + "ab"})
			assert.ErrorIs(t, err, sagalog.ErrValue)
		}
	})
}
