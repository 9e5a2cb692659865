package saga_test

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/saga"
	"github.com/qiao-tx/qiao/saga/sagalog"
)

// awaitsTwice is a saga that waits for "go", and then twice for "paid" or "cancel". Reason is the payload of "cancel".
func awaitsTwice[Reason any]() *textFlow {
	return saga.Code("decide", "1", func(c *saga.Context, _ string) (string, error) {
		if _, err := saga.Await[int](c, "go", 0); err != nil {
			return "", err
		}
		var seen []string
		for range 2 {
			var amount int
			var reason Reason
			name, err := saga.AwaitAny(c, time.Minute, saga.On("paid", &amount), saga.On("cancel", &reason))
			if err != nil {
				return "", err
			}
			seen = append(seen, fmt.Sprintf("%s %d %v", name, amount, reason))
		}
		return strings.Join(seen, ", "), nil
	})
}

type (
	cancelReason  struct{ Reason string }
	renamedReason struct{ Cause string }
)

// send sends signals to the saga with the business key "k", a millisecond apart.
func (n *instance) send(names ...string) {
	for _, name := range names {
		var payload any = 70
		if name == "cancel" {
			payload = cancelReason{"late"}
		}
		require.NoError(n.d.t, n.SignalByKey(n.d.t.Context(), "k", name, payload, saga.SignalOptions{}))
		elapse(time.Millisecond)
	}
}

func TestAwaitAny(t *testing.T) {
	const paid, cancelled = "paid 70 {}", "cancel 0 {late}"
	for signals, want := range map[string]string{
		"paid cancel go":        paid + ", " + cancelled,
		"cancel paid go":        cancelled + ", " + paid,
		"cancel cancel paid go": cancelled + ", " + cancelled,
		"go cancel other paid":  cancelled + ", " + paid,
		"go paid":               "",
	} {
		t.Run(signals, func(t *testing.T) {
			onLocalStores(t, func(t *testing.T, d *deployment) {
				flow := awaitsTwice[cancelReason]()
				a := d.open("a", flow)
				id := a.begin(flow, "k")
				a.send(strings.Fields(signals)...)
				if want == "" {
					assert.Contains(t, a.fails(flow, id).Failure.Message, "paid or cancel: "+saga.ErrNoSignal.Error())
					return
				}
				a.succeeds(flow, id, want)
			})
		})
	}
}

func TestAwaitAnyIsReplayed(t *testing.T) {
	onLocalStores(t, func(t *testing.T, d *deployment) {
		flow := awaitsTwice[cancelReason]()
		a := d.open("a", flow)
		id := a.begin(flow, "k")
		a.send("go", "cancel")
		a.kill()
		b := d.open("b", flow)
		b.send("paid")
		b.succeeds(flow, id, "cancel 0 {late}, paid 70 {}")
	})
}

func TestReplayFindsARenamedFieldInAwaitAny(t *testing.T) {
	for _, delivered := range []bool{false, true} {
		t.Run(fmt.Sprint("delivered=", delivered), func(t *testing.T) {
			onLocalStores(t, func(t *testing.T, d *deployment) {
				flow := awaitsTwice[cancelReason]()
				a := d.open("a", flow)
				id := a.begin(flow, "k")
				a.send("go")
				if !delivered {
					require.NoError(t, a.Close(t.Context()))
				}
				a.send("cancel")
				store := d.memory
				if store == nil {
					var err error
					store, err = sagalog.Snapshot(t.Context(), sagalog.Config{DB: d.db})
					require.NoError(t, err)
				}
				replay := func(flow *textFlow) error {
					e := openEngine(t, saga.Config{Store: store, Logger: quiet()})
					require.NoError(t, e.Register(t.Context(), flow))
					_, err := e.Replay(t.Context(), id)
					return err
				}
				assert.NoError(t, replay(flow))
				assert.ErrorIs(t, replay(awaitsTwice[renamedReason]()), saga.ErrChanged)
			})
		})
	}
}

