//go:build linux

package system

import (
	"context"
	"database/sql"
	"errors"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	_ "modernc.org/sqlite"

	"github.com/qiao-tx/qiao"
	"github.com/qiao-tx/qiao/client"
	"github.com/qiao-tx/qiao/datasource"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/rm/compensation"
	"github.com/qiao-tx/qiao/rm/tcc"
	"github.com/qiao-tx/qiao/server/config"
	"github.com/qiao-tx/qiao/server/daemon"
	"github.com/qiao-tx/qiao/tm"
)

// forgetfulBank has two services, and a coordinator that can restart on another directory. Ann and Bob have 100 each in
// the initiator's database, and Cy has 100 in the database of the called service. That service shares the test's process,
// so the initiator undoes its lost branches too, but cannot know that they were all of its work.
type forgetfulBank struct {
	t            *testing.T
	address, dir string
	stop         func()
	q            *qiao.App
	own, called  *sql.DB
	without      client.Safeguard
	calledURL    string
}

func openForgetfulBank(t *testing.T) *forgetfulBank {
	t.Parallel()
	b := &forgetfulBank{t: t, address: testenv.FreeAddress(t)}
	b.start(t.TempDir())
	t.Cleanup(func() { b.stop() })
	var callee *qiao.App
	b.q, b.own = b.openService("teller", "('ann', 100), ('bob', 100)")
	callee, b.called = b.openService("branch-office", "('cy', 100)")
	server := httptest.NewServer(callee.Middleware(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/quote" {
			return
		}
		if path, ok := strings.CutPrefix(r.URL.Path, "/relay"); ok {
			b.call(r.Context(), path)
			return
		}
		_, err := b.called.ExecContext(r.Context(), "UPDATE account SET balance = balance - 30 WHERE name = 'cy'")
		if r.URL.Path == "/task" {
			_ = tm.Go(r.Context(), func(context.Context) error { return errDeclined })
		}
		if err != nil || r.URL.Path == "/fail" {
			w.WriteHeader(http.StatusInternalServerError)
		}
	})))
	t.Cleanup(server.Close)
	b.calledURL = server.URL
	return b
}

func (b *forgetfulBank) openService(name, accounts string) (*qiao.App, *sql.DB) {
	q, err := qiao.ConnectWith(b.t.Context(), qiao.Config{Addresses: []string{b.address}, ApplicationID: name, Without: b.without})
	require.NoError(b.t, err)
	b.t.Cleanup(func() { assert.NoError(b.t, q.Close(context.Background())) })
	db, err := q.OpenDB(b.t.Context(), "sqlite", testenv.SQLite(b.t))
	require.NoError(b.t, err)
	_, err = db.Exec("CREATE TABLE account (name TEXT PRIMARY KEY, balance INT); INSERT INTO account VALUES " + accounts)
	require.NoError(b.t, err)
	return q, db
}

func (b *forgetfulBank) start(dir string) {
	cfg := config.Default()
	cfg.Listen, cfg.Data, cfg.DrainTimeout = b.address, dir, 100*time.Millisecond
	cfg.PortFile = filepath.Join(b.t.TempDir(), "port")
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() {
		assert.NoError(b.t, daemon.Run(ctx, cfg, slog.New(slog.DiscardHandler), daemon.Parts{OpenStore: daemon.OpenEmbedded}))
	})
	b.dir, b.stop = dir, func() { cancel(); running.Wait() }
	require.Eventually(b.t, func() bool { _, err := os.Stat(cfg.PortFile); return err == nil }, time.Minute, 10*time.Millisecond)
}

// restartOn restarts the coordinator on dir.
func (b *forgetfulBank) restartOn(dir string) {
	b.stop()
	b.start(dir)
}

// snapshot returns a copy of the coordinator's directory, such as a snapshot of its volume.
func (b *forgetfulBank) snapshot() string {
	dir := filepath.Join(b.t.TempDir(), "copy")
	b.stop()
	require.NoError(b.t, os.CopyFS(dir, os.DirFS(b.dir)))
	b.start(b.dir)
	return dir
}

func (b *forgetfulBank) debit(ctx context.Context, name string) {
	_, err := b.own.ExecContext(ctx, "UPDATE account SET balance = balance - 30 WHERE name = ?", name)
	require.NoError(b.t, err)
}

// call makes the called service debit Cy. With the path /fail, it then replies with an error, and with /task, one of its
// goroutines fails. With /quote, it writes nothing. The prefix /relay adds a handler in between, which ignores errors.
func (b *forgetfulBank) call(ctx context.Context, path string) {
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, b.calledURL+path, nil)
	require.NoError(b.t, err)
	response, err := b.q.Transport(nil).RoundTrip(request)
	require.NoError(b.t, err)
	require.NoError(b.t, response.Body.Close())
}

