package saga_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/saga"
	"github.com/qiao-tx/qiao/saga/history"
	"github.com/qiao-tx/qiao/saga/machine"
	"github.com/qiao-tx/qiao/saga/sagalog"
)

const unreadWarning = "ended without receiving a signal"

// handleUnread gives a flow an OnUnreadSignal handler, whose calls are recorded as "unread KEY PAYLOAD".
func (d *deployment) handleUnread(flow *textFlow) *textFlow {
	flow.OnUnreadSignal = func(ctx context.Context, s saga.UnreadSignal) error {
		_, err := d.action(fmt.Sprintf("unread %s %s", s.BusinessKey, s.Payload))(ctx)
		return err
	}
	return flow
}

// neverWaits is a saga that ends after a second without reading its signals.
func neverWaits() *textFlow {
	return saga.Code("nap", "1", func(c *saga.Context, _ string) (string, error) {
		c.Sleep(time.Second)
		return "done", nil
	})
}

// collects is a saga that collects the payloads of its signals "paid". It returns them once no signal has arrived for
// five seconds.
func collects() *textFlow {
	return saga.Code("collect", "1", func(c *saga.Context, _ string) (string, error) {
		var all []string
		for {
			payload, err := saga.Await[int](c, "paid", 5*time.Second)
			if err != nil {
				return strings.Join(all, " "), nil
			}
			all = append(all, strconv.Itoa(payload))
		}
	})
}

func (n *instance) pay(businessKey string, amount int, signalKey string) {
	require.NoError(n.d.t, n.SignalByKey(n.d.t.Context(), businessKey, "paid", amount, saga.SignalOptions{Key: signalKey}))
}

func (n *instance) earlySignals() []saga.UnreadSignal {
	all, err := n.EarlySignals(n.d.t.Context())
	require.NoError(n.d.t, err)
	return all
}

// sale returns a saga that waits for a payment, and ends a second after the wait has expired. If reserves is set, the
// saga is in a slow step when window has passed, and only then begins to wait.
func (d *deployment) sale(window time.Duration, reserves bool) *textFlow {
	reserve := func(context.Context) (int, error) {
		time.Sleep(time.Second) // a slow service, on the fake clock
		return 0, nil
	}
	return saga.Code("sell", "1", func(c *saga.Context, _ string) (string, error) {
		if reserves {
			c.Sleep(window - 100*time.Millisecond)
			_, _ = saga.Step(c, "reserve", reserve, d.undo("release"))
		}
		if _, err := saga.Await[int](c, "paid", window); err != nil {
			c.Sleep(time.Second)
			return "", err
		}
		return "paid", nil
	})
}

