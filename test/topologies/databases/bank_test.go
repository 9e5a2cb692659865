//go:build unix

package databases

import (
	"context"
	"database/sql"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/client"
	"github.com/qiao-tx/qiao/datasource"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/server/operator"
	"github.com/qiao-tx/qiao/server/servertest"
	"github.com/qiao-tx/qiao/tm"
)

var (
	long      = flag.Bool("long", false, "run the tests")
	transfers = flag.Int("transfers", 400, "the number of transfers in a round")
)

const (
	accounts       = 8
	openingBalance = 100_000
	workers        = 8
	patience       = 3 * time.Minute
)

func onlyLong(t *testing.T) {
	t.Helper()
	if !*long {
		testenv.LeftTo(t, "make topologies")
	}
}

// bank is a database with accounts, its coordinator, and the balances that the test expects.
type bank struct {
	t      *testing.T
	driver string
	api    *operator.Client

	mu       sync.Mutex
	balances map[int]int
	entries  int
	// committed and refused count the transfers that ended as planned. failures holds the errors of all other
	// transfers.
	committed, refused int
	failures           []error
}

// newBank creates the tables through the first DSN, and waits until they are visible through the other DSNs.
func newBank(t *testing.T, driver string, dsns ...string) *bank {
	b := &bank{t: t, driver: driver, api: &operator.Client{Server: servertest.Start(t)}, balances: map[int]int{}}
	db := b.plain(dsns[0])
	dialect, err := datasource.DialectOf(driver)
	require.NoError(t, err)
	require.NoError(t, datasource.CreateUndoTable(t.Context(), db, dialect))
	b.exec(db, "CREATE TABLE entry (id BIGINT PRIMARY KEY, account INT NOT NULL, amount INT NOT NULL)")
	b.exec(db, "CREATE TABLE account (id INT PRIMARY KEY, balance INT NOT NULL, visits INT NOT NULL DEFAULT 0)")
	for id := range accounts {
		b.exec(db, fmt.Sprintf("INSERT INTO account (id, balance) VALUES (%d, %d)", id, openingBalance))
		b.balances[id] = openingBalance
	}
	b.checkBooks(dsns...)
	return b
}

func (b *bank) plain(dsn string) *sql.DB {
	db, err := sql.Open(b.driver, dsn)
	require.NoError(b.t, err)
	b.t.Cleanup(func() { _ = db.Close() })
	return db
}

func (b *bank) exec(db *sql.DB, statement string) {
	b.t.Helper()
	_, err := db.Exec(statement)
	require.NoError(b.t, err, statement)
}

// service is an application with one data source.
type service struct {
	tm *tm.Manager
	db *sql.DB
}

func (b *bank) open(application string, cfg datasource.Config) service {
	c, err := client.Open(b.t.Context(), client.Config{Addresses: []string{b.api.Server}, ApplicationID: application})
	require.NoError(b.t, err)
	b.t.Cleanup(func() { _ = c.Close(context.Background()) })
	cfg.Driver = b.driver
	db, err := datasource.Open(b.t.Context(), c.RM(), cfg)
	require.NoError(b.t, err)
	b.t.Cleanup(func() { _ = db.Close() })
	return service{c.TM(), db}
}

// book changes a balance and inserts an entry for the change, in one local transaction.
func (s service) book(ctx context.Context, account, amount int) error {
	tx, err := s.db.BeginTx(ctx, nil)
	if err != nil {
		return err
	}
	defer func() { _ = tx.Rollback() }()
	if _, err := tx.ExecContext(ctx, fmt.Sprintf("UPDATE account SET balance = balance + %d WHERE id = %d", amount, account)); err != nil {
		return err
	}
	if _, err := tx.ExecContext(ctx, fmt.Sprintf("INSERT INTO entry VALUES (%d, %d, %d)", rand.Int64(), account, amount)); err != nil {
		return err
	}
	return tx.Commit()
}

var errRefused = errors.New("the transfer is refused")

// transfer books the two halves of a transfer through two services. One transfer in three is then rolled back.
func (b *bank) transfer(first, second service) {
	low := rand.IntN(accounts - 1)
	high := low + 1 + rand.IntN(accounts-1-low) // accounts are changed in key order, so that transfers do not deadlock
	amount := 1 + rand.IntN(50)
	refuse := rand.IntN(3) == 0
	err := first.tm.Run(b.t.Context(), tm.Options{Name: "transfer", Retries: 20}, func(ctx context.Context) error {
		if err := first.book(ctx, low, -amount); err != nil {
			return err
		}
		if err := second.book(ctx, high, amount); err != nil {
			return err
		}
		if refuse {
			return errRefused
		}
		return nil
	})
	b.mu.Lock()
	defer b.mu.Unlock()
	switch {
	case err == nil:
		b.balances[low] -= amount
		b.balances[high] += amount
		b.entries += 2
		b.committed++
	case errors.Is(err, errRefused):
		b.refused++
	default:
		b.failures = append(b.failures, err)
	}
}

// round runs concurrent transfers, each through two random services. If halfway is not nil, it is called after half of
// the transfers have started.
func (b *bank) round(halfway func(), services ...service) {
	next := make(chan struct{})
	var running sync.WaitGroup
	defer running.Wait()
	defer close(next)
	for range workers {
		running.Go(func() {
			for range next {
				b.transfer(services[rand.IntN(len(services))], services[rand.IntN(len(services))])
			}
		})
	}
	for i := range *transfers {
		if i == *transfers/2 && halfway != nil {
			halfway()
		}
		next <- struct{}{}
	}
}

// checkBooks waits until all transactions have ended, and each server shows exactly the committed transfers.
func (b *bank) checkBooks(dsns ...string) {
	b.t.Helper()
	require.EventuallyWithT(b.t, func(c *assert.CollectT) {
		open, err := b.api.Transactions(b.t.Context(), operator.Filter{})
		require.NoError(c, err)
		require.Empty(c, open.Items)
	}, patience, 50*time.Millisecond)
	for _, dsn := range dsns {
		db := b.plain(dsn)
		require.EventuallyWithT(b.t, func(c *assert.CollectT) { // a node may lag
			number := func(format string, args ...any) (n int) {
				require.NoError(c, db.QueryRow(fmt.Sprintf(format, args...)).Scan(&n))
				return n
			}
			for id, balance := range b.balances {
				require.Equal(c, balance, number("SELECT balance FROM account WHERE id = %d", id), "account %d", id)
				require.Equal(c, balance-openingBalance, number("SELECT COALESCE(SUM(amount), 0) FROM entry WHERE account = %d", id))
			}
			require.Equal(c, b.entries, number("SELECT COUNT(*) FROM entry"))
			require.Zero(c, number("SELECT COUNT(*) FROM undo_log WHERE log_status = 0"))
		}, patience, 50*time.Millisecond)
	}
	if b.committed > 0 {
		b.t.Logf("%d transfers are committed, %d refused and %d failed", b.committed, b.refused, len(b.failures))
	}
}

// hazards returns the kinds of the coordinator's active hazards, which make "qiao doctor" fail.
func (b *bank) hazards() (kinds []string) {
	overview, err := b.api.Overview(b.t.Context())
	require.NoError(b.t, err)
	for _, h := range overview.Hazards {
		if h.Active {
			kinds = append(kinds, h.Kind)
		}
	}
	return kinds
}
