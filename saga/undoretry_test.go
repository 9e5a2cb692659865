package saga_test

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/client"
	"github.com/qiao-tx/qiao/saga"
	"github.com/qiao-tx/qiao/saga/machine"
	"github.com/qiao-tx/qiao/saga/sagalog"
	"github.com/qiao-tx/qiao/server/servertest"
)

const inDoubtWarning = "failed with an unknown outcome and was not undone"

// chargeOrInvoice returns a saga that succeeds even if its first step fails.
func (d *deployment) chargeOrInvoice() *textFlow { return d.chargeOrInvoiceWith(d.undo("refund")) }

// chargeOrInvoiceWith is like chargeOrInvoice, with the given undo for the first step.
func (d *deployment) chargeOrInvoiceWith(refund func(context.Context, int) error) *textFlow {
	return saga.Code("pay", "1", func(c *saga.Context, _ string) (string, error) {
		if _, err := saga.Step(c, "charge", d.action("charge"), refund); err == nil {
			return "charged", nil
		}
		_, err := saga.Step(c, "invoice", d.action("invoice"), d.undo("void"))
		return "invoiced", err
	})
}

func TestAStepInDoubtAtASuccess(t *testing.T) {
	for name, test := range map[string]struct {
		answer           error
		hasUndo          bool
		reports, refunds int
	}{
		"with an undo":    {answer: errDown, hasUndo: true, refunds: 1},
		"without an undo": {answer: errDown, reports: 1},
		"NotDone":         {answer: saga.NotDone(errRefused), hasUndo: true},
	} {
		t.Run(name, func(t *testing.T) {
			onLocalStores(t, func(t *testing.T, d *deployment) {
				d.answer(map[string][]error{"charge": {test.answer}})
				flow := d.chargeOrInvoice()
				if !test.hasUndo {
					flow = d.chargeOrInvoiceWith(nil /* refund */)
				}
				a := d.open("a", flow)
				id := a.begin(flow, "")
				a.succeeds(flow, id, "invoiced")
				assert.Len(t, d.callsOf("refund"), test.refunds)
				assert.Empty(t, d.callsOf("void"))
				assert.Equal(t, test.reports, d.logged.count(inDoubtWarning))
				listed := a.list(saga.Filter{InDoubt: true})
				require.Len(t, listed, test.reports)
				for _, s := range listed {
					assert.Equal(t, []string{"charge"}, s.StepsInDoubt)
				}

				_, err := a.Compensate(t.Context(), id, nil)
				require.NoError(t, err)
				assert.Len(t, d.callsOf("refund"), test.refunds, "a step in doubt is undone once")
				assert.Len(t, d.callsOf("void"), 1)
			})
		})
	}
}

func TestAStepInDoubtIsUndoneWithTheDefaultClient(t *testing.T) {
	c, err := client.Open(t.Context(), client.Config{Addresses: []string{servertest.Start(t)}, ApplicationID: "shop", Logger: quiet()})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, c.Close(context.Background())) })
	d := &deployment{fleet: &fleet{t: t}, memory: sagalog.NewMemory(), config: saga.Config{Coordinator: c.Saga()}}
	d.answer(map[string][]error{"charge": outage(1)})
	flow := d.chargeOrInvoice()
	a := d.open("a", flow)
	a.succeeds(flow, a.begin(flow, ""), "invoiced")
	assert.Len(t, d.callsOf("refund"), 1)
}

func TestTheUndoOfAStepInDoubtIsRetried(t *testing.T) {
	for _, test := range []struct{ nested, coordinated bool }{{false, false}, {true, false}, {false, true}, {true, true}} {
		t.Run(fmt.Sprintf("%+v", test), func(t *testing.T) {
			onSQLite(t, func(t *testing.T, d *deployment) {
				d.coordinated = test.coordinated
				d.answer(map[string][]error{"charge": outage(1), "refund": outage(2)})
				inner := d.chargeOrInvoice()
				middle := saga.Code("middle", "1", inner.Call)
				outer := saga.Code("outer", "1", middle.Call)
				flow := inner
				if test.nested {
					flow = outer
				}
				a := d.open("a", inner, middle, outer)
				id := a.begin(flow, "")
				a.succeeds(flow, id, "invoiced")
				listed := a.list(saga.Filter{InDoubt: true})
				require.Len(t, listed, 1)
				assert.True(t, listed[0].Retrying)
				assert.Contains(t, listed[0].UndoFailure, errDown.Error())

				purged, err := a.store.Purge(t.Context(), time.Now().Add(time.Hour))
				require.NoError(t, err)
				assert.Zero(t, purged, "the retry needs the saga")

				a.kill()
				b := d.open("b", inner, middle, outer)
				elapse(time.Minute)
				assert.Equal(t, []string{"charge", "invoice", "refund", "refund", "refund"}, d.called())
				refunds := d.callsOf("refund")
				assert.Equal(t, refunds[0].Call, refunds[len(refunds)-1].Call)
				assert.Empty(t, b.list(saga.Filter{InDoubt: true}))
				assert.Zero(t, d.ownerRows())
				b.succeeds(flow, id, "invoiced")
			})
		})
	}
}

