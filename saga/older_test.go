package saga_test

import (
	"context"
	"database/sql"
	"errors"
	"math"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/saga"
	"github.com/qiao-tx/qiao/saga/sagalog"
)

// openStoredLog opens a log from testdata as n1, the node that has written it.
func openStoredLog(t *testing.T, name string) (*sql.DB, *sagalog.SQL) {
	db, err := openDB(filepath.Join(t.TempDir(), "saga.db"))
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, db.Close()) })
	log, err := os.ReadFile(filepath.Join("testdata", name))
	require.NoError(t, err)
	_, err = db.ExecContext(t.Context(), string(log))
	require.NoError(t, err)
	store, err := sagalog.OpenSQL(t.Context(), sagalog.Config{DB: db, Node: "n1", Location: time.UTC})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, store.Close()) })
	return db, store
}

// TestLogOfAnOlderVersion continues the sagas that an older version was running when it was killed. Finished steps must
// not be called again, and their results must be unchanged.
func TestLogOfAnOlderVersion(t *testing.T) {
	db, store := openStoredLog(t, "interrupted.sql")
	e := openEngine(t, saga.Config{Store: store, Logger: quiet()})
	var mu sync.Mutex
	var calls []string
	call := func(name string) {
		mu.Lock()
		defer mu.Unlock()
		calls = append(calls, name)
	}
	require.NoError(t, e.Func("s", "do", func(name, with string) string { call(name + "/" + with); return "did " + name }))
	flow := saga.Code("trip", "1", func(c *saga.Context, city string) (string, error) {
		hotel, err := saga.Step(c, "hotel", func(context.Context) (string, error) { call("hotel"); return "", nil },
			func(_ context.Context, hotel string) error { call("undo " + hotel); return nil })
		if err != nil {
			return "", err
		}
		c.Sleep(time.Millisecond)
		if c.Version("gift", 0, 1) < 1 {
			return "", errors.New("no gift")
		}
		when, err := saga.Await[string](c, "go", 0)
		if err != nil {
			return "", err
		}
		return saga.Step(c, "flight", func(context.Context) (string, error) {
			if city == "Oslo" {
				return "", saga.NotDone(errFull)
			}
			return hotel + " " + when, nil
		}, nil)
	})
	require.NoError(t, e.Register(t.Context(), flow))
	assertChangesOfTripAreFound(t, db)
	n, err := e.Recover(t.Context())
	require.NoError(t, err)
	assert.Equal(t, 4, n)
	ended := func(key string) *saga.Saga {
		s, err := e.ByBusinessKey(t.Context(), key)
		require.NoError(t, err)
		if key == "waiting" {
			require.NoError(t, e.Signal(t.Context(), s.ID, "go", "tomorrow", saga.SignalOptions{}))
		}
		s, err = e.Wait(t.Context(), s.ID)
		require.NoError(t, err)
		return s
	}
	for key, want := range map[string]string{"forward": "SU/", "undoing": "UN/SU", "flying": "SU/", "waiting": "FA/SU"} {
		s := ended(key)
		assert.Equal(t, want, string(s.Status)+"/"+string(s.Compensation), key)
	}
	assert.Equal(t, int64(1694991816469950466), ended("forward").Variables["n"])
	out, err := flow.Result(t.Context(), e, ended("flying").ID)
	require.NoError(t, err)
	assert.Equal(t, "hotel in Rome today", out)
	slices.Sort(calls)
	assert.Equal(t, []string{"b/did a", "undo a/did a", "undo hotel in Oslo"}, calls)
}

func assertChangesOfTripAreFound(t *testing.T, db *sql.DB) {
	copied, err := sagalog.Snapshot(t.Context(), sagalog.Config{DB: db, Location: time.UTC})
	require.NoError(t, err)
	e := openEngine(t, saga.Config{Store: copied, Logger: quiet()})
	require.NoError(t, e.Register(t.Context(), saga.Code("trip", "1", func(c *saga.Context, _ string) (int, error) {
		_, _ = saga.Step[string](c, "hotel", nil, nil)
		c.Sleep(time.Millisecond)
		c.Version("gift", 0, 1)
		return saga.Await[int](c, "go", 0)
	})))
	n, err := e.Replay(t.Context())
	assert.Equal(t, 4, n)
	assert.ErrorContains(t, err, `step "hotel" at 1 had an undo`)
	assert.ErrorContains(t, err, `signal "go" at 3 cannot be read as int`)
	assert.ErrorIs(t, err, saga.ErrNoService)
}

