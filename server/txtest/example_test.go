package txtest_test

import (
	"context"
	"database/sql"
	"errors"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
	_ "modernc.org/sqlite"

	"github.com/qiao-tx/qiao/client"
	qiaohttp "github.com/qiao-tx/qiao/client/http"
	"github.com/qiao-tx/qiao/datasource"
	"github.com/qiao-tx/qiao/server/txtest"
	"github.com/qiao-tx/qiao/tm"
)

// TestExample is a complete test of two services. To see it fail, send the request with context.Background().
//
//	go test -v -run TestExample ./server/txtest
func TestExample(t *testing.T) {
	coordinator := txtest.Start(t)

	_, stock := openService(t, coordinator, "stock", "CREATE TABLE stock (item TEXT NOT NULL PRIMARY KEY, n INT NOT NULL)")
	stockService := httptest.NewServer(qiaohttp.Middleware(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if _, err := stock.ExecContext(r.Context(), "UPDATE stock SET n = n - 1 WHERE item = ?", r.FormValue("item")); err != nil {
			http.Error(w, err.Error(), http.StatusInternalServerError)
		}
	}), qiaohttp.Config{}))
	defer stockService.Close()

	c, orders := openService(t, coordinator, "order", "CREATE TABLE orders (id INTEGER PRIMARY KEY AUTOINCREMENT, item TEXT NOT NULL)")
	caller := &http.Client{Transport: &qiaohttp.Transport{}}
	order := func(ctx context.Context) error {
		if _, err := orders.ExecContext(ctx, "INSERT INTO orders (item) VALUES ('tea')"); err != nil {
			return err
		}
		request, err := http.NewRequestWithContext(ctx, http.MethodPost, stockService.URL+"/take?item=tea", nil)
		if err != nil {
			return err
		}
		response, err := caller.Do(request)
		if err != nil {
			return err
		}
		defer response.Body.Close()
		if response.StatusCode != http.StatusOK {
			return errors.New(response.Status)
		}
		return nil
	}

	coordinator.Atomic(t, txtest.Flow{
		Databases: map[string]*sql.DB{"order": orders, "stock": stock},
		Reset: func(ctx context.Context) error {
			if _, err := orders.ExecContext(ctx, "DELETE FROM orders"); err != nil {
				return err
			}
			_, err := stock.ExecContext(ctx, "REPLACE INTO stock VALUES ('tea', 10)")
			return err
		},
		Run: func(ctx context.Context) error {
			return c.TM().Run(ctx, tm.Options{Name: "order", Retries: 3}, order)
		},
	})
}

// openService returns a service's client, and its database with one table.
func openService(t *testing.T, coordinator *txtest.Coordinator, name, table string) (*client.Client, *sql.DB) {
	ctx := t.Context()
	dsn := "file:" + filepath.Join(t.TempDir(), name+".db") + "?_pragma=journal_mode(wal)&_pragma=busy_timeout(10000)"
	plain, err := sql.Open("sqlite", dsn)
	require.NoError(t, err)
	_, err = plain.ExecContext(ctx, table)
	require.NoError(t, errors.Join(err, datasource.CreateUndoTable(ctx, plain, datasource.SQLite), plain.Close()))

	c, err := client.Open(ctx, client.Config{Addresses: []string{coordinator.Address}, ApplicationID: name})
	require.NoError(t, err)
	db, err := datasource.Open(ctx, c.RM(), datasource.Config{Driver: "sqlite", DSN: dsn})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, errors.Join(c.Close(context.Background()), db.Close())) })
	return c, db
}
