package saga_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/saga"
	"github.com/qiao-tx/qiao/saga/machine"
	"github.com/qiao-tx/qiao/saga/sagalog"
)

const uncoveredWarning = "no undo covers"

// prepaid returns the manual's order. The amount of its payment selects how it ends.
func (d *deployment) prepaid() *textFlow {
	return saga.Code("prepaid", "1", func(c *saga.Context, _ string) (string, error) {
		var cents int
		name, err := saga.AwaitAny(c, 0, saga.On("paid", &cents), saga.On("cancel", new(string)))
		switch {
		case err != nil:
			return "", err
		case name == "cancel", cents == 1:
			return "", errors.New("refused")
		case cents == 2:
			return "", saga.Halt(errors.New("suspicious"))
		case cents == 3:
			return "sold", nil
		case cents == 6:
			panic("bug")
		case cents == 7:
			_, _ = saga.Step(c, "check or refund", func(context.Context) (int, error) { return 0, nil }, nil)
			return "", errors.New("refused")
		}
		c.Sleep(2 * time.Second)
		_, err = saga.Step(c, "accept", func(context.Context) (int, error) {
			if cents == 4 {
				return 0, saga.NotDone(errors.New("refused"))
			}
			return 0, nil
		}, d.undo("refund"))
		return "", errors.Join(err, errors.New("out of stock"))
	})
}

// beginWaiting starts a saga, and lets it reach its first wait.
func (n *instance) beginWaiting(flow *textFlow, key string) string {
	id := n.begin(flow, key)
	synctest.Wait()
	return id
}

// slowWrites returns from each write two seconds after it has taken effect.
type slowWrites struct{ sagalog.Store }

func (s slowWrites) Write(ctx context.Context, b *machine.Batch) error {
	defer elapse(2 * time.Second)
	return s.Store.Write(ctx, b)
}

func TestASignalThatIsHandedBackWhileItIsSentCountsAsReceived(t *testing.T) {
	onLocalStores(t, func(t *testing.T, d *deployment) {
		flow := d.prepaid()
		flow.OnUnreadSignal = func(context.Context, saga.UnreadSignal) error { return errors.New("unavailable") }
		a := d.open("a", flow)
		id := a.beginWaiting(flow, "order")
		sender := openEngine(t, saga.Config{Store: slowWrites{a.log()}, Logger: quiet()})

		require.NoError(t, sender.Signal(t.Context(), id, "cancel", "too slow", saga.SignalOptions{}), "it has cancelled the order")
		elapse(20 * time.Second)
		assert.Len(t, a.list(saga.Filter{UnreadSignals: true}), 1, "it still waits for the handler")
		assert.Empty(t, a.list(saga.Filter{UncoveredSignals: true}))
	})
}

func TestAReceivedPaymentIsHandedBackOrListed(t *testing.T) {
	for name, c := range map[string]struct {
		payment    any
		compensate bool
	}{
		"wrong amount": {1, false}, "step not done": {4, false},
		"undone after a halt": {2, true}, "undone after a success": {3, true}, "interrupted": {5, true},
		"panic": {6, false}, "after a step without an undo": {7, false},
	} {
		for _, mode := range []string{"no handler", "handler", "HandBack"} {
			t.Run(name+"/"+mode, func(t *testing.T) {
				onLocalStores(t, func(t *testing.T, d *deployment) {
					flow := d.prepaid()
					if mode != "no handler" {
						d.handleUnread(flow)
					}
					if mode == "HandBack" {
						flow.HandBack = []string{"paid"}
					}
					a := d.open("a", flow)
					id := a.beginWaiting(flow, "order")
					require.NoError(t, a.Signal(t.Context(), id, "paid", c.payment, saga.SignalOptions{}))
					elapse(time.Second)
					if c.compensate {
						_, err := a.Compensate(t.Context(), id, nil)
						require.NoError(t, err)
					}
					elapse(20 * time.Second)

					listed := a.list(saga.Filter{UncoveredSignals: true})
					assert.Empty(t, a.list(saga.Filter{UnreadSignals: true}))
					assert.Equal(t, len(listed), d.logged.count(uncoveredWarning))
					if mode == "HandBack" || (mode == "handler" && name != "after a step without an undo") {
						assert.Equal(t, []string{fmt.Sprint("unread order ", c.payment)}, d.called())
						assert.Empty(t, listed)
						return
					}
					assert.Empty(t, d.called(), "there is no handler, or the step may have refunded it")
					require.Len(t, listed, 1)
					assert.Equal(t, "paid", listed[0].UncoveredSignals[0].Name)
					assert.Equal(t, fmt.Sprint(c.payment), string(listed[0].UncoveredSignals[0].Payload))
				})
			})
		}
	}
}