// Payments arrive before, at and after the moment when their orders expire or are cancelled.
func TestNoAcceptedPaymentIsLost(t *testing.T) {
	const orders, window, step = 45, 5 * time.Second, 100 * time.Millisecond
	for _, test := range []struct{ cancel, handler bool }{{false, false}, {false, true}, {true, false}, {true, true}} {
		t.Run(fmt.Sprintf("%+v", test), func(t *testing.T) {
			onSQLite(t, func(t *testing.T, d *deployment) {
				flow := d.sale(window, test.cancel)
				if test.handler {
					d.handleUnread(flow)
				}
				a := d.open("a", flow)
				webhook := d.open("b", flow)
				support := d.open("c", flow)
				ids := make([]string, orders)
				answers := make([]error, orders)
				var senders sync.WaitGroup
				for n := range orders {
					ids[n] = a.begin(flow, strconv.Itoa(n))
					senders.Go(func() {
						time.Sleep(window + time.Duration(n-orders/3)*step) // each payment comes a little later
						answers[n] = webhook.Signal(t.Context(), ids[n], "paid", 70, saga.SignalOptions{})
					})
					if test.cancel && n > 0 {
						senders.Go(func() {
							time.Sleep(window) // all cancellations come at once
							_, err := support.Compensate(t.Context(), ids[n], nil)
							assert.NoError(t, err)
						})
					}
				}
				senders.Wait()
				elapse(80 * time.Second) // the notice of a signal that came too late expires after a minute

				unread := map[string]bool{}
				for _, s := range support.list(saga.Filter{UnreadSignals: true}) {
					unread[s.ID] = true
				}
				outcomes := map[string]int{}
				for n, id := range ids {
					s, err := a.Get(t.Context(), id)
					require.NoError(t, err)
					seen := slices.ContainsFunc(s.States, func(r *machine.Row) bool {
						return history.Kind(r.Type) == history.Wait && r.Status == machine.Succeeded
					})
					handled := len(d.callsOf(fmt.Sprintf("unread %d 70", n)))
					switch {
					case answers[n] != nil:
						outcomes["refused"]++
						assert.ErrorIs(t, answers[n], saga.ErrEnded)
						assert.False(t, seen, "order %d", n)
					case seen:
						outcomes["seen"]++
						assert.False(t, handled > 0 || unread[id], "order %d", n)
					case test.handler:
						outcomes["unread"]++
						assert.Equal(t, 1, handled, "order %d", n)
						assert.False(t, unread[id], "order %d", n)
					default:
						outcomes["unread"]++
						assert.True(t, unread[id], "order %d", n)
						assert.Equal(t, 1, d.logged.count(fmt.Sprintf("saga=%s business_key=%d signal=paid", id, n)), "order %d", n)
					}
				}
				assert.Len(t, outcomes, 3, "the test must reach every outcome: %v", outcomes)
				assert.Zero(t, d.ownerRows())
			})
		})
	}
}

func TestTheHandlerOfUnreadSignalsIsRetried(t *testing.T) {
	for name, fail := range map[string]func() error{"error": func() error { return errDown }, "panic": func() error { panic("broken") }} {
		t.Run(name, func(t *testing.T) {
			onLocalStores(t, func(t *testing.T, d *deployment) {
				d.during = func(name string) error {
					if name == "unread k 1" && len(d.callsOf(name)) < 3 {
						return fail()
					}
					return nil
				}
				flow := d.handleUnread(neverWaits())
				a := d.open("a", flow)
				id := a.begin(flow, "k")
				a.pay("k", 1, "")
				a.pay("k", 2, "")
				elapse(4 * time.Second)
				assert.Len(t, a.summary(id).UnreadSignals, 1)
				elapse(time.Minute)
				assert.Len(t, d.callsOf("unread k 1"), 3)
				assert.Len(t, d.callsOf("unread k 2"), 1)
				assert.Empty(t, a.summary(id).UnreadSignals)
			})
		})
	}
}

func TestAnotherReplicaHandlesUnreadSignals(t *testing.T) {
	for name, stop := range waysToStop {
		t.Run(name, func(t *testing.T) {
			onSQLite(t, func(t *testing.T, d *deployment) {
				flow := d.handleUnread(neverWaits())
				a := d.open("a", flow)
				elapse(time.Second / 2) // so that the saga ends between two checks
				a.pay("k", 1, "")
				id := a.begin(flow, "k")
				a.pay("k", 2, "")
				a.succeeds(flow, id, "done")
				stop(a)
				d.open("without a handler", neverWaits())
				elapse(20 * time.Second)
				require.Empty(t, d.called())
				d.open("b", flow)
				elapse(20 * time.Second)
				assert.ElementsMatch(t, []string{"unread k 1", "unread k 2"}, d.called())
				assert.Zero(t, d.ownerRows())
			})
		})
	}
}

func TestCloseReportsUnreadSignals(t *testing.T) {
	onLocalStores(t, func(t *testing.T, d *deployment) {
		flow := neverWaits()
		a := d.open("a", flow)
		elapse(time.Second / 2)
		id := a.begin(flow, "k")
		a.pay("k", 1, "")
		a.succeeds(flow, id, "done")
		require.Zero(t, d.logged.count(unreadWarning))
		a.shutDown()
		assert.Equal(t, 1, d.logged.count(unreadWarning))
	})
}