// By default, the release left steps in doubt in place, did not retry a failed undo, and accepted a wait that is longer than
// the saga's timeout.
func TestSagasThatTheReleaseLeftUnsettledFinish(t *testing.T) {
	const century = 100 * 365 * 24 * time.Hour // keeps the stored waits from expiring
	type outcome struct {
		status string
		calls  []string
	}
	for name, test := range map[string]struct {
		timeout  time.Duration
		charging outcome // of the saga that has not reached its wait
	}{
		"the same timeout": {charging: outcome{"FA/SU", []string{"charge", "refund", "release"}}},
		"a longer timeout": {timeout: 2 * century, charging: outcome{"SU/", []string{"charge", "ship"}}},
	} {
		t.Run(name, func(t *testing.T) {
			_, store := openStoredLog(t, "unsettled.sql")
			e := openEngine(t, saga.Config{Store: store, Logger: quiet()})
			var mu sync.Mutex
			calls := map[string][]string{}
			flow := saga.Code("order", "1", func(c *saga.Context, key string) (string, error) {
				call := func(name string) error {
					mu.Lock()
					defer mu.Unlock()
					calls[key] = append(calls[key], name)
					return nil
				}
				step := func(name, undo string) error {
					_, err := saga.Step(c, name, func(context.Context) (string, error) { return name, call(name) },
						func(context.Context, string) error { return call(undo) })
					return err
				}
				if err := step("reserve", "release"); err != nil {
					return "", err
				}
				if step("charge", "refund") != nil {
					if err := step("invoice", "void"); err != nil {
						return "", err
					}
				}
				if _, err := saga.Await[bool](c, "packed", century); err != nil {
					return "", err
				}
				return "shipped", step("ship", "recall")
			})
			flow.Timeout = test.timeout
			require.NoError(t, e.Register(t.Context(), flow))
			idOf := func(key string) string {
				s, err := e.ByBusinessKey(t.Context(), key)
				require.NoError(t, err)
				return s.ID
			}
			for _, key := range []string{"waiting", "in doubt", "charging"} {
				require.NoError(t, e.Signal(t.Context(), idOf(key), "packed", true, saga.SignalOptions{}))
			}
			mustRecover(t, e, 4)
			_, err := e.Compensate(t.Context(), idOf("undo failed"), nil) // It has ended without a notice that asks for a retry.
			require.NoError(t, err)

			for key, want := range map[string]outcome{
				"waiting":     {"SU/", []string{"ship"}},
				"in doubt":    {"SU/", []string{"ship", "refund"}},
				"charging":    test.charging,
				"undoing":     {"FA/SU", []string{"release"}},
				"undo failed": {"FA/SU", []string{"release"}},
			} {
				s, err := e.Wait(t.Context(), idOf(key))
				require.NoError(t, err)
				mu.Lock()
				assert.Equal(t, want, outcome{string(s.Status) + "/" + string(s.Compensation), calls[key]}, key)
				mu.Unlock()
			}
		})
	}
}

// TestTimesThatArePast checks that a timer for a past time fires immediately. A wait for a signal whose deadline has
// passed still receives a signal that is already there.
func TestTimesThatArePast(t *testing.T) {
	e := openEngine(t, saga.Config{Store: sagalog.NewMemory(), Logger: quiet()})
	flow := saga.Code("past", "1", func(c *saga.Context, _ string) (string, error) {
		for _, until := range []time.Time{{}, time.Unix(0, 0), c.Now().Add(-time.Hour), c.Now()} {
			c.Until(until)
		}
		c.Sleep(0)
		c.Sleep(-time.Hour)
		if _, err := saga.Await[string](c, "never", -time.Second); !errors.Is(err, saga.ErrNoSignal) {
			return "", errors.New("want ErrNoSignal")
		}
		g := c.Group() // a deadline in the distant future must not disturb the other timers
		g.Go(func(c *saga.Context) error {
			_, err := saga.Await[string](c, "far", math.MaxInt64-time.Hour)
			return err
		})
		g.Go(func(c *saga.Context) error { c.Sleep(time.Millisecond); return nil })
		return "done", g.Wait()
	})
	flow.Timeout = math.MaxInt64
	require.NoError(t, e.Register(t.Context(), flow))
	s, err := flow.Start(t.Context(), e, "", saga.StartOptions{})
	require.NoError(t, err)
	require.NoError(t, e.Signal(t.Context(), s.ID, "far", "now", saga.SignalOptions{}))
	out, err := s.Wait(t.Context())
	require.NoError(t, err)
	assert.Equal(t, "done", out)
}