func TestAPaymentThatDoesNotDecodeStaysUnread(t *testing.T) {
	onSQLite(t, func(t *testing.T, d *deployment) {
		flow := d.handleUnread(saga.Code("patient", "1", func(c *saga.Context, _ string) (string, error) {
			for {
				if cents, err := saga.Await[int](c, "paid", 0); err == nil {
					return fmt.Sprint(cents), nil
				}
			}
		}))
		a := d.open("a", flow)
		id := a.beginWaiting(flow, "order")
		require.NoError(t, a.Signal(t.Context(), id, "paid", 4.99, saga.SignalOptions{}))
		elapse(5 * time.Second)
		a.shutDown()

		b := d.open("b", flow)
		b.pay("order", 499, "second payment")
		elapse(time.Minute)
		b.succeeds(flow, id, "499")
		assert.Equal(t, []string{"unread order 4.99"}, d.called())
		ended, err := b.Get(t.Context(), id)
		require.NoError(t, err)
		assert.Len(t, ended.States, 4, "two signals, and one wait for each")
	})
}

func TestACancellationOrARefundedPaymentIsNotHandedBack(t *testing.T) {
	onLocalStores(t, func(t *testing.T, d *deployment) {
		flow := d.handleUnread(d.prepaid())
		flow.HandBack = []string{"paid"}
		a := d.open("a", flow)
		require.NoError(t, a.Signal(t.Context(), a.begin(flow, "cancelled"), "cancel", "too slow", saga.SignalOptions{}))
		require.NoError(t, a.Signal(t.Context(), a.begin(flow, "out of stock"), "paid", 5, saga.SignalOptions{}))
		elapse(20 * time.Second)
		assert.Equal(t, []string{"refund"}, d.called())
		assert.Empty(t, a.list(saga.Filter{UncoveredSignals: true}))
		assert.Zero(t, d.logged.count(uncoveredWarning))
	})
}

func checkout() *textFlow {
	return saga.Code("checkout", "1", func(c *saga.Context, _ string) (string, error) {
		cents, err := saga.Await[int](c, "paid", 10*time.Second)
		return fmt.Sprint(cents), err
	})
}

func TestNestedSagasShareTheSignalsOfTheirOrder(t *testing.T) {
	onLocalStores(t, func(t *testing.T, d *deployment) {
		nested := checkout()
		nested.InheritSignals = true
		var received [3]string
		order := saga.Code("shared", "1", func(c *saga.Context, _ string) (string, error) {
			g := c.Group()
			for i := range 2 {
				g.Go(func(c *saga.Context) (err error) {
					received[i], err = nested.Call(c, "")
					return err
				})
			}
			cents, err := saga.Await[int](c, "paid", 10*time.Second)
			received[2] = fmt.Sprint(cents)
			return "sold", errors.Join(err, g.Wait())
		})
		a, b := d.open("a", order, nested), d.open("b", order, nested)
		for round := range 10 {
			key := fmt.Sprint("order-", round)
			a.pay(key, 1, "early")
			id := a.begin(order, key)
			a.pay(key, 2, "local")
			elapse(time.Second)
			b.pay(key, 2, "local")
			b.pay(key, 3, "remote")
			elapse(3 * time.Second)
			require.Equal(t, sagalog.StateSucceeded, a.summary(id).State)
			assert.ElementsMatch(t, []string{"1", "2", "3"}, received)
		}
		assert.Empty(t, a.list(saga.Filter{UnreadSignals: true}))
	})
}