func TestSignalByKey(t *testing.T) {
	onLocalStores(t, func(t *testing.T, d *deployment) {
		flow := collects()
		a := d.open("a", flow)
		a.pay("k", 1, "first")
		elapse(time.Millisecond)
		a.pay("k", 1, "first")
		a.pay("k", 2, "")
		elapse(time.Millisecond)
		a.pay("wrong", 9, "")
		early := a.earlySignals()
		require.Len(t, early, 3)
		assert.Equal(t, saga.UnreadSignal{BusinessKey: "k", Name: "paid", Payload: []byte("1"), Sent: early[0].Sent}, early[0])

		id := a.begin(flow, "k")
		a.pay("k", 1, "first") // while the saga moves the first copy
		elapse(time.Second)
		a.pay("k", 1, "first")
		a.pay("k", 3, "third")
		got, err := a.result(flow, id)
		require.NoError(t, err)
		assert.ElementsMatch(t, []string{"1", "2", "3"}, strings.Fields(got))

		a.pay("k", 1, "first") // the signal was delivered, so repeating it is not an error
		assert.ErrorIs(t, a.SignalByKey(t.Context(), "k", "paid", 4, saga.SignalOptions{}), saga.ErrEnded)
		assert.ErrorContains(t, a.SignalByKey(t.Context(), "", "paid", 4, saga.SignalOptions{}), "empty")
		elapse(2 * time.Second)
		assert.Zero(t, d.logged.count(unreadWarning))
		assert.Equal(t, early[2:], a.earlySignals())
		if d.memory != nil {
			return
		}

		_, err = a.store.Purge(t.Context(), time.Now())
		require.NoError(t, err)
		assert.Equal(t, early[2:], a.earlySignals(), "a signal without a saga stays")
		var rows int
		require.NoError(t, d.db.QueryRow("SELECT COUNT(*) FROM seata_state_inst").Scan(&rows))
		assert.Equal(t, 1, rows)
	})
}

func TestAnEarlySignalToASagaThatNeverWaits(t *testing.T) {
	onLocalStores(t, func(t *testing.T, d *deployment) {
		flow := neverWaits()
		a := d.open("a", flow)
		a.pay("k", 1, "")
		id := a.begin(flow, "k")
		elapse(20 * time.Second)
		assert.Equal(t, 1, d.logged.count(unreadWarning))
		assert.Len(t, a.summary(id).UnreadSignals, 1)
		assert.Empty(t, a.earlySignals())
	})
}

// lateLookup is a store that calls the hook missed after the first lookup of a business key that finds no saga.
type lateLookup struct {
	sagalog.Store
	sagalog.Lister
	missed func()
}

func (s *lateLookup) ByBusinessKey(ctx context.Context, tenant, key string) (*machine.Log, error) {
	log, err := s.Store.ByBusinessKey(ctx, tenant, key)
	if missed := s.missed; missed != nil && errors.Is(err, sagalog.ErrNotFound) {
		s.missed = nil
		missed()
	}
	return log, err
}

// signalAround sends a signal by business key. It calls start to start the saga just after the sender has failed to
// find it.
func (d *deployment) signalAround(start func()) error {
	store := &lateLookup{Store: d.memory, missed: start}
	if d.memory == nil {
		store.Store = d.open("sender").store
	}
	store.Lister = store.Store.(sagalog.Lister)
	sender := openEngine(d.t, saga.Config{Store: store, Logger: quiet()})
	return sender.SignalByKey(d.t.Context(), "k", "paid", 1, saga.SignalOptions{})
}

func TestAStoreWithoutMailboxesRefusesAnEarlySignal(t *testing.T) {
	e := openEngine(t, saga.Config{Store: struct{ sagalog.Store }{sagalog.NewMemory()}})
	err := e.SignalByKey(t.Context(), "k", "paid", 1, saga.SignalOptions{})
	assert.ErrorIs(t, err, sagalog.ErrNotFound)
	assert.ErrorContains(t, err, "must implement sagalog.Lister")
}