// balances returns the balances of Ann, Bob and Cy.
func (b *forgetfulBank) balances() (all [3]int) {
	for i, name := range []string{"ann", "bob", "cy"} {
		db := b.own
		if name == "cy" {
			db = b.called
		}
		require.NoError(b.t, db.QueryRow("SELECT balance FROM account WHERE name = ?", name).Scan(&all[i]))
	}
	return all
}

// awaitEnd waits until the coordinator has ended the transaction x with the status want.
func (b *forgetfulBank) awaitEnd(x string, want protocol.GlobalStatus) {
	status, err := b.q.Client().TM().Wait(b.t.Context(), x)
	require.NoError(b.t, err)
	require.Equal(b.t, want, status)
}

func TestRunAfterTheStoreHasGoneBack(t *testing.T) {
	errRetried := errors.New("out of stock")
	untouched := [3]int{100, 100, 100}
	cases := map[string]struct {
		work func(ctx context.Context, b *forgetfulBank)
		// remains is the error that says that changes may remain, or nil for a clean rollback.
		remains  error
		balances [3]int
	}{
		"emptied without work": {func(_ context.Context, b *forgetfulBank) { b.restartOn(b.t.TempDir()) }, nil, untouched},
		"emptied": {func(ctx context.Context, b *forgetfulBank) {
			b.debit(ctx, "ann")
			b.debit(ctx, "ann")
			b.restartOn(b.t.TempDir())
		}, nil, untouched},
		"emptied and overwritten": {func(ctx context.Context, b *forgetfulBank) {
			b.debit(ctx, "ann")
			b.restartOn(b.t.TempDir())
			b.debit(datasource.AllowLocal(b.t.Context()), "ann")
		}, qiao.ErrHeuristic, [3]int{40, 100, 100}},
		"emptied after a call": {func(ctx context.Context, b *forgetfulBank) {
			b.call(ctx, "/quote")
			b.restartOn(b.t.TempDir())
		}, qiao.ErrOutcomeUnknown, untouched},
		"emptied before a call": {func(ctx context.Context, b *forgetfulBank) {
			b.restartOn(b.t.TempDir())
			b.call(ctx, "/")
		}, nil, untouched},
		"emptied after a write and a failed call": {func(ctx context.Context, b *forgetfulBank) {
			b.debit(ctx, "ann")
			b.call(ctx, "/fail")
			b.restartOn(b.t.TempDir())
		}, qiao.ErrHeuristic, untouched},
		"without the second write": {func(ctx context.Context, b *forgetfulBank) {
			b.debit(ctx, "ann")
			older := b.snapshot()
			b.debit(ctx, "bob")
			b.restartOn(older)
		}, nil, untouched},
		"without a call": {func(ctx context.Context, b *forgetfulBank) {
			b.debit(ctx, "ann")
			older := b.snapshot()
			b.call(ctx, "/")
			b.restartOn(older)
		}, qiao.ErrHeuristic, untouched},
	}
	for name, c := range cases {
		for ending, result := range map[string]error{"rollback": errRetried, "commit": nil} {
			t.Run(name+"/"+ending, func(t *testing.T) {
				b := openForgetfulBank(t)
				var x string
				attempts, rollbackHooks := 0, 0
				opts := qiao.Options{
					Retries: 1, RetryFor: []tm.ErrorRule{tm.Is(errRetried), tm.Is(tm.ErrRolledBack), tm.Is(tm.ErrMismatch)},
					Hooks: []tm.Hook{{AfterRollback: func(context.Context, tm.Info) { rollbackHooks++ }}},
				}
				err := b.q.RunWith(t.Context(), opts, func(ctx context.Context) error {
					attempts++
					if attempts > 1 {
						return nil
					}
					x = xid.FromContext(ctx)
					c.work(ctx, b)
					return result
				})
				_, waitErr := b.q.Client().TM().Wait(t.Context(), x)
				require.NoError(t, waitErr)
				assert.Equal(t, c.balances, b.balances())
				if c.remains == nil {
					require.NoError(t, err, "the retry commits")
					assert.Equal(t, 2, attempts)
					return
				}
				require.ErrorIs(t, err, c.remains)
				assert.ErrorContains(t, err, "qiao doctor --dsn")
				assert.NotErrorIs(t, err, tm.ErrRolledBack)
				assert.NotErrorIs(t, err, tm.ErrMismatch)
				assert.Equal(t, 1, attempts)
				assert.Zero(t, rollbackHooks)
			})
		}
	}
}