func TestANestedPaymentIsRefundedOnce(t *testing.T) {
	for name, c := range map[string]struct {
		nestedHandler, accepts bool
		want                   []string
	}{
		"by the order's undo":    {true, true, []string{"accept", "refund"}},
		"by the nested handler":  {true, false, []string{"unread order 70"}},
		"by the order's handler": {false, false, []string{"unread order 70"}},
	} {
		t.Run(name, func(t *testing.T) {
			onLocalStores(t, func(t *testing.T, d *deployment) {
				nested := checkout()
				if c.nestedHandler {
					d.handleUnread(nested)
				}
				var received string
				order := d.handleUnread(saga.Code("outer", "1", func(ctx *saga.Context, _ string) (string, error) {
					received, _ = nested.Call(ctx, "")
					if c.accepts {
						_, _ = saga.Step(ctx, "accept", d.action("accept"), d.undo("refund"))
					}
					return "", errors.New("out of stock")
				}))
				a := d.open("a", order, nested)
				a.beginWaiting(order, "order")
				a.pay("order", 70, "payment")
				elapse(30 * time.Second)
				assert.Equal(t, "70", received)
				assert.Equal(t, c.want, d.called())
				assert.Empty(t, a.list(saga.Filter{UncoveredSignals: true}))
			})
		})
	}
}

func TestAnotherReplicaPassesANestedPaymentToTheOuterHandler(t *testing.T) {
	onSQLite(t, func(t *testing.T, d *deployment) {
		nested := checkout()
		order := saga.Code("outer", "1", func(c *saga.Context, _ string) (string, error) {
			_, _ = nested.Call(c, "")
			_, _ = saga.Step(c, "check", func(context.Context) (int, error) { return 0, nil }, nil)
			return "", errors.New("refused")
		})
		order.HandBack = []string{"paid"}
		order.OnUnreadSignal = func(context.Context, saga.UnreadSignal) error { return errors.New("unavailable") }
		a := d.open("a", order, nested)
		a.beginWaiting(order, "order")
		a.pay("order", 70, "payment")
		elapse(5 * time.Second)
		a.kill()

		d.open("b", d.handleUnread(order), nested)
		elapse(time.Minute)
		assert.Equal(t, []string{"unread order 70"}, d.called())
	})
}

func TestANestedSagaLeavesASignalThatMayBeMeantForAnother(t *testing.T) {
	plain := checkout()
	addressable := saga.Code("addressable", "1", func(c *saga.Context, _ string) (string, error) {
		_ = c.ID()
		cents, err := saga.Await[int](c, "paid", 10*time.Second)
		return fmt.Sprint(cents), err
	})
	for name, c := range map[string]struct {
		nested      []*textFlow
		waitsBeside bool
	}{
		"it has its own address":          {nested: []*textFlow{addressable}},
		"the outer saga waits beside it":  {nested: []*textFlow{plain}, waitsBeside: true},
		"its flow runs twice at one time": {nested: []*textFlow{plain, plain}},
	} {
		t.Run(name, func(t *testing.T) {
			onLocalStores(t, func(t *testing.T, d *deployment) {
				order := saga.Code("outer", "1", func(ctx *saga.Context, _ string) (string, error) {
					g := ctx.Group()
					for _, flow := range c.nested {
						g.Go(func(ctx *saga.Context) error {
							_, err := flow.Call(ctx, "")
							assert.ErrorContains(t, err, saga.ErrNoSignal.Error())
							return nil
						})
					}
					if !c.waitsBeside {
						_ = g.Wait()
					}
					cents, err := saga.Await[int](ctx, "paid", time.Minute)
					return fmt.Sprint(cents), err
				})
				a := d.open("a", order, plain, addressable)
				id := a.beginWaiting(order, "order")
				a.pay("order", 70, "payment")
				a.succeeds(order, id, "70")
			})
		})
	}
}

