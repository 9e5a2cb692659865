package appbench

import (
	"context"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

// fakeMode returns a mode whose orders do nothing but call place.
func fakeMode(name string, place func()) Mode {
	return Mode{Name: name, Baseline: true, Open: func(context.Context, Setup) (Service, error) {
		return Service{Close: func() error { return nil }, Place: func(context.Context, Order) error {
			place()
			return nil
		}}, nil
	}}
}

// atTwentyASecond returns options for a run of six seconds at 20 orders per second, on an empty schema.
func atTwentyASecond(t *testing.T, callers int, modes ...Mode) Options {
	o := tenOrders(t, Server{"sqlite", t.TempDir()}, "two-rows")
	o.Workloads = []Workload{{Callers: callers, generate: func(int64, *rand.Rand) Order { return Order{} }}}
	o.Modes = modes
	o.Rate = 20
	o.Duration = 6 * time.Second
	return o
}

func TestModesTakeTurnsAtAFixedRate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var mu sync.Mutex
		var sequence []string
		mode := func(name string) Mode {
			return fakeMode(name, func() {
				time.Sleep(1210 * time.Millisecond) // a large part of a turn
				mu.Lock()
				defer mu.Unlock()
				sequence = append(sequence, name)
			})
		}
		o := atTwentyASecond(t, 32, mode("a"), mode("b"))
		o.Turns = 2
		o.Warmup = 3 * time.Second
		report, err := Run(t.Context(), o)
		require.NoError(t, err)
		require.Equal(t, []string{"a", "b", "a", "b", "a", "b"}, slices.Compact(sequence), "a warm-up and two turns")
		require.Len(t, report.Results, 2)
		for _, r := range report.Results {
			require.InDelta(t, 20, r.Rate, 0.01)
			require.InDelta(t, 1210, *r.P99, 0.01)
		}
	})
}

func TestLatencyIncludesTheWaitForACaller(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		report, err := Run(t.Context(), atTwentyASecond(t, 1, fakeMode("slow", func() { time.Sleep(100 * time.Millisecond) })))
		require.NoError(t, err)
		require.InDelta(t, 10, report.Results[0].Rate, 0.5)
		require.InDelta(t, 3000, *report.Results[0].P99, 100)
	})
}