func TestRunNoticesTheLostBranchOfAFailedCall(t *testing.T) {
	for _, path := range []string{"/fail", "/task", "/relay/fail", "/relay/relay/task"} {
		t.Run(path, func(t *testing.T) {
			b := openForgetfulBank(t)
			err := b.q.Run(t.Context(), "transfer", func(ctx context.Context) error {
				older := b.snapshot()
				b.call(ctx, path)
				b.restartOn(older)
				return errDeclined
			})
			assert.ErrorIs(t, err, errDeclined)
			assert.ErrorIs(t, err, qiao.ErrHeuristic)
		})
	}
}

// The second call continues in the branch of the first, which was reported as failed.
func TestRunCompensatesALostCallThatSucceededAfterAFailure(t *testing.T) {
	b := openForgetfulBank(t)
	var calls, compensations atomic.Int64
	book, err := compensation.Register(t.Context(), b.q.Client().RM(), compensation.Action[int, int]{
		Name: "book",
		Call: func(context.Context, int) (int, error) {
			if calls.Add(1) == 1 {
				return 0, errDeclined
			}
			return 0, nil
		},
		Compensate: func(context.Context, int) error { compensations.Add(1); return nil },
	})
	require.NoError(t, err)
	err = b.q.Run(t.Context(), "trip", func(ctx context.Context) error {
		_, err := book.Call(ctx, 1)
		require.ErrorIs(t, err, errDeclined)
		_, err = book.Call(ctx, 1)
		require.NoError(t, err)
		b.restartOn(b.t.TempDir())
		return errDeclined
	})
	assert.Equal(t, errDeclined, err)
	assert.EqualValues(t, 1, compensations.Load())
}

func TestAnUncheckedCommitReportsALostBranch(t *testing.T) {
	b := openForgetfulBank(t)
	b.without = client.CheckedCommits
	b.q, b.own = b.openService("unchecked", "('ann', 100)")
	err := b.q.Run(t.Context(), "transfer", func(ctx context.Context) error {
		older := b.snapshot()
		b.debit(ctx, "ann")
		b.restartOn(older)
		return nil
	})
	assert.ErrorIs(t, err, qiao.ErrHeuristic)
	assert.ErrorContains(t, err, "it has committed")
}

func TestARollbackAfterARestartIsClean(t *testing.T) {
	b := openForgetfulBank(t)
	var x string
	err := b.q.Run(t.Context(), "transfer", func(ctx context.Context) error {
		x = xid.FromContext(ctx)
		b.debit(ctx, "ann")
		b.call(ctx, "/fail")
		b.call(ctx, "/relay/task")
		b.restartOn(b.dir)
		return errDeclined
	})
	assert.Equal(t, errDeclined, err)
	b.awaitEnd(x, protocol.StatusRollbacked)
	assert.Equal(t, [3]int{100, 100, 100}, b.balances())
}

// The coordinator has rolled the transaction back at its timeout before the initiator asks.
func TestRollbackAfterATimeoutCancelsEachTryOnce(t *testing.T) {
	for name, c := range map[string]struct {
		after func(ctx context.Context, b *forgetfulBank, older string)
		want  error
	}{
		"intact":         {func(ctx context.Context, b *forgetfulBank, _ string) { b.call(ctx, "/") }, nil},
		"without a try":  {func(_ context.Context, b *forgetfulBank, older string) { b.restartOn(older) }, nil},
		"without a call": {func(ctx context.Context, b *forgetfulBank, older string) { b.call(ctx, "/"); b.restartOn(older) }, qiao.ErrHeuristic},
		"outcome forgotten": {func(ctx context.Context, b *forgetfulBank, _ string) {
			b.awaitEnd(xid.FromContext(ctx), protocol.StatusTimeoutRollbacked)
			b.restartOn(b.t.TempDir())
		}, nil},
	} {
		t.Run(name, func(t *testing.T) {
			b := openForgetfulBank(t)
			var canceled atomic.Int64
			nothing := func(context.Context, int64) error { return nil }
			seats, err := tcc.Register(t.Context(), b.q.Client().RM(), tcc.Action[int64]{
				Name: "seats", Try: nothing, Confirm: nothing, Cancel: func(_ context.Context, n int64) error { canceled.Add(n); return nil },
			})
			require.NoError(t, err)
			tx, err := b.q.Client().TM().Begin(t.Context(), tm.Options{Timeout: 5 * time.Second})
			require.NoError(t, err)
			ctx, cancel := tx.Bind(t.Context())
			defer cancel()
			require.NoError(t, seats.Try(ctx, 1))
			older := b.snapshot()
			require.NoError(t, seats.Try(ctx, 10))
			c.after(ctx, b, older)
			_, err = b.q.Client().TM().Wait(t.Context(), tx.XID())
			require.NoError(t, err)

			for range 2 {
				assert.ErrorIs(t, tx.Rollback(t.Context()), c.want)
				assert.EqualValues(t, 11, canceled.Load())
			}
		})
	}
}
