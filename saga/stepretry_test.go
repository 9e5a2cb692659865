package saga_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/saga"
	"github.com/qiao-tx/qiao/saga/machine"
	"github.com/qiao-tx/qiao/saga/sagalog"
)

func (d *deployment) retriedCharge(policy saga.RetryPolicy) *textFlow {
	return saga.Code("pay", "1", func(c *saga.Context, _ string) (string, error) {
		_, err := saga.StepWithRetry(c, "charge", policy, d.action("charge"), d.undo("refund"))
		return "paid", err
	})
}

// assertAttempts checks that the calls are consecutive attempts with the same idempotency key. seconds lists the
// expected time of each attempt, counted from the first.
func assertAttempts(t *testing.T, calls []serviceCall, seconds ...int) {
	t.Helper()
	require.Len(t, calls, len(seconds))
	require.NotEmpty(t, calls[0].Key)
	for n, call := range calls {
		assert.Equal(t, calls[0].Key, call.Key)
		assert.Equal(t, n+1, call.Attempt)
		assert.WithinDuration(t, calls[0].at.Add(time.Duration(seconds[n])*time.Second), call.at, time.Millisecond, "attempt %d", n+1)
	}
}

func TestStepWithRetry(t *testing.T) {
	declined := saga.NotDone(errRefused)
	twice := saga.RetryPolicy{MaxAttempts: 2}
	for name, test := range map[string]struct {
		policy            saga.RetryPolicy
		answers           []error
		seconds           []int
		succeeds, inDoubt bool
	}{
		"the third attempt succeeds": {answers: outage(2), seconds: []int{0, 1, 3}, succeeds: true},
		"the default policy":         {answers: outage(9), seconds: []int{0, 1, 3, 7, 15}, inDoubt: true},
		"MaxDelay": {policy: saga.RetryPolicy{MaxAttempts: 4, FirstDelay: 2 * time.Second, MaxDelay: 5 * time.Second},
			answers: outage(9), seconds: []int{0, 2, 6, 11}, inDoubt: true},
		"one attempt":           {policy: saga.RetryPolicy{MaxAttempts: 1}, answers: outage(9), seconds: []int{0}, inDoubt: true},
		"Permanent":             {answers: []error{errDown, saga.Permanent(errRefused)}, seconds: []int{0, 1}, inDoubt: true},
		"Permanent and NotDone": {answers: []error{saga.Permanent(declined)}, seconds: []int{0}},
		"all are NotDone":       {policy: twice, answers: []error{declined, declined}, seconds: []int{0, 1}},
		"the last is NotDone":   {policy: twice, answers: []error{errDown, declined}, seconds: []int{0, 1}, inDoubt: true},
		"the first is NotDone":  {policy: twice, answers: []error{declined, errDown}, seconds: []int{0, 1}, inDoubt: true},
	} {
		t.Run(name, func(t *testing.T) {
			onLocalStores(t, func(t *testing.T, d *deployment) {
				d.answer(map[string][]error{"charge": test.answers})
				flow := d.retriedCharge(test.policy)
				a := d.open("a", flow)
				_, err := a.result(flow, a.begin(flow, ""))
				assert.Equal(t, test.succeeds, err == nil, "%v", err)
				charges := d.callsOf("charge")
				refunds := d.callsOf("refund")
				assertAttempts(t, charges, test.seconds...)
				if !test.inDoubt {
					assert.Empty(t, refunds)
					return
				}
				require.Len(t, refunds, 1)
				assert.Equal(t, charges[0].Key, refunds[0].Compensates)
			})
		})
	}
}

func TestStepWithRetrySurvivesARestart(t *testing.T) {
	for name, stop := range waysToStop {
		t.Run(name, func(t *testing.T) {
			onLocalStores(t, func(t *testing.T, d *deployment) {
				// Only the attempts before the restart may have charged the card.
				d.answer(map[string][]error{"charge": {errDown, errDown, saga.NotDone(errRefused)}})
				flow := d.retriedCharge(saga.RetryPolicy{MaxAttempts: 3, FirstDelay: 20 * time.Second})
				a := d.open("a", flow)
				id := a.begin(flow, "")
				elapse(21 * time.Second)
				stop(a)
				d.open("b", flow).fails(flow, id)
				assertAttempts(t, d.callsOf("charge"), 0, 20, 60)
				assert.Len(t, d.callsOf("refund"), 1)
			})
		})
	}
}