func TestAWaitThatTheTimeoutWouldCutShort(t *testing.T) {
	for name, test := range map[string]struct {
		timeout, before, await time.Duration
		warnings               int
		refused                bool
	}{
		"the default time-out": {await: 30 * time.Minute, refused: true},
		"a longer wait":        {timeout: time.Minute, await: time.Hour, refused: true},
		"a shorter wait":       {await: 29 * time.Minute},
		"an endless wait":      {},
		"a late wait":          {timeout: time.Minute, before: 5 * time.Second, await: 58 * time.Second, warnings: 1},
	} {
		t.Run(name, func(t *testing.T) {
			onLocalStores(t, func(t *testing.T, d *deployment) {
				flow := saga.Code("wait", "1", func(c *saga.Context, _ string) (string, error) {
					_, _ = saga.Step(c, "reserve", d.action("reserve"), d.undo("release"))
					c.Sleep(test.before)
					return saga.Await[string](c, "paid", test.await)
				})
				flow.Timeout = test.timeout
				a := d.open("a", flow)
				a.begin(flow, "")
				id := a.begin(flow, "")
				elapse(test.before + time.Second)
				assert.Equal(t, test.warnings, d.logged.count("may outlast the saga's time-out"))
				s := a.summary(id)
				if !test.refused {
					assert.Equal(t, sagalog.StateRunning, s.State)
					return
				}
				assert.Equal(t, sagalog.StateUndone, s.State)
				assert.Contains(t, s.Failure, "set a longer Flow.Timeout")
				assert.Len(t, d.callsOf("release"), 2)
			})
		})
	}
}

func TestStartOnce(t *testing.T) {
	onSQLite(t, func(t *testing.T, d *deployment) {
		flow, other := d.chargeAndShip(), neverWaits()
		replicas := []*instance{d.open("a", flow, other), d.open("b", flow, other)}
		const requests = 6
		results := make(chan *saga.Started[string], requests)
		for n := range requests {
			go func() {
				s, err := flow.StartOnce(t.Context(), replicas[n%2].Engine, "k", "")
				assert.NoError(t, err)
				results <- s
			}()
		}
		ids := map[string]bool{}
		started := 0
		for range requests {
			s := <-results
			require.NotNil(t, s)
			ids[s.ID] = true
			if !s.Existed {
				started++
			}
			got, err := s.Wait(t.Context())
			assert.NoError(t, err)
			assert.Equal(t, "shipped", got)
		}
		assert.Len(t, ids, 1)
		assert.Equal(t, 1, started)
		assert.Equal(t, []string{"charge", "ship"}, d.called())

		_, err := other.StartOnce(t.Context(), replicas[0].Engine, "k", "")
		assert.ErrorIs(t, err, sagalog.ErrExists)
		_, err = flow.StartOnce(t.Context(), replicas[0].Engine, "", "")
		assert.ErrorContains(t, err, "empty")
	})
}

func TestWaitFollowsAHandOver(t *testing.T) {
	onSQLite(t, func(t *testing.T, d *deployment) {
		flow := saga.Code("wait", "1", func(c *saga.Context, _ string) (string, error) { return saga.Await[string](c, "paid", 0) })
		a, b := d.open("a", flow), d.open("b", flow)
		s, err := flow.StartOnce(t.Context(), a.Engine, "k", "")
		require.NoError(t, err)
		short, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		_, err = flow.Wait(short, b.Engine, s.ID)
		assert.ErrorIs(t, err, context.DeadlineExceeded)
		_, err = flow.Wait(t.Context(), b.Engine, "unknown")
		assert.ErrorIs(t, err, sagalog.ErrNotFound)

		results := make(chan string, 2)
		go func() { results <- fmt.Sprint(s.Wait(t.Context())) }()
		go func() { results <- fmt.Sprint(b.result(flow, s.ID)) }()
		elapse(time.Second)
		require.NoError(t, a.Close(t.Context()))
		elapse(20 * time.Second)
		require.Empty(t, results)
		require.NoError(t, b.Signal(t.Context(), s.ID, "paid", "cash", saga.SignalOptions{}))
		assert.Equal(t, "cash<nil>", <-results)
		assert.Equal(t, "cash<nil>", <-results)
	})
}
