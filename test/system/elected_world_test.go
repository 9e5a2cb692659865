//go:build linux

package system

import (
	"context"
	"database/sql"
	"errors"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	_ "github.com/go-sql-driver/mysql"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao"
	"github.com/qiao-tx/qiao/internal/scrape"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
)

// onEachSharedStore runs a test with the flags of an empty store of each kind.
func onEachSharedStore(t *testing.T, test func(t *testing.T, store []string)) {
	t.Parallel()
	testenv.Integration(t)
	testenv.Together(t, map[string]func(*testing.T){
		"MariaDB":    func(t *testing.T) { test(t, testenv.StoreFlags(t, testenv.MariaDB(t))) },
		"PostgreSQL": func(t *testing.T) { test(t, testenv.StoreFlags(t, testenv.PostgreSQL(t))) },
		"Redis":      func(t *testing.T) { test(t, testenv.Redis(t).StoreFlags()) },
	})
}

// startElecting starts nodes on one store, and waits until one is active.
func startElecting(t *testing.T, count int, store []string) (nodes []*testenv.Coordinator) {
	for range count {
		nodes = append(nodes, testenv.Qiao(t, store...))
	}
	awaitMetric(t, "qiao_election_has_active", 1, nodes...)
	return nodes
}

func metricOf(t *testing.T, node *testenv.Coordinator, name string) float64 {
	all, err := scrape.Fetch(t.Context(), "http://"+node.Address()+"/metrics")
	assert.NoError(t, err)
	return all[name]
}

func awaitMetric(t *testing.T, name string, want float64, nodes ...*testenv.Coordinator) {
	t.Helper()
	for _, n := range nodes {
		require.Eventually(t, func() bool { return metricOf(t, n, name) == want }, patience, 10*time.Millisecond, "%s is not %v", name, want)
	}
}

// activeFirst returns two nodes, beginning with the active node.
func activeFirst(t *testing.T, nodes []*testenv.Coordinator) (active, standby *testenv.Coordinator) {
	t.Helper()
	var i int
	require.Eventually(t, func() bool {
		i = slices.IndexFunc(nodes, func(n *testenv.Coordinator) bool { return metricOf(t, n, "qiao_election_active") == 1 })
		return i >= 0
	}, patience, 10*time.Millisecond)
	return nodes[i], nodes[1-i]
}

// wallets is a service with a table of wallets that it loads and saves.
type wallets struct {
	t   *testing.T
	app *qiao.App
	db  *sql.DB
}

func openWallets(t *testing.T, nodes ...*testenv.Coordinator) *wallets {
	return openWalletsWith(t, "" /* counters */, nodes...)
}

func openWalletsWith(t *testing.T, counters string, nodes ...*testenv.Coordinator) *wallets {
	cfg := qiao.Config{ApplicationID: "wallets", Logger: slog.New(slog.DiscardHandler)}
	for _, n := range nodes {
		cfg.Addresses = append(cfg.Addresses, n.Address())
	}
	dsn := testenv.MariaDB(t)
	app, err := qiao.ConnectWith(t.Context(), cfg)
	require.NoError(t, err)
	t.Cleanup(func() { assert.NoError(t, app.Close(context.Background())) })
	db, err := app.OpenDBWith(t.Context(), qiao.DBConfig{Driver: "mysql", DSN: dsn, Counters: counters, LockWait: time.Minute}) // The machine may be busy.
	require.NoError(t, err)
	plain, err := sql.Open("mysql", dsn)
	require.NoError(t, err)
	defer plain.Close()
	for _, statement := range []string{
		"CREATE TABLE wallet (id INT PRIMARY KEY, balance INT NOT NULL)", "INSERT INTO wallet SELECT seq, 0 FROM seq_0_to_99",
	} {
		_, err = plain.ExecContext(t.Context(), statement)
		require.NoError(t, err)
	}
	return &wallets{t, app, db}
}

// awaitTrackedReads waits until the service's queries take no locks. Its client asks only every few seconds.
func (w *wallets) awaitTrackedReads() {
	tracker := w.app.Client().RM().(interface {
		TracksReads(context.Context) (bool, error)
	})
	require.Eventually(w.t, func() bool {
		tracks, err := tracker.TracksReads(w.t.Context())
		return err == nil && tracks
	}, patience, 100*time.Millisecond)
}

func (w *wallets) load(ctx context.Context, id int) (balance int, err error) {
	err = w.db.QueryRowContext(ctx, "SELECT balance FROM wallet WHERE id = ?", id).Scan(&balance)
	return balance, err
}

