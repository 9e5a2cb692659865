//go:build !race

package appbench

import (
	"context"
	"runtime"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/client"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
)

// The limits are one sixth above the allocations of an order without the race detector, including those of the driver
// and the benchmark. Allocations are counted for the whole process, so the test is not parallel, and its coordinator
// runs in another process.
func TestAllocationsOfAnOrder(t *testing.T) {
	for _, c := range []struct {
		name, driver string
		start        func(testing.TB) string
		limits       map[string]uint64
	}{
		{"MariaDB", "mysql", testenv.MariaDB, map[string]uint64{"uncontended": 535, "wide": 1590}},
		{"PostgreSQL", "pgx", testenv.PostgreSQL, map[string]uint64{"uncontended": 660, "wide": 1680}},
	} {
		t.Run(c.name, func(t *testing.T) {
			server := Server{c.driver, c.start(t)}
			modes, err := Select(Modes(&client.Config{Addresses: []string{testenv.Qiao(t).Address()}, ApplicationID: "bench"}), []string{"at"})
			require.NoError(t, err)
			for workload, limit := range c.limits {
				t.Run(workload, func(t *testing.T) {
					require.LessOrEqual(t, usualAllocations(t, tenOrders(t, server, workload), modes[0]), limit)
				})
			}
		})
	}
}

// usualAllocations returns the lower quartile of the allocations per order. The quartile excludes the first orders, and
// any extra work that is caused by timers or by the migrations of other tests.
func usualAllocations(t *testing.T, o Options, mode Mode) uint64 {
	var counts []uint64
	var memory runtime.MemStats
	counted := mode
	counted.Open = func(ctx context.Context, s Setup) (Service, error) {
		service, err := mode.Open(ctx, s)
		place := service.Place
		service.Place = func(ctx context.Context, order Order) error {
			before := memory.Mallocs
			runtime.ReadMemStats(&memory)
			counts = append(counts, memory.Mallocs-before)
			return place(ctx, order)
		}
		return service, err
	}
	o.Modes = []Mode{counted}
	o.MinOrders = 60
	report, err := Run(t.Context(), o)
	require.NoError(t, err)
	require.Empty(t, report.Results[0].Failures)
	slices.Sort(counts)
	return counts[len(counts)/4]
}
