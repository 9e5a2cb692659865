package datasource_test

import (
	"context"
	"crypto/rand"
	"database/sql"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/stretchr/testify/require"
	"modernc.org/sqlite"

	"github.com/qiao-tx/qiao/client"
	qiaohttp "github.com/qiao-tx/qiao/client/http"
	"github.com/qiao-tx/qiao/datasource"
	qiaopgx "github.com/qiao-tx/qiao/datasource/pgx"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/rm"
	"github.com/qiao-tx/qiao/tm"
)

type unwrapper struct{ rm.Coordinator }

func (w unwrapper) Unwrap() rm.Coordinator { return w.Coordinator }

func TestDataSourcesAreStrict(t *testing.T) {
	quiet := slog.New(slog.DiscardHandler)
	safe := connect(t, client.Config{}).RM()
	lax := connect(t, client.Config{Without: client.StrictWrites}).RM()
	for name, c := range map[string]struct {
		rm   rm.Coordinator
		cfg  datasource.Config
		want error
	}{
		"by default":                  {rm: safe, want: datasource.ErrLocalWrite},
		"behind Unwrap":               {rm: unwrapper{safe}, want: datasource.ErrLocalWrite},
		"behind a wrapper that hides": {rm: struct{ rm.Coordinator }{safe}, want: datasource.ErrLocalWrite},
		"without another safeguard":   {rm: safe, cfg: datasource.Config{Without: client.CommittedReads}, want: datasource.ErrLocalWrite},
		"turned off here":             {rm: safe, cfg: datasource.Config{Without: client.StrictWrites}},
		"turned off in the client":    {rm: unwrapper{lax}},
		"overridden":                  {rm: safe, cfg: datasource.Config{Strict: datasource.StrictLog}},
	} {
		t.Run(name, func(t *testing.T) {
			c.cfg.Dialect = datasource.SQLite
			c.cfg.Log = quiet
			name := "strict-" + rand.Text()
			dsn := testenv.SQLite(t)
			prepared(t, "sqlite", dsn)
			datasource.Register(c.rm, name, &sqlite.Driver{}, c.cfg)
			db, err := sql.Open(name, dsn)
			require.NoError(t, err)
			defer db.Close()
			_, err = db.Exec("DELETE FROM undo_log")
			require.ErrorIs(t, err, c.want)
		})
	}
	t.Run("pgx", func(t *testing.T) {
		dsn := testenv.PostgreSQL(t)
		prepared(t, "pgx", dsn)
		pool, err := qiaopgx.Open(t.Context(), safe, datasource.Config{DSN: dsn})
		require.NoError(t, err)
		defer pool.Close()
		_, err = pool.Exec(t.Context(), "DELETE FROM undo_log")
		require.ErrorIs(t, err, datasource.ErrLocalWrite)
	})
}

func TestAStrictHandlerServesAllCallers(t *testing.T) {
	s, c := openCounter(t, datasource.Config{Driver: "sqlite", DSN: testenv.SQLite(t)})
	write := func(ctx context.Context) error {
		_, err := s.db.ExecContext(ctx, increment)
		return err
	}
	for name, handle := range map[string]func(context.Context) error{
		"AllowLocal": func(ctx context.Context) error { return write(datasource.AllowLocal(ctx)) },
		"Run":        func(ctx context.Context) error { return c.TM().Run(ctx, tm.Options{}, write) },
	} {
		call := serve(t, func(ctx context.Context) int {
			if handle(ctx) != nil {
				return http.StatusInternalServerError
			}
			return http.StatusOK
		})
		before := s.number("SELECT n FROM counter")
		require.Equal(t, http.StatusOK, call(t.Context()), name)
		for _, commit := range []bool{true, false} {
			ctx, end := s.begin()
			require.Equal(t, http.StatusOK, call(ctx), name)
			end(commit)
		}
		require.Equal(t, before+2, s.number("SELECT n FROM counter"), name)
	}
}

// serve starts an HTTP service. The returned function calls the service, and returns the status code that handle has
// chosen.
func serve(t *testing.T, handle func(context.Context) int) func(context.Context) int {
	server := httptest.NewServer(qiaohttp.Middleware(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.WriteHeader(handle(r.Context()))
	}), qiaohttp.Config{}))
	t.Cleanup(server.Close)
	caller := http.Client{Transport: &qiaohttp.Transport{Base: server.Client().Transport}}
	return func(ctx context.Context) int {
		request, err := http.NewRequestWithContext(ctx, http.MethodPost, server.URL, nil)
		require.NoError(t, err)
		reply, err := caller.Do(request)
		require.NoError(t, err)
		require.NoError(t, reply.Body.Close())
		return reply.StatusCode
	}
}
