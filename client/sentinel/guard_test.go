package sentinel_test

import (
	"context"
	"errors"
	"math"
	"testing"
	"time"

	"github.com/alibaba/sentinel-golang/core/base"
	"github.com/alibaba/sentinel-golang/core/circuitbreaker"
	"github.com/alibaba/sentinel-golang/core/flow"
	"github.com/alibaba/sentinel-golang/core/isolation"
	"github.com/alibaba/sentinel-golang/util"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/client/sentinel"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/tm"
)

// coordinator is a fake whose commits and rollbacks always succeed. It counts the transactions that begin.
type coordinator struct{ begun int }

func (c *coordinator) Begin(context.Context, string, time.Duration) (string, error) {
	c.begun++
	return "127.0.0.1:8091:1", nil
}

func (c *coordinator) Commit(context.Context, string) (protocol.GlobalStatus, error) {
	return protocol.StatusCommitted, nil
}

func (c *coordinator) Rollback(context.Context, string) (protocol.GlobalStatus, error) {
	return protocol.StatusRollbacked, nil
}

func (c *coordinator) Status(context.Context, string) (protocol.GlobalStatus, error) {
	return protocol.StatusFinished, nil
}

// clock is a fake clock for Sentinel, which stands still until the test advances it.
type clock struct{ now time.Time }

func (c *clock) Now() time.Time            { return c.now }
func (c *clock) Sleep(d time.Duration)     { c.now = c.now.Add(d) }
func (c *clock) CurrentTimeMillis() uint64 { return uint64(c.now.UnixMilli()) }
func (c *clock) CurrentTimeNano() uint64   { return uint64(c.now.UnixNano()) }

// setClock installs a fake clock that is an hour ahead of Sentinel's current clock, so that the statistics of earlier
// tests have expired.
func setClock() *clock {
	c := &clock{now: util.Now().Truncate(time.Minute).Add(time.Hour)}
	util.SetClock(c)
	return c
}

var (
	errSoldOut = errors.New("sold out")
	errHarmful = errors.New("the database does not answer")
)

func succeeds(context.Context) error { return nil }
func fails(context.Context) error    { return errHarmful }

type world struct {
	*coordinator
	*clock
	guard *sentinel.Guard
	run   func(ctx context.Context, fn func(context.Context) error) error
}

func newWorld(t *testing.T, rules sentinel.Rules) world {
	w := world{&coordinator{}, setClock(), &sentinel.Guard{}, nil}
	require.NoError(t, w.guard.Load(rules))
	t.Cleanup(func() { assert.NoError(t, w.guard.Load(sentinel.Rules{})) })
	m := tm.NewManager(w.coordinator, tm.Config{Guard: w.guard})
	w.run = func(ctx context.Context, fn func(context.Context) error) error {
		return m.Run(ctx, tm.Options{Name: "order", Propagation: tm.RequiresNew}, fn)
	}
	return w
}

// refused runs a transaction, and checks that the given rule refuses it before it reaches the coordinator.
func (w world) refused(t *testing.T, kind error, rule string) {
	t.Helper()
	before := w.begun
	err := w.run(t.Context(), func(context.Context) error {
		t.Error("ran although refused")
		return nil
	})
	assert.ErrorIs(t, err, tm.ErrProtected)
	assert.ErrorIs(t, err, kind)
	assert.ErrorContains(t, err, rule)
	var blocked *base.BlockError
	assert.ErrorAs(t, err, &blocked)
	assert.Equal(t, before, w.begun)
}

func TestFlow(t *testing.T) {
	w := newWorld(t, sentinel.Rules{Flow: []flow.Rule{{ID: "peak", Resource: "order", Threshold: 2}}})
	require.NoError(t, w.run(t.Context(), succeeds))
	require.ErrorIs(t, w.run(t.Context(), fails), errHarmful)
	w.refused(t, sentinel.ErrFlow, `too many transactions begin: flow rule "peak" allows 2 in 1s`)
	w.Sleep(time.Second)
	require.NoError(t, w.run(t.Context(), succeeds))

	require.NoError(t, w.guard.Load(sentinel.Rules{Flow: []flow.Rule{{Resource: "another", Threshold: 0}}}))
	for range 5 {
		require.NoError(t, w.run(t.Context(), succeeds), "the rule is gone")
	}
}

func TestIsolation(t *testing.T) {
	w := newWorld(t, sentinel.Rules{Isolation: []isolation.Rule{{Resource: "order", Threshold: 1}}})
	require.NoError(t, w.run(t.Context(), func(context.Context) error {
		w.refused(t, sentinel.ErrIsolation, "too many transactions are open: the isolation rule allows 1 at a time")
		return nil
	}))
	assert.Panics(t, func() { _ = w.run(t.Context(), func(context.Context) error { panic("boom") }) })
	require.NoError(t, w.run(t.Context(), succeeds), "every place is given back")
}

func TestCircuitBreaker(t *testing.T) {
	w := newWorld(t, sentinel.Rules{CircuitBreaker: []circuitbreaker.Rule{{
		Id: "database", Resource: "order", Strategy: circuitbreaker.ErrorCount, Threshold: 2, StatIntervalMs: 10_000, RetryTimeoutMs: 5_000,
	}}})
	w.guard.Counts = func(err error) bool { return !errors.Is(err, errSoldOut) }
	for range 5 {
		require.ErrorIs(t, w.run(t.Context(), func(context.Context) error { return errSoldOut }), errSoldOut)
	}
	require.ErrorIs(t, w.run(t.Context(), fails), errHarmful)
	require.ErrorIs(t, w.run(t.Context(), fails), errHarmful)
	w.refused(t, sentinel.ErrCircuitBreaker, `the circuit breaker is open: circuit breaker rule "database" (ErrorCount 2 in 10s) lets a transaction try again after 5s`)
	w.Sleep(5 * time.Second)
	require.NoError(t, w.run(t.Context(), succeeds))
	require.NoError(t, w.run(t.Context(), succeeds), "one that went well closes it")
}

func TestRulesThatSentinelWouldIgnoreAreRefused(t *testing.T) {
	w := newWorld(t, sentinel.Rules{Flow: []flow.Rule{{Resource: "order", Threshold: 0}}})
	for want, rules := range map[string]sentinel.Rules{
		"empty Resource":                      {Flow: []flow.Rule{{Threshold: 1}}},
		"want 0 to 2 and 0 to 1":              {Flow: []flow.Rule{{Resource: "order", ControlBehavior: 7}}},
		"is no number":                        {Flow: []flow.Rule{{Resource: "order", Threshold: math.NaN()}}},
		"isolation rule 2":                    {Isolation: []isolation.Rule{{Resource: "order", Threshold: 1}, {Resource: "order"}}},
		"strategy 3: want 0 to 2":             {CircuitBreaker: []circuitbreaker.Rule{{Resource: "order", Strategy: 3}}},
		"invalid StatIntervalMs":              {CircuitBreaker: []circuitbreaker.Rule{{Resource: "order"}}},
		"BucketCount 5000: want at most 1000": {CircuitBreaker: []circuitbreaker.Rule{{Resource: "order", StatSlidingWindowBucketCount: 5000}}},
		"10001 rules of Sentinel":             {Flow: make([]flow.Rule, 10_001)},
	} {
		assert.ErrorContains(t, w.guard.Load(rules), want)
	}
	w.refused(t, sentinel.ErrFlow, "allows 0 in 1s")
}
