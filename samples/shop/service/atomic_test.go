package service_test

import (
	"context"
	"database/sql"
	"errors"
	"net"
	"net/http"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/internal/child"
	"github.com/qiao-tx/qiao/samples/shop/databases"
	"github.com/qiao-tx/qiao/samples/shop/service"
	"github.com/qiao-tx/qiao/server/txtest"
)

// docs/tutorial.md explains this test.
func TestOrderIsAtomic(t *testing.T) {
	coordinator := txtest.Start(t)
	shop := startShop(t, coordinator.Address)
	coordinator.Atomic(t, txtest.Flow{Databases: shop.databases, Reset: shop.reset, Run: shop.orderLamp})
}

// testShop holds the four services, which run in the test's process on SQLite.
type testShop struct {
	databases map[string]*sql.DB
	orders    string // host:port
}

func startShop(t *testing.T, coordinator string) *testShop {
	s := &testShop{databases: map[string]*sql.DB{}}
	start := func(cfg service.Config) string {
		cfg.Coordinator = coordinator
		cfg.Open = databases.Open
		cfg.DSN = "file:" + filepath.Join(t.TempDir(), cfg.Name+".db") + "?_pragma=journal_mode(wal)&_pragma=busy_timeout(10000)"
		db, err := sql.Open("sqlite", cfg.DSN)
		require.NoError(t, err)
		t.Cleanup(func() { require.NoError(t, db.Close()) })
		_, err = db.Exec(service.Tables()[cfg.Name])
		require.NoError(t, err)
		s.databases[cfg.Name] = db
		return startService(t, cfg)
	}
	s.orders = start(service.Config{Name: "order", Peers: service.Addresses{
		Stock:   start(service.Config{Name: "stock"}),
		Account: start(service.Config{Name: "account"}),
		Points:  start(service.Config{Name: "points"}),
	}})
	return s
}

// startService runs a service until the test ends, and returns its address.
func startService(t *testing.T, cfg service.Config) string {
	var ports child.Ports
	defer ports.Release()
	address, err := ports.Free("127.0.0.1")
	require.NoError(t, err)
	cfg.Listen = address
	ended := make(chan error, 1)
	go func() { ended <- service.Run(t.Context(), cfg, service.HTTP{}) }()
	t.Cleanup(func() { require.NoError(t, <-ended) })
	require.Eventually(t, func() bool {
		conn, err := net.Dial("tcp", address)
		return err == nil && conn.Close() == nil
	}, time.Minute, 10*time.Millisecond)
	return address
}

func (s *testShop) reset(ctx context.Context) error {
	for name, statement := range map[string]string{
		"order":   "DELETE FROM orders",
		"stock":   "REPLACE INTO stock (item, quantity) VALUES ('lamp', 10)",
		"account": "REPLACE INTO account (customer, balance) VALUES ('ann', 100)",
		"points":  "REPLACE INTO points (customer, points) VALUES ('ann', 0)",
	} {
		if _, err := s.databases[name].ExecContext(ctx, statement); err != nil {
			return err
		}
	}
	return nil
}

func (s *testShop) orderLamp(ctx context.Context) error {
	const order = `{"number":1,"customer":"ann","item":"lamp","quantity":1,"price":30}`
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://"+s.orders+"/orders", strings.NewReader(order))
	if err != nil {
		return err
	}
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		return errors.New(response.Status)
	}
	return nil
}