func TestANestedPaymentIsListedUnderTheKeyOfItsOrder(t *testing.T) {
	onLocalStores(t, func(t *testing.T, d *deployment) {
		nested := checkout()
		order := saga.Code("outer", "1", func(c *saga.Context, _ string) (string, error) {
			_, _ = nested.Call(c, "")
			return "", errors.New("out of stock")
		})
		a := d.open("a", order, nested)
		for _, key := range []string{"one", "two"} {
			a.begin(order, key)
			a.pay(key, 70, "payment")
		}
		elapse(5 * time.Second)
		listed := a.list(saga.Filter{UncoveredSignals: true, BusinessKey: "two"})
		require.Len(t, listed, 1)
		assert.Equal(t, "two", listed[0].UncoveredSignals[0].BusinessKey)
		assert.Equal(t, 1, d.logged.count("business_key=two signals"))
	})
}

func TestANestedSagaCoversAPaymentOnlyIfItHasAnUndo(t *testing.T) {
	for name, want := range map[string][]string{"refunds and fails": {"accept", "refund"}, "only checks": {"check", "unread order 70"}} {
		t.Run(name, func(t *testing.T) {
			onLocalStores(t, func(t *testing.T, d *deployment) {
				nested := saga.Code("fulfil", "1", func(c *saga.Context, _ string) (string, error) {
					if name == "only checks" {
						_, err := saga.Step(c, "check", d.action("check"), nil)
						return "", err
					}
					_, _ = saga.Step(c, "accept", d.action("accept"), d.undo("refund"))
					return "", errors.New("out of stock")
				})
				order := d.handleUnread(saga.Code("outer", "1", func(c *saga.Context, _ string) (string, error) {
					_, _ = saga.Await[int](c, "paid", 0)
					_, _ = nested.Call(c, "")
					return "", errors.New("refused")
				}))
				order.HandBack = []string{"paid"}
				a := d.open("a", order, nested)
				a.beginWaiting(order, "order")
				a.pay("order", 70, "payment")
				elapse(30 * time.Second)
				assert.Equal(t, want, d.called())
				assert.Empty(t, a.list(saga.Filter{UncoveredSignals: true}))
			})
		})
	}
}

func TestAPaymentIsHandedBackAfterAnEarlierUndoHasFailed(t *testing.T) {
	onLocalStores(t, func(t *testing.T, d *deployment) {
		unavailable := errors.New("unavailable")
		flow := d.handleUnread(saga.Code("gift", "1", func(c *saga.Context, _ string) (string, error) {
			_, _ = saga.Step(c, "wrap", func(context.Context) (int, error) { return 0, unavailable }, func(context.Context, int) error { return unavailable })
			_, err := saga.Await[int](c, "paid", 0)
			return "sold", err
		}))
		flow.HandBack = []string{"paid"}
		a := d.open("a", flow)
		id := a.begin(flow, "order")
		a.pay("order", 70, "payment")
		elapse(3 * time.Second)
		_, err := anyOutcome(a.Compensate(t.Context(), id, nil))
		require.NoError(t, err)
		elapse(30 * time.Second)
		assert.Equal(t, []string{"unread order 70"}, d.called())
	})
}

func TestQuickHandlersRunOneAtATime(t *testing.T) {
	onLocalStores(t, func(t *testing.T, d *deployment) {
		flow := neverWaits()
		flow.OnUnreadSignal = func(ctx context.Context, _ saga.UnreadSignal) error {
			_, _ = d.action("begin")(ctx)
			time.Sleep(700 * time.Millisecond) // in virtual time, so that another handler could begin
			_, err := d.action("end")(ctx)
			return err
		}
		a := d.open("a", flow)
		for _, key := range []string{"one", "two"} {
			a.begin(flow, key)
			a.pay(key, 70, "payment")
			a.pay(key, 70, "second payment")
		}
		elapse(15 * time.Second)
		assert.Equal(t, slices.Repeat([]string{"begin", "end"}, 4), d.called())
	})
}