// chargeAndShip returns a saga in code that has the same steps as the fleet's state machine.
func (d *deployment) chargeAndShip() *textFlow {
	return saga.Code("deliver", "1", func(c *saga.Context, _ string) (string, error) {
		if _, err := saga.Step(c, "charge", d.action("charge"), d.undo("refund")); err != nil {
			return "", err
		}
		_, err := saga.Step(c, "ship", d.action("ship"), d.undo("recall"))
		return "shipped", err
	})
}

// undoneOrder runs an order as "code" or as a "machine", and then undoes it. It returns the saga after one attempt.
func (n *instance) undoneOrder(engine string, flow *textFlow) *saga.Saga {
	t := n.d.t
	var id string
	if engine == "machine" {
		s, err := anyOutcome(n.Start(t.Context(), "order", nil, saga.StartOptions{}))
		require.NoError(t, err)
		id = s.ID
	} else {
		id = n.begin(flow, "")
	}
	s, err := n.Wait(t.Context(), id)
	require.NoError(t, err)
	if s.Compensation == "" {
		s, err = anyOutcome(n.Compensate(t.Context(), id, nil))
		require.NoError(t, err)
	}
	return s
}

func TestWhichFailedUndosAreRetried(t *testing.T) {
	for name, test := range map[string]struct {
		coordinated, shipFails, retried bool
	}{
		"failure":              {shipFails: true, retried: true},
		"success":              {retried: true},
		"success, coordinator": {coordinated: true, retried: true},
		"failure, coordinator": {coordinated: true, shipFails: true}, // left to the coordinator
	} {
		for _, engine := range []string{"code", "machine"} {
			t.Run(name+"/"+engine, func(t *testing.T) {
				onSQLite(t, func(t *testing.T, d *deployment) {
					d.coordinated = test.coordinated
					answers := map[string][]error{"refund": outage(2)}
					if test.shipFails {
						answers["ship"] = outage(1)
					}
					d.answer(answers)
					flow := d.chargeAndShip()
					a := d.open("a", flow)
					id := a.undoneOrder(engine, flow).ID
					elapse(2 * time.Second)
					listed := a.summary(id)
					assert.Equal(t, sagalog.StateUndoFailed, listed.State)
					assert.Equal(t, test.retried, listed.Retrying)
					assert.Contains(t, listed.UndoFailure, errDown.Error())

					a.kill()
					b := d.open("b", flow)
					elapse(100 * time.Second)
					state := sagalog.StateUndoFailed
					refunds := 1
					if test.retried {
						state = sagalog.StateUndone
						refunds = 3
					}
					assert.Equal(t, state, b.summary(id).State)
					assert.Len(t, d.callsOf("refund"), refunds)
					assert.Len(t, d.callsOf("recall"), 1)
					assert.Zero(t, d.ownerRows())
				})
			})
		}
	}
}

func TestStopRetries(t *testing.T) {
	for _, kind := range []string{"code", "machine", "step in doubt"} {
		for _, coordinated := range []bool{false, true} {
			t.Run(fmt.Sprint(kind, "/coordinated=", coordinated), func(t *testing.T) {
				onSQLite(t, func(t *testing.T, d *deployment) {
					d.coordinated = coordinated
					const attemptTime = 3 * time.Second
					retrying := make(chan struct{})
					d.during = func(name string) error {
						if name == "refund" && len(d.callsOf(name)) == 2 {
							close(retrying)
							time.Sleep(attemptTime) // a slow service, on the fake clock
						}
						if name == "refund" || name == "charge" && kind == "step in doubt" {
							return errDown
						}
						return nil
					}
					order := d.chargeAndShip()
					pay := d.chargeOrInvoice()
					a := d.open("a", order, pay)
					operator := d.open("b", order, pay)
					var id string
					if kind == "step in doubt" {
						id = a.begin(pay, "")
					} else {
						id = a.undoneOrder(kind, order).ID
					}
					select {
					case <-retrying:
					case <-time.After(time.Minute):
						require.FailNow(t, "the undo is not retried")
					}
					began := time.Now()
					stopped, err := operator.StopRetries(t.Context(), id)
					require.NoError(t, err)
					assert.True(t, stopped)
					assert.GreaterOrEqual(t, time.Since(began), attemptTime, "it waits for the attempt")
					refunds := len(d.callsOf("refund"))
					elapse(80 * time.Second)
					assert.Len(t, d.callsOf("refund"), refunds)
					assert.False(t, a.summary(id).Retrying)
					stopped, err = operator.StopRetries(t.Context(), id)
					require.NoError(t, err)
					assert.False(t, stopped)

					_, err = anyOutcome(a.Compensate(t.Context(), id, nil))
					require.NoError(t, err)
					assert.True(t, a.summary(id).Retrying, "a failed Compensate starts the retries again")
				})
			})
		}
	}
}

