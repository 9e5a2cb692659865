package qiao_test

import (
	"context"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao"
	"github.com/qiao-tx/qiao/internal/testing/syncbuf"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/server/servertest"
	"github.com/qiao-tx/qiao/tm"
)

func connectWithLog(t *testing.T) (*qiao.App, *syncbuf.Buffer) {
	log := new(syncbuf.Buffer)
	return connect(t, qiao.Config{Addresses: []string{servertest.Start(t)}, Logger: slog.New(slog.NewTextHandler(log, nil))}), log
}

func TestARequestWithoutTheContextIsLogged(t *testing.T) {
	q, log := connectWithLog(t)
	mux := http.NewServeMux()
	server := httptest.NewServer(q.Middleware(mux))
	defer server.Close()
	web := &http.Client{Transport: q.Transport(server.Client().Transport)}
	send := func(ctx context.Context, method, path string) {
		request, err := http.NewRequestWithContext(ctx, method, server.URL+path, nil)
		assert.NoError(t, err)
		response, err := web.Do(request)
		if assert.NoError(t, err) {
			assert.NoError(t, response.Body.Close())
		}
	}
	lost := context.Background()
	mux.HandleFunc("/", func(http.ResponseWriter, *http.Request) {})
	mux.HandleFunc("/relay/{to}", func(_ http.ResponseWriter, r *http.Request) { send(lost, "POST", "/"+r.PathValue("to")) })

	send(lost, "POST", "/relay/no-transaction")
	require.NoError(t, q.Run(t.Context(), "order", func(ctx context.Context) error {
		suspended, _ := tm.Suspend(ctx)
		send(suspended, "POST", "/third-party")
		send(lost, "GET", "/price")
		tm.AddHook(ctx, tm.Hook{AfterCommit: func(context.Context, tm.Info) { send(lost, "POST", "/mail") }})

		send(lost, "PUT", "/stock/1")
		send(lost, "PUT", "/stock/2")
		send(ctx, "POST", "/relay/points")
		return nil
	}))
	require.Equal(t, 2, strings.Count(log.String(), "lacks its context"), log.String())
	require.Contains(t, log.String(), "/stock/*")
	require.Contains(t, log.String(), "/points")
}

// Handlers often turn an error into a bare status 500, which would hide the refusal. So Qiao also logs it.
func TestARefusedWriteIsLoggedOnce(t *testing.T) {
	dsn := testenv.SQLite(t)
	q, log := connectWithLog(t)
	db := openOrders(t, q, "sqlite", dsn)
	for range 2 {
		_, err := db.Exec("INSERT INTO orders VALUES (1)")
		require.Error(t, err)
	}
	require.Equal(t, 1, strings.Count(log.String(), "a write outside of any global transaction"), log.String())
}