func TestAHangingHandlerBlocksNoOtherSaga(t *testing.T) {
	onLocalStores(t, func(t *testing.T, d *deployment) {
		flow := neverWaits()
		flow.OnUnreadSignal = func(ctx context.Context, s saga.UnreadSignal) error {
			_, _ = d.action("refund")(ctx)
			if s.BusinessKey == "0" {
				<-ctx.Done()
			}
			return ctx.Err()
		}
		a := d.open("a", flow)
		for i := range 6 {
			a.begin(flow, fmt.Sprint(i))
			a.pay(fmt.Sprint(i), 70, "payment")
			elapse(time.Millisecond)
		}
		elapse(15 * time.Second)
		assert.Len(t, d.called(), 6)
	})
}

func TestAStepThatIgnoresItsContextIsReported(t *testing.T) {
	for _, invokeTimeout := range []time.Duration{time.Second, time.Hour} {
		onSQLite(t, func(t *testing.T, d *deployment) {
			d.config.InvokeTimeout = invokeTimeout
			release := make(chan int)
			defer close(release)
			flow := saga.Code("stuck", "1", func(c *saga.Context, _ string) (string, error) {
				_, err := saga.Step(c, "charge", func(context.Context) (int, error) { return <-release, nil }, nil)
				return "", err
			})
			flow.Timeout = 3 * time.Second
			d.open("a", flow).begin(flow, "order")
			elapse(20 * time.Second)
			assert.Equal(t, 1, d.logged.count(`code="step charge"`))
		})
	}
}

func TestReplayCoversEndedSagasThatStillNeedTheirCode(t *testing.T) {
	onSQLite(t, func(t *testing.T, d *deployment) {
		d.during = func(name string) error {
			if name == "invoice" {
				return nil
			}
			return errors.New("unavailable")
		}
		pay, nap := d.chargeOrInvoice(), d.handleUnread(neverWaits())
		quick := d.handleUnread(saga.Code("quick", "1", func(*saga.Context, string) (string, error) { return "", nil }))
		a := d.open("a", pay, nap, quick)
		a.begin(pay, "in doubt")
		a.begin(nap, "unread")
		a.pay("unread", 70, "payment")
		elapse(3 * time.Second)

		db, err := sql.Open(d.driver, d.dsn)
		require.NoError(t, err)
		defer db.Close()
		replay := func(flows ...saga.Registrable) error {
			snapshot, err := sagalog.Snapshot(t.Context(), sagalog.Config{DB: db})
			require.NoError(t, err)
			e, err := saga.Open(t.Context(), saga.Config{Store: snapshot})
			require.NoError(t, err)
			defer e.Close(t.Context())
			require.NoError(t, e.Register(t.Context(), flows...))
			_, err = e.Replay(t.Context())
			return err
		}
		assert.NoError(t, replay(pay, nap))
		assert.ErrorIs(t, replay(nap), saga.ErrNotRegistered)
		assert.ErrorIs(t, replay(pay), saga.ErrNotRegistered)
		assert.ErrorContains(t, replay(pay, neverWaits()), "OnUnreadSignal")
		rewritten := saga.Code("nap", "1", func(*saga.Context, string) (string, error) { return "", nil })
		assert.NoError(t, replay(pay, d.handleUnread(rewritten)), "only its handler is still needed")

		a.pay("early", 70, "payment")
		a.succeeds(quick, a.begin(quick, "early"), "")
		assert.ErrorIs(t, replay(pay, nap), saga.ErrNotRegistered, "its signal is still in the mailbox")
	})
}

func TestOnlySignalsWithoutASagaArePurged(t *testing.T) {
	onSQLite(t, func(t *testing.T, d *deployment) {
		flow := d.sale(time.Minute, true /* reserves */)
		a := d.open("a", flow)
		a.pay("never starts", 1, "")
		a.pay("waits later", 2, "")
		id := a.begin(flow, "waits later")
		elapse(2 * time.Second)
		a.pay("recent", 3, "")

		purged, err := a.store.PurgeEarlySignals(t.Context(), time.Now().Add(-time.Second))
		require.NoError(t, err)
		require.Len(t, purged, 1)
		assert.Equal(t, "never starts", purged[0].BusinessKey)
		a.succeeds(flow, id, "paid")
		require.Len(t, a.earlySignals(), 1)
	})
}
