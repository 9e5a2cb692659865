package appbench

import (
	"context"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/client"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/server/servertest"
)

// typedSale is a sale with a text key, a foreign key, and text, decimal and time arguments.
func typedSale() Workload {
	const columns, text = "note VARCHAR(99), price DECIMAL(12,2), sold_at TIMESTAMP NULL", `it's \ é; why?`
	return Workload{
		Name: "typed", Callers: 1,
		tables: []table{
			{0, "stock", "sku VARCHAR(9) PRIMARY KEY, " + columns, 1, func(int64) string { return "'tea', '', 1, NULL" }},
			{1, "buyers", "id BIGINT PRIMARY KEY", 1, func(int64) string { return "1" }},
			{1, "orders", "id BIGINT PRIMARY KEY, buyer BIGINT, " + columns + ", FOREIGN KEY (buyer) REFERENCES buyers (id)", 0, nil},
		},
		generate: func(id int64, _ *rand.Rand) Order {
			update := rowOf("stock", "sku = ?", "tea").update("note = ?, price = price + ?, sold_at = ?", "", text, "0.10", time.Now())
			insert := rowOf("orders", "id = ?", id).insert("id, buyer, note, price, sold_at", int64(1), text, 19.99, time.Now())
			return Order{Steps: []Step{{Statements: []Statement{update}}, {Database: 1, Statements: []Statement{insert}}}}
		},
	}
}

func behindANetwork(t *testing.T, server Server, workload string, modes ...string) Options {
	o := tenOrders(t, server, workload)
	o.Network = NewNetwork(0)
	t.Cleanup(o.Network.Close)
	coordinator, err := o.Network.Proxy("tcp", servertest.Start(t))
	require.NoError(t, err)
	o.Modes, err = Select(Modes(&client.Config{Addresses: []string{coordinator}, ApplicationID: "bench"}), modes)
	require.NoError(t, err)
	return o
}

func TestRoundTripsOfAnOrder(t *testing.T) {
	want := map[string]map[string]Trips{
		"mysql": {"none": {Order: 8, Holding: 3}, "at": {Order: 9, Holding: 8}, "xa": {Order: 12, Holding: 10}},
		"pgx":   {"none": {Order: 6, Holding: 2}, "at": {Order: 9, Holding: 8}, "xa": {Order: 14, Holding: 11}},
	}
	for _, database := range databases[1:] {
		t.Run(database.name, func(t *testing.T) {
			t.Parallel()
			if database.name == "MySQL" { // use a private server, because the DDL of other tests would make AT check its tables again
				database.start = testenv.OwnMySQLServers()[1].Database
			}
			o := behindANetwork(t, Server{database.driver, database.start(t)}, "hot-counter", "at", "none", "xa")
			o.Workloads = append(o.Workloads, typedSale())
			o.Modes[1].Only = []string{"hot-counter"}
			report, err := Run(t.Context(), o)
			require.NoError(t, err)
			require.Len(t, report.Results, 5)
			t.Log("\n" + report.Markdown())
			for _, r := range report.Results {
				assert.Empty(t, r.Failures)
				assert.LessOrEqual(t, r.Trips.First, 42, "%s, %s", r.Workload, r.Mode)
				r.Trips.First = 0
				expected := want[database.driver][r.Mode]
				if r.Mode == "at" && r.Workload == "typed" { // AT asks whether the foreign key's parent row is undecided.
					expected.Order++
					expected.Holding++
				}
				assert.Equal(t, expected, r.Trips, "%s, %s", r.Workload, r.Mode)
			}
		})
	}
}

func TestAnInterruptDropsTheDelay(t *testing.T) {
	for _, left := range []int{1, countedOrders + 1} { // interrupt while round trips are being counted, and afterwards
		ctx, interrupt := context.WithCancel(t.Context())
		t.Cleanup(interrupt)
		var progress strings.Builder
		o := tenOrders(t, Server{"sqlite", t.TempDir()}, "flash-sale")
		o.Network = NewNetwork(time.Second)
		o.Progress = &progress
		t.Cleanup(func() { o.Network.Close() })
		place := func(context.Context, Order) error {
			left--
			if left == 0 {
				interrupt()
			}
			return assert.AnError
		}
		o.Modes = []Mode{{Open: func(context.Context, Setup) (Service, error) {
			return Service{Place: place, Close: func() error { return nil }}, nil
		}}}
		_, err := Run(ctx, o)
		require.ErrorIs(t, err, context.Canceled)
		assert.Zero(t, o.Network.SetDelay(0))
		assert.Contains(t, progress.String(), "phase two")
	}
}