func TestStopRetriesRefuses(t *testing.T) {
	onLocalStores(t, func(t *testing.T, d *deployment) {
		_, err := d.open("a").StopRetries(t.Context(), "unknown")
		assert.ErrorIs(t, err, sagalog.ErrNotFound)
	})
	onSQLite(t, func(t *testing.T, d *deployment) {
		d.coordinated = true
		d.answer(map[string][]error{"ship": outage(1), "refund": outage(1)})
		flow := d.chargeAndShip()
		a := d.open("a", flow)
		_, err := a.StopRetries(t.Context(), a.undoneOrder("code", flow).ID)
		assert.ErrorIs(t, err, sagalog.ErrCoordinatorRetries)
	})
}

func TestErrorsOfCompensateForARunningSaga(t *testing.T) {
	for name, test := range map[string]struct {
		patience time.Duration
		local    bool
	}{
		"the context ends first":           {patience: time.Second},
		"the context ends, on the replica": {patience: time.Second, local: true},
		"after ten seconds":                {patience: time.Minute},
	} {
		t.Run(name, func(t *testing.T) {
			onSQLite(t, func(t *testing.T, d *deployment) {
				d.during = func(name string) error {
					if name == "charge" {
						time.Sleep(20 * time.Second) // a slow service, on the fake clock
					}
					return nil
				}
				flow := d.chargeAndShip()
				a, caller := d.open("a", flow), d.open("b", flow)
				if test.local {
					caller = a
				}
				id := a.begin(flow, "")
				elapse(time.Second)
				ctx, cancel := context.WithTimeout(t.Context(), test.patience)
				defer cancel()
				_, err := caller.Compensate(ctx, id, nil)
				assert.NotErrorIs(t, err, saga.ErrRunning)
				assert.ErrorIs(t, err, saga.ErrUndoRequested)
				assert.Equal(t, ctx.Err() != nil, errors.Is(err, context.DeadlineExceeded), "%v", err)
				assert.Equal(t, machine.Succeeded, a.fails(flow, id).Compensation)
				assert.Equal(t, []string{"charge", "refund"}, d.called())
			})
		})
	}
}

// The undo of a step in doubt runs without an owner, so the replicas have to notice each other's attempts in the log.
func TestReplicasDoNotJoinASlowUndoOfAStepInDoubt(t *testing.T) {
	for _, slowAttempt := range []int{2, machine.MaxAttemptRows + 2} { // in the second case, the attempt reuses a row
		t.Run(fmt.Sprint("attempt ", slowAttempt), func(t *testing.T) {
			onSQLite(t, func(t *testing.T, d *deployment) {
				var slowEnded atomic.Bool
				d.during = func(name string) error {
					if name == "invoice" {
						return nil
					}
					if name == "refund" && len(d.callsOf(name)) == slowAttempt {
						time.Sleep(time.Minute) // a slow service, on the fake clock
						slowEnded.Store(true)
					}
					return errDown
				}
				flow := d.chargeOrInvoice()
				a := d.open("a", flow)
				elapse(time.Second)
				d.open("b", flow)
				id := a.begin(flow, "")
				for began := time.Now(); len(d.callsOf("refund")) < slowAttempt; elapse(time.Second) {
					require.Less(t, time.Since(began), 10*time.Minute, "the undo is not retried")
				}
				_, err := a.StopRetries(t.Context(), id)
				require.NoError(t, err)
				assert.True(t, slowEnded.Load(), "StopRetries waits for the attempt")
				assert.Len(t, d.callsOf("refund"), slowAttempt)
				elapse(time.Minute)
			})
		})
	}
}

func TestTheUndoOfAStepInDoubtIsRetriedAfterACrashDuringAnAttempt(t *testing.T) {
	onSQLite(t, func(t *testing.T, d *deployment) {
		d.config = saga.Config{InvokeTimeout: 40 * time.Second}
		d.during = func(name string) error {
			if n := len(d.callsOf(name)); name == "refund" && n == 2 {
				time.Sleep(20 * time.Second) // a slow service, on the fake clock
			} else if name != "invoice" && n == 1 {
				return errDown
			}
			return nil
		}
		flow := d.chargeOrInvoice()
		a := d.open("a", flow)
		a.begin(flow, "")
		elapse(20 * time.Second)
		require.Len(t, d.callsOf("refund"), 2)
		a.kill()
		b := d.open("b", flow)
		elapse(time.Minute)
		assert.Len(t, d.callsOf("refund"), 3)
		assert.Empty(t, b.list(saga.Filter{InDoubt: true}))
	})
}