func TestStepWithRetryIsInterruptedDuringItsBackOff(t *testing.T) {
	for _, cause := range []string{"Compensate", "Timeout"} {
		t.Run(cause, func(t *testing.T) {
			onLocalStores(t, func(t *testing.T, d *deployment) {
				d.answer(map[string][]error{"charge": outage(9)})
				flow := d.retriedCharge(saga.RetryPolicy{FirstDelay: 30 * time.Second})
				flow.Timeout = 20 * time.Second
				a := d.open("a", flow)
				caller := a
				if d.memory == nil {
					caller = d.open("b", flow)
				}
				id := a.begin(flow, "")
				elapse(time.Second)
				if cause == "Compensate" {
					_, err := caller.Compensate(t.Context(), id, nil)
					require.NoError(t, err)
				}
				assert.Equal(t, cause, a.fails(flow, id).Failure.Class)
				elapse(time.Minute)
				assert.Equal(t, []string{"charge", "refund"}, d.called())
				assert.Equal(t, sagalog.StateUndone, a.summary(id).State)
			})
		})
	}
}

func TestStepWithRetryInAGroup(t *testing.T) {
	onLocalStores(t, func(t *testing.T, d *deployment) {
		d.answer(map[string][]error{"slow": outage(2), "fast": outage(3)})
		flow := saga.Code("both", "1", func(c *saga.Context, _ string) (order string, _ error) {
			g := c.Group()
			for n, name := range []string{"slow", "fast"} {
				g.Go(func(c *saga.Context) error {
					_, err := saga.StepWithRetry(c, name, saga.RetryPolicy{FirstDelay: time.Duration(5-4*n) * time.Second}, d.action(name), nil)
					order += name + " "
					return err
				})
			}
			err := g.Wait()
			return order, err
		})
		a := d.open("a", flow)
		a.succeeds(flow, a.begin(flow, ""), "fast slow ")
		assertAttempts(t, d.callsOf("slow"), 0, 5, 15)
		assertAttempts(t, d.callsOf("fast"), 0, 1, 3, 7)
		assert.NotEqual(t, d.callsOf("slow")[0].Key, d.callsOf("fast")[0].Key)
	})
}

func TestStepWithRetryCountsAnewAfterForward(t *testing.T) {
	onLocalStores(t, func(t *testing.T, d *deployment) {
		d.answer(map[string][]error{"charge": outage(5)})
		flow := saga.Code("pay", "1", func(c *saga.Context, _ string) (string, error) {
			_, err := saga.StepWithRetry(c, "charge", saga.RetryPolicy{MaxAttempts: 3}, d.action("charge"), d.undo("refund"))
			return "paid", saga.Halt(err)
		})
		a := d.open("a", flow)
		id := a.begin(flow, "")
		a.fails(flow, id)
		s, err := a.Forward(t.Context(), id, nil)
		require.NoError(t, err)
		assert.Equal(t, machine.Succeeded, s.Status)
		charges := d.callsOf("charge")
		assertAttempts(t, charges[:3], 0, 1, 3)
		assertAttempts(t, charges[3:], 0, 1, 3)
		assert.Equal(t, charges[0].Key, charges[3].Key)
	})
}

// The result of a step is normally written together with the start of the next step. If the next step is delayed, the
// result must be written anyway, so that a crash does not repeat the step.
func TestAResultIsLoggedWhileTheFunctionBlocks(t *testing.T) {
	onLocalStores(t, func(t *testing.T, d *deployment) {
		flow := saga.Code("slow", "1", func(c *saga.Context, _ string) (string, error) {
			_, first := saga.Step(c, "charge", d.action("charge"), nil)
			time.Sleep(5 * time.Second) // blocks the function, on the fake clock
			_, second := saga.Step(c, "ship", func(context.Context) (int, error) { return 0, nil }, nil)
			return "shipped", errors.Join(first, second)
		})
		a := d.open("a", flow)
		id := a.begin(flow, "")
		elapse(200 * time.Millisecond)
		s, err := a.Get(t.Context(), id)
		require.NoError(t, err)
		assert.Len(t, s.States, 1)
		assert.Equal(t, machine.Succeeded, s.States[0].Status)
		a.succeeds(flow, id, "shipped")
		assert.Equal(t, []string{"charge"}, d.called())
	})
}

// The message of the last error is logged with the back-off, and may contain bytes that a database refuses in a text.
func TestStepWithRetryLogsAnyErrorMessage(t *testing.T) {
	onAllStores(t, func(t *testing.T, d *deployment) {
		d.answer(map[string][]error{"charge": {errors.New("\x00\xff😀" + strings.Repeat("桥", 30_000))}})
		flow := d.retriedCharge(saga.RetryPolicy{FirstDelay: time.Millisecond})
		a := d.open("a", flow)
		a.succeeds(flow, a.begin(flow, ""), "paid")
	})
}