func TestSignalByKeyRacesWithTheStart(t *testing.T) {
	t.Run("the saga waits", func(t *testing.T) {
		onLocalStores(t, func(t *testing.T, d *deployment) {
			flow := saga.Code("wait", "1", func(c *saga.Context, _ string) (string, error) {
				amount, err := saga.Await[int](c, "paid", 0)
				return strconv.Itoa(amount), err
			})
			a := d.open("a", flow)
			var id string
			require.NoError(t, d.signalAround(func() { id = a.begin(flow, "k"); elapse(time.Second) }))
			a.succeeds(flow, id, "1")
			assert.Empty(t, a.earlySignals())
		})
	})
	t.Run("the saga has ended", func(t *testing.T) {
		onLocalStores(t, func(t *testing.T, d *deployment) {
			flow := neverWaits()
			a := d.open("a", flow)
			assert.ErrorIs(t, d.signalAround(func() { a.begin(flow, "k"); elapse(5 * time.Second) }), saga.ErrEnded)
		})
	})
}

func TestSignalByKeyRacesWithAStateMachine(t *testing.T) {
	onLocalStores(t, func(t *testing.T, d *deployment) {
		a := d.open("a")
		var started *saga.Saga
		err := d.signalAround(func() {
			var err error
			started, err = a.Start(t.Context(), "order", nil, saga.StartOptions{BusinessKey: "k"})
			require.NoError(t, err)
		})
		assert.ErrorContains(t, err, "a state machine takes no signals")
		log, err := a.log().Load(t.Context(), started.ID)
		require.NoError(t, err)
		assert.Len(t, log.Rows, 2, "the log of a state machine has only its states")
	})
}

// failingEnd is a store that loses its connection when a saga is about to end.
type failingEnd struct{ sagalog.Store }

func (s failingEnd) Write(ctx context.Context, b *machine.Batch) error {
	if b.Finish != nil {
		return errDown
	}
	return s.Store.Write(ctx, b)
}

func TestUnreadSignalsAfterACrashBetweenAFailedUndoAndTheEnd(t *testing.T) {
	onLocalStores(t, func(t *testing.T, d *deployment) {
		d.answer(map[string][]error{"refund": outage(1)})
		flow := d.handleUnread(saga.Code("fail", "1", func(c *saga.Context, _ string) (string, error) {
			_, _ = saga.Step(c, "charge", d.action("charge"), d.undo("refund"))
			c.Sleep(time.Second)
			return "", errRefused
		}))
		a := d.open("a")
		crashing := openEngine(t, saga.Config{Store: failingEnd{a.log()}, Logger: quiet()})
		require.NoError(t, crashing.Register(t.Context(), flow))
		s, err := flow.Start(t.Context(), crashing, "", saga.StartOptions{BusinessKey: "k"})
		require.NoError(t, err)
		a.pay("k", 1, "")
		elapse(2 * time.Second)
		stop(t, crashing)
		a.kill()

		d.open("b", flow).fails(flow, s.ID)
		elapse(20 * time.Second)
		assert.Equal(t, []string{"charge", "refund", "refund", "unread k 1"}, d.called())
	})
}

func TestRetriesOfAnUndoDoNotRepeatTheWarningOfAnUnreadSignal(t *testing.T) {
	onSQLite(t, func(t *testing.T, d *deployment) {
		d.answer(map[string][]error{"ship": outage(1), "refund": outage(3)})
		flow := d.chargeAndShip()
		a := d.open("a", flow)
		a.pay("k", 1, "")
		id := a.begin(flow, "k")
		elapse(90 * time.Second)
		assert.Equal(t, sagalog.StateUndone, a.summary(id).State)
		assert.Equal(t, 1, d.logged.count(unreadWarning))
	})
}

