//go:build linux

package stores

import (
	"context"
	"database/sql"
	"errors"
	"flag"
	"io"
	"log/slog"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	_ "github.com/go-sql-driver/mysql"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
)

var long = flag.Bool("long", false, "run the tests that make topologies runs")

// patience is the timeout after which a hanging test fails.
const patience = 3 * time.Minute

func requireLong(t *testing.T) {
	t.Helper()
	if !*long {
		testenv.LeftTo(t, "make topologies")
	}
}

var errDeclined = errors.New("the transfer is declined")

// bank runs transfers through two coordinators on one store. A transfer writes a row with its id to both ledgers, and
// every third transfer then rolls back.
type bank struct {
	t            *testing.T
	coordinators []*testenv.Coordinator
	app          *qiao.App
	ledgers      [2]*sql.DB
	stop         context.CancelFunc
	tellers      sync.WaitGroup
	lastID       atomic.Int64

	mu                  sync.Mutex
	committed, declined []int64
	failed              int
	lastCommit          time.Time
	longestPause        time.Duration
}

// openBank starts the coordinators with the flags of their store, and then the transfers.
func openBank(t *testing.T, flags ...string) *bank {
	t.Helper()
	b := &bank{t: t, coordinators: []*testenv.Coordinator{testenv.Qiao(t, flags...), testenv.Qiao(t, flags...)}}
	app, err := qiao.ConnectWith(t.Context(), qiao.Config{
		ApplicationID: "bank", Addresses: []string{b.coordinators[0].Address(), b.coordinators[1].Address()}, Logger: slog.New(slog.DiscardHandler),
	})
	require.NoError(t, err)
	b.app = app
	for i := range b.ledgers {
		b.ledgers[i], err = app.OpenDB(t.Context(), "mysql", testenv.MariaDB(t))
		require.NoError(t, err)
		_, err = b.ledgers[i].ExecContext(t.Context(), "CREATE TABLE transfer (id BIGINT PRIMARY KEY)")
		require.NoError(t, err)
	}
	running, stop := context.WithCancel(t.Context())
	b.stop = stop
	t.Cleanup(func() {
		b.tellers.Wait()
		assert.NoError(t, app.Close(context.Background()))
	})
	for range 8 {
		b.tellers.Go(func() {
			for running.Err() == nil {
				b.transfer(b.lastID.Add(1))
			}
		})
	}
	b.awaitCommits()
	return b
}

func (b *bank) transfer(id int64) {
	err := b.app.Run(b.t.Context(), "transfer", func(ctx context.Context) error {
		for _, ledger := range b.ledgers {
			if _, err := ledger.ExecContext(ctx, "INSERT INTO transfer VALUES (?)", id); err != nil {
				return err
			}
		}
		if id%3 == 0 {
			return errDeclined
		}
		return nil
	})
	b.mu.Lock()
	defer b.mu.Unlock()
	switch {
	case err == nil:
		if len(b.committed) > 0 {
			b.longestPause = max(b.longestPause, time.Since(b.lastCommit))
		}
		b.committed = append(b.committed, id)
		b.lastCommit = time.Now()
	case errors.Is(err, errDeclined):
		b.declined = append(b.declined, id)
	default:
		b.failed++
	}
}

// awaitCommits returns when 50 more transfers have committed, and both coordinators are ready.
func (b *bank) awaitCommits() {
	b.t.Helper()
	commits := func() int {
		b.mu.Lock()
		defer b.mu.Unlock()
		return len(b.committed)
	}
	want := commits() + 50
	require.Eventually(b.t, func() bool { return commits() >= want }, patience, 10*time.Millisecond, "transfers commit")
	b.awaitReady(http.StatusOK, "")
	b.mu.Lock()
	defer b.mu.Unlock()
	b.t.Logf("%d transfers have committed and %d have failed; longest pause since the last line: %v", len(b.committed), b.failed, b.longestPause.Round(time.Millisecond))
	b.longestPause = 0
}

// awaitReady waits until /ready of each coordinator responds with the status, and with a body that contains text.
func (b *bank) awaitReady(status int, text string) {
	b.t.Helper()
	for _, coordinator := range b.coordinators {
		require.EventuallyWithT(b.t, func(c *assert.CollectT) {
			got, body := get(c, "http://"+coordinator.Address()+"/ready")
			require.Equal(c, status, got, body)
			require.Contains(c, body, text)
			_, metrics := get(c, "http://"+coordinator.Address()+"/metrics")
			require.Equal(c, status == http.StatusOK, strings.Contains(metrics, "\nqiao_store_ready 1\n"), "the gauge of the alert QiaoStoreNotReady")
		}, patience, 100*time.Millisecond)
	}
}

func get(c *assert.CollectT, url string) (status int, body string) {
	response, err := http.Get(url)
	require.NoError(c, err)
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	require.NoError(c, err)
	return response.StatusCode, string(text)
}

// audit stops the transfers. Each transfer must end up in both ledgers or in neither, in agreement with the result that
// its caller got.
func (b *bank) audit() {
	b.t.Helper()
	b.stop()
	b.tellers.Wait()
	require.EventuallyWithT(b.t, func(c *assert.CollectT) {
		copies := make(map[int64]int)
		for _, ledger := range b.ledgers {
			assert.Empty(c, b.column(c, ledger, "SELECT branch_id FROM undo_log WHERE log_status = 0"), "branches without phase two")
			for _, id := range b.column(c, ledger, "SELECT id FROM transfer") {
				copies[id]++
			}
		}
		for id, n := range copies {
			assert.Equal(c, 2, n, "transfer %d is half applied", id)
		}
		for _, id := range b.committed {
			assert.NotZero(c, copies[id], "transfer %d has committed", id)
		}
		for _, id := range b.declined {
			assert.Zero(c, copies[id], "transfer %d has rolled back", id)
		}
	}, patience, 200*time.Millisecond)
}

func (b *bank) column(c *assert.CollectT, db *sql.DB, query string) (values []int64) {
	rows, err := db.QueryContext(b.t.Context(), query)
	require.NoError(c, err)
	defer rows.Close()
	for rows.Next() {
		var value int64
		require.NoError(c, rows.Scan(&value))
		values = append(values, value)
	}
	require.NoError(c, rows.Err())
	return values
}
