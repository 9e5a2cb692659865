package datasource_test

import (
	"context"
	"database/sql"
	"errors"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/client"
	qiaohttp "github.com/qiao-tx/qiao/client/http"
	"github.com/qiao-tx/qiao/datasource"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/rm"
	"github.com/qiao-tx/qiao/rm/tcc"
	"github.com/qiao-tx/qiao/server/servertest"
	"github.com/qiao-tx/qiao/tm"
)

// openHatStock returns a client, and a database whose table stock has one row.
func openHatStock(t *testing.T, cfg datasource.Config) (c *client.Client, db *sql.DB) {
	t.Helper()
	ctx := t.Context()
	dsn := testenv.SQLite(t)
	plain, err := sql.Open("sqlite", dsn)
	require.NoError(t, err)
	require.NoError(t, datasource.CreateUndoTable(ctx, plain, datasource.SQLite))
	_, err = plain.Exec("CREATE TABLE stock (item TEXT PRIMARY KEY, n INT); INSERT INTO stock VALUES ('hat', 5)")
	require.NoError(t, err)
	require.NoError(t, plain.Close())
	c, err = client.Open(ctx, client.Config{Addresses: []string{servertest.Start(t)}, ApplicationID: "shop"})
	require.NoError(t, err)
	t.Cleanup(func() { assert.NoError(t, c.Close(context.Background())) })
	cfg.Driver, cfg.DSN = "sqlite", dsn
	db, err = datasource.Open(ctx, c.RM(), cfg)
	require.NoError(t, err)
	t.Cleanup(func() { assert.NoError(t, db.Close()) })
	return c, db
}

// A service finds a row that another transaction has locked. The service's caller gets only a generic response, such as
// HTTP 500, but Run still reports the lock conflict, so that the caller can retry.
func TestTheCallerOfAServiceLearnsOfAConflict(t *testing.T) {
	ctx := t.Context()
	c, db := openHatStock(t, datasource.Config{LockWait: time.Millisecond})
	take := func(ctx context.Context) error {
		_, err := db.ExecContext(ctx, "UPDATE stock SET n = n - 1 WHERE item = 'hat'")
		return err
	}
	answer := errors.New("500 Internal Server Error")
	order := func(ctx context.Context) error {
		if err := take(ctx); err != nil {
			assert.ErrorIs(t, err, rm.ErrLockConflict)
			return answer
		}
		return nil
	}

	other, err := c.TM().Begin(ctx, tm.Options{Name: "other"})
	require.NoError(t, err)
	bound, cancel := other.Bind(ctx)
	defer cancel()
	require.NoError(t, take(bound))
	err = c.TM().Run(ctx, tm.Options{Name: "order"}, order)
	require.ErrorIs(t, err, answer)
	require.ErrorIs(t, err, tm.ErrLockConflict)
	assert.ErrorContains(t, err, other.XID())

	require.NoError(t, other.Rollback(ctx))
	require.NoError(t, c.TM().Run(ctx, tm.Options{Name: "order"}, order))
	err = c.TM().Run(ctx, tm.Options{Name: "order"}, func(context.Context) error { return answer })
	require.Equal(t, answer, err)
}

// A statement that lacks the transaction's context waits for a lock of the transaction that it should belong to. Run
// must not report that as a lock conflict, because a caller would then retry forever.
func TestAConflictWithTheTransactionItself(t *testing.T) {
	c, db := openHatStock(t, datasource.Config{HoldWait: time.Millisecond, LockWait: time.Millisecond, GlobalLocks: true})
	take := "UPDATE stock SET n = n - 1"
	err := c.TM().Run(t.Context(), tm.Options{Name: "order"}, func(ctx context.Context) error {
		if _, err := db.ExecContext(ctx, take); err != nil {
			return err
		}
		_, err := db.ExecContext(datasource.AllowLocal(t.Context()), take)
		assert.ErrorIs(t, err, rm.ErrLockConflict)
		return err
	})
	require.ErrorContains(t, err, "pass the context of its function to every statement")
	assert.NotErrorIs(t, err, tm.ErrLockConflict)
}

// The cancel function of a TCC action calls another service to return the stock that the try function took there. That
// call changes a row that an earlier branch of the same transaction has locked.
func TestACancelThroughAnotherService(t *testing.T) {
	c, db := openHatStock(t, datasource.Config{GlobalLocks: true, LockWait: time.Millisecond})
	stock := httptest.NewServer(qiaohttp.Middleware(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		_, err := db.ExecContext(r.Context(), "UPDATE stock SET n = n + ?", r.FormValue("n"))
		assert.NoError(t, err)
	}), qiaohttp.Config{}))
	t.Cleanup(stock.Close)
	web := &http.Client{Transport: &qiaohttp.Transport{}}
	t.Cleanup(web.CloseIdleConnections)
	add := func(n string) func(context.Context, string) error {
		return func(ctx context.Context, _ string) error {
			r, err := http.NewRequestWithContext(ctx, "POST", stock.URL+"?n="+n, nil)
			require.NoError(t, err)
			answer, err := web.Do(r)
			if err != nil {
				return err
			}
			return answer.Body.Close()
		}
	}
	reserve, err := tcc.Register(t.Context(), c.RM(), tcc.Action[string]{Name: "reserve", Try: add("-2"), Confirm: add("0"), Cancel: add("2")})
	require.NoError(t, err)
	no := errors.New("no")
	err = c.TM().Run(t.Context(), tm.Options{Name: "order"}, func(ctx context.Context) error {
		require.NoError(t, add("-1")(ctx, ""))
		require.NoError(t, reserve.Try(ctx, ""))
		return no
	})
	require.Equal(t, no, err)
	var n int
	require.NoError(t, db.QueryRow("SELECT n FROM stock").Scan(&n))
	require.Equal(t, 5, n)
}