// A saga is cancelled after it has received a payment. Either the step's undo or the OnUnreadSignal handler must refund
// the payment, but not both.
func TestAPaymentThatACancelledSagaHasReceivedIsRefunded(t *testing.T) {
	for name, test := range map[string]struct {
		cancelAfter time.Duration
		parallel    bool
		want        []string
	}{
		"before the step":             {time.Second, false, []string{"unread order 70"}},
		"after the step":              {3 * time.Second, false, []string{"accept", "refund"}},
		"beside an unrelated step":    {time.Second, true, []string{"wrap", "unwrap", "unread order 70"}},
		"after the step, in a branch": {3 * time.Second, true, []string{"wrap", "accept", "refund", "unwrap"}},
	} {
		t.Run(name, func(t *testing.T) {
			onLocalStores(t, func(t *testing.T, d *deployment) {
				flow := d.handleUnread(saga.Code("order", "1", func(c *saga.Context, _ string) (string, error) {
					g := c.Group()
					g.Go(func(c *saga.Context) error {
						_, _ = saga.Await[int](c, "paid", 0)
						c.Sleep(2 * time.Second)
						_, err := saga.Step(c, "accept", d.action("accept"), d.undo("refund"))
						c.Sleep(time.Minute)
						return err
					})
					if test.parallel {
						g.Go(func(c *saga.Context) error {
							c.Sleep(time.Second / 2)
							_, err := saga.Step(c, "wrap", d.action("wrap"), d.undo("unwrap"))
							return err
						})
					}
					return "", g.Wait()
				}))
				a := d.open("a", flow)
				id := a.begin(flow, "order")
				a.pay("order", 70, "payment")
				elapse(test.cancelAfter)
				_, err := a.Compensate(t.Context(), id, nil)
				require.NoError(t, err)
				elapse(time.Minute)
				assert.Equal(t, test.want, d.called())
				assert.Empty(t, a.list(saga.Filter{UnreadSignals: true}))
			})
		})
	}
}

// slowSignals is a store on which the write of a signal takes a minute.
type slowSignals struct{ *sagalog.Memory }

func (s slowSignals) Write(ctx context.Context, b *machine.Batch) error {
	if len(b.Begun) == 1 && history.Kind(b.Begun[0].Type) == history.Signal {
		time.Sleep(time.Minute)
	}
	return s.Memory.Write(ctx, b)
}

func TestASignalThatItsSenderSawRefusedIsNotListed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		e := openEngine(t, saga.Config{Store: slowSignals{sagalog.NewMemory()}})
		flow := neverWaits()
		require.NoError(t, e.Register(t.Context(), flow))
		s, err := flow.Start(t.Context(), e, "", saga.StartOptions{})
		require.NoError(t, err)
		for range 2 {
			require.ErrorIs(t, e.Signal(t.Context(), s.ID, "paid", 70, saga.SignalOptions{Key: "payment"}), saga.ErrEnded)
		}
		for listed := range e.List(t.Context(), saga.Filter{UnreadSignals: true}) {
			t.Errorf("an operator would refund it again: %+v", listed)
		}
	})
}

func TestCallersThatWaitForOtherReplicasShareTheirReads(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFleet(t)
		a, b := f.open("a"), f.open("b")
		var ids []string
		var callers sync.WaitGroup
		for range 100 {
			id := a.startWaiting()
			ids = append(ids, id)
			callers.Go(func() {
				_, err := b.order.Wait(t.Context(), b.Engine, id)
				assert.NoError(t, err)
			})
		}
		elapse(time.Second)
		before := b.tap.queries.Load()
		elapse(10 * time.Second)
		assert.Less(t, b.tap.queries.Load()-before, int64(100), "queries in ten seconds")
		for _, id := range ids {
			require.NoError(t, a.Signal(t.Context(), id, "packed", 1, saga.SignalOptions{}))
		}
		callers.Wait()
	})
}