func (w *wallets) save(ctx context.Context, id, balance int) error {
	_, err := w.db.ExecContext(ctx, "UPDATE wallet SET balance = ? WHERE id = ?", balance, id)
	return err
}

// deposit adds 1 by load and save. If between fails, the transaction rolls back after the save.
func (w *wallets) deposit(options qiao.Options, id int, between func() error) error {
	options.Timeout = patience
	return w.app.RunWith(w.t.Context(), options, func(ctx context.Context) error {
		balance, err := w.load(ctx, id)
		if err != nil {
			return err
		}
		declined := between()
		return errors.Join(w.save(ctx, id, balance+1), declined)
	})
}

// pausedDeposit returns once a deposit has loaded its wallet. finish lets it save, and returns its result.
func (w *wallets) pausedDeposit(options qiao.Options, id int) (finish func() error) {
	w.t.Helper()
	loaded, resume, result := make(chan struct{}), make(chan struct{}), make(chan error, 1)
	go func() {
		result <- w.deposit(options, id, func() error {
			close(loaded)
			select {
			case <-resume:
			case <-w.t.Context().Done():
			}
			return nil
		})
	}()
	select {
	case <-loaded:
	case err := <-result:
		require.NoError(w.t, err)
	}
	return func() error {
		close(resume)
		return <-result
	}
}

func (w *wallets) mustDeposit(id int) {
	w.t.Helper()
	require.NoError(w.t, w.deposit(qiao.Options{}, id, func() error { return nil }))
}

func (w *wallets) requireBalance(id, want int) {
	w.t.Helper()
	require.EventuallyWithT(w.t, func(c *assert.CollectT) {
		balance, err := w.load(w.t.Context(), id)
		assert.NoError(c, err)
		assert.Equal(c, want, balance)
	}, patience, 10*time.Millisecond)
}

// deposits is a load of callers that deposit without Retries. Every fifth deposit is declined.
type deposits struct {
	*wallets
	stop      atomic.Bool
	callers   sync.WaitGroup
	committed [10]atomic.Int64

	mu           sync.Mutex
	failures     []error
	lastCommit   time.Time
	longestPause time.Duration
}

var errDeclined = errors.New("declined")

// startDeposits starts a caller for each id of a wallet. An id may occur several times.
func (w *wallets) startDeposits(ids ...int) *deposits {
	d := &deposits{wallets: w, lastCommit: time.Now()}
	w.t.Cleanup(d.end)
	for _, id := range ids {
		d.callers.Go(func() {
			for n := 1; !d.stop.Load(); n++ {
				err := w.deposit(qiao.Options{}, id, func() error {
					time.Sleep(20 * time.Millisecond) // the payment
					if n%5 == 0 {
						return errDeclined
					}
					return nil
				})
				d.count(id, err)
				if isRefusedInOutage(err) {
					time.Sleep(20 * time.Millisecond) // A busy loop would delay the coordinator's start.
				}
			}
		})
	}
	d.goOn()
	return d
}

// isRefusedInOutage reports whether a transaction has not begun, because the client had no node for five seconds.
func isRefusedInOutage(err error) bool {
	return errors.Is(err, qiao.ErrUnavailable) && strings.Contains(err.Error(), "no node has been reachable")
}

func (d *deposits) count(id int, err error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	switch {
	case err == nil:
		d.committed[id].Add(1)
		d.longestPause = max(d.longestPause, time.Since(d.lastCommit))
		d.lastCommit = time.Now()
	case err.Error() != errDeclined.Error():
		d.failures = append(d.failures, err)
	}
}

// goOn waits for further commits on wallet 0.
func (d *deposits) goOn() {
	d.t.Helper()
	want := d.committed[0].Load() + 10
	require.Eventually(d.t, func() bool { return d.committed[0].Load() >= want }, patience, 10*time.Millisecond)
}

// takeFailures returns the errors since the last call.
func (d *deposits) takeFailures() (failures []error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.t.Logf("%d failed; the longest pause was %v", len(d.failures), d.longestPause.Round(time.Millisecond))
	failures, d.failures, d.longestPause = d.failures, nil, 0
	return failures
}

func (d *deposits) end() {
	d.stop.Store(true)
	d.callers.Wait()
}

// requireExactBooks stops the callers, and checks that each wallet has exactly its committed deposits.
func (d *deposits) requireExactBooks() {
	d.t.Helper()
	d.end()
	for id := range d.committed {
		d.requireBalance(id, int(d.committed[id].Load()))
	}
}
