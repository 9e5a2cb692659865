//go:build unix

package databases

import (
	"context"
	"database/sql"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao"
	"github.com/qiao-tx/qiao/datasource"
	"github.com/qiao-tx/qiao/internal/sqlerr"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/server/servertest"
	"github.com/qiao-tx/qiao/tm"
)

const commonName = "jdbc:mysql://bank:3306/bank"

// cluster is a database with two nodes that accept writes.
type cluster struct {
	dsns []string
	// syncedReads is the DSN parameter with which the test's own queries wait for the other node.
	syncedReads string
}

// empty returns a bank on new tables.
func (c cluster) empty(t *testing.T) *bank {
	db, err := sql.Open("mysql", c.dsns[0])
	require.NoError(t, err)
	defer db.Close()
	_, err = db.Exec("DROP TABLE IF EXISTS undo_log, entry, account")
	require.NoError(t, err)
	return newBank(t, "mysql", c.dsns[0]+c.syncedReads, c.dsns[1]+c.syncedReads)
}

func TestGaleraWithTwoWriters(t *testing.T) {
	onlyLong(t)
	cluster{testenv.GaleraCluster(t, 2), "?wsrep_sync_wait=7"}.test(t)
}

func TestAReplicationGroupWithTwoWriters(t *testing.T) {
	onlyLong(t)
	c := cluster{testenv.MySQLGroup(t, 2, true), "?group_replication_consistency=%27BEFORE%27"}
	c.test(t)
	t.Run("a failed certification is retried under AT", func(t *testing.T) {
		require.NotErrorIs(t, c.failedCertification(t), datasource.ErrOutcomeUnknown)
	})
	t.Run("XA is refused", func(t *testing.T) {
		q, err := qiao.ConnectWith(t.Context(), qiao.Config{Addresses: []string{servertest.Start(t)}, ApplicationID: "east"})
		require.NoError(t, err)
		defer q.Close(t.Context())
		_, err = q.OpenDBWith(t.Context(), qiao.DBConfig{Driver: "mysql", DSN: c.dsns[0], Mode: datasource.XA})
		require.ErrorIs(t, err, datasource.ErrNotSupported)
		require.ErrorContains(t, err, "multi-primary")
	})
}

func (c cluster) test(t *testing.T) {
	t.Run("one name", func(t *testing.T) { c.transfers(t, commonName, nil) })
	t.Run("a name for each node", func(t *testing.T) { c.transfers(t, "", []string{"two-names"}) })
	t.Run("a query waits for a lagging node", c.lag)
	t.Run("all conflicts with writers at another node are lock conflicts", c.conflicts)
	for name, statement := range map[string]string{
		"at COMMIT": "", "at an UPDATE": "UPDATE account SET visits = 1 WHERE id = 1", "at a savepoint": "SAVEPOINT nested",
	} {
		t.Run("a transaction that another node aborts is retried, "+name, func(t *testing.T) { c.abortedByApplier(t, statement) })
	}
}

func (c cluster) transfers(t *testing.T, resourceID string, hazards []string) {
	b := c.empty(t)
	east := b.open("east", datasource.Config{DSN: c.dsns[0], ResourceID: resourceID})
	west := b.open("west", datasource.Config{DSN: c.dsns[1], ResourceID: resourceID})
	require.Equal(t, hazards, b.hazards())
	b.round(nil, east, west)
	b.checkBooks(c.dsns...)
	require.Empty(t, b.failures)
	require.Equal(t, hazards, b.hazards())
}

// lag keeps the second node from applying a commit of the first.
func (c cluster) lag(t *testing.T) {
	b := c.empty(t)
	west := b.open("west", datasource.Config{DSN: c.dsns[1]})
	load := func(ctx context.Context) (balance int, err error) {
		err = west.tm.Run(ctx, tm.Options{}, func(ctx context.Context) error {
			return west.db.QueryRowContext(ctx, "SELECT balance FROM account WHERE id = 1").Scan(&balance)
		})
		return balance, err
	}
	_, err := load(t.Context()) // This reads the table's definition.
	require.NoError(t, err)
	pause, err := b.plain(c.dsns[1]).Conn(t.Context())
	require.NoError(t, err)
	defer pause.Close()
	_, err = pause.ExecContext(t.Context(), "FLUSH TABLES WITH READ LOCK")
	require.NoError(t, err)
	b.exec(b.plain(c.dsns[0]), "UPDATE account SET balance = 7 WHERE id = 1")

	ctx, cancel := context.WithTimeout(t.Context(), time.Second)
	defer cancel()
	stale, err := load(ctx)
	assert.Error(t, err, "the query has returned %d", stale)
	_, err = pause.ExecContext(t.Context(), "UNLOCK TABLES")
	require.NoError(t, err)
	balance, err := load(t.Context())
	require.NoError(t, err)
	require.Equal(t, 7, balance)
}

// conflicts makes plain writers at one node race against global transactions at the other. A global transaction can
// lose the race at any step.
func (c cluster) conflicts(t *testing.T) {
	b := c.empty(t)
	s := b.open("east", datasource.Config{DSN: c.dsns[0]})
	far := b.plain(c.dsns[1])
	const writers = 4
	var running sync.WaitGroup
	var conflicts atomic.Int64
	for account := range writers {
		running.Go(func() {
			for range *transfers {
				var race sync.WaitGroup
				race.Go(func() {
					time.Sleep(rand.N(8 * time.Millisecond)) // spreads the conflicts over the steps
					_, _ = far.Exec(fmt.Sprintf("UPDATE account SET visits = visits + 1 WHERE id = %d", account))
				})
				err := s.tm.Run(t.Context(), tm.Options{Name: "race"}, func(ctx context.Context) error {
					defer race.Wait()
					return s.book(ctx, account, 1)
				})
				if err != nil {
					conflicts.Add(1)
					assert.ErrorIs(t, err, tm.ErrLockConflict)
					continue
				}
				b.mu.Lock()
				b.balances[account]++
				b.entries++
				b.mu.Unlock()
			}
		})
	}
	running.Wait()
	b.checkBooks(c.dsns...)
	require.Positive(t, conflicts.Load())
	t.Logf("%d of %d transactions have lost", conflicts.Load(), writers**transfers)
}

// loseOnce debits account 0 in a global transaction with retries. In the first attempt, conflict runs between the
// debit and its COMMIT, and must credit the account with 100. loseOnce returns the error of that attempt.
func (c cluster) loseOnce(b *bank, conflict func(context.Context, *sql.Tx) error) (lost error) {
	s := b.open("east", datasource.Config{DSN: c.dsns[0]})
	debit := func(ctx context.Context) error {
		tx, err := s.db.BeginTx(ctx, nil)
		require.NoError(b.t, err)
		defer func() { _ = tx.Rollback() }()
		_, err = tx.ExecContext(ctx, "UPDATE account SET balance = balance - 1 WHERE id = 0")
		require.NoError(b.t, err)
		if lost == nil {
			if err := conflict(ctx, tx); err != nil {
				return err
			}
		}
		return tx.Commit()
	}
	require.NoError(b.t, s.tm.Run(b.t.Context(), tm.Options{Name: "debit", Retries: 1}, func(ctx context.Context) error {
		err := debit(ctx)
		if lost == nil {
			lost = err
		}
		return err
	}))
	require.ErrorIs(b.t, lost, tm.ErrLockConflict)
	b.t.Log(lost)
	c.awaitBalance(b, openingBalance+100-1)
	return lost
}

func (c cluster) awaitBalance(b *bank, want int) {
	db := b.plain(c.dsns[0])
	require.EventuallyWithT(b.t, func(t *assert.CollectT) {
		var balance int
		require.NoError(t, db.QueryRow("SELECT balance FROM account WHERE id = 0").Scan(&balance))
		require.Equal(t, want, balance)
	}, patience, 20*time.Millisecond)
}

// abortedByApplier makes the other node change a row that a transaction has locked at this node. This node then aborts
// its own transaction.
func (c cluster) abortedByApplier(t *testing.T, statement string) {
	b := c.empty(t)
	_ = c.loseOnce(b, func(ctx context.Context, tx *sql.Tx) error {
		b.exec(b.plain(c.dsns[1]), "UPDATE account SET balance = balance + 100 WHERE id = 0")
		c.awaitBalance(b, openingBalance+100)
		if statement == "" {
			return nil
		}
		_, err := tx.ExecContext(ctx, statement)
		return err
	})
}

// failedCertification blocks the first member's applier, so that the member learns of a conflict only from the group's
// certification.
func (c cluster) failedCertification(t *testing.T) error {
	b := c.empty(t)
	near := b.plain(c.dsns[0])
	far := b.plain(c.dsns[1])
	lock, err := near.Conn(t.Context())
	require.NoError(t, err)
	defer lock.Close()
	conflicts := func() (n int) {
		assert.NoError(t, near.QueryRow("SELECT count_transactions_local_rollback "+
			"FROM performance_schema.replication_group_member_stats WHERE member_id = @@server_uuid").Scan(&n))
		return n
	}
	before := conflicts()
	lost := c.loseOnce(b, func(context.Context, *sql.Tx) error {
		_, err := lock.ExecContext(t.Context(), "LOCK TABLES entry WRITE")
		require.NoError(t, err)
		tx, err := far.Begin()
		require.NoError(t, err)
		for _, statement := range []string{"INSERT INTO entry VALUES (1, 0, 100)", "UPDATE account SET balance = balance + 100 WHERE id = 0"} {
			_, err := tx.Exec(statement)
			require.NoError(t, err)
		}
		go func() {
			assert.Eventually(t, func() bool { return conflicts() > before }, patience, 10*time.Millisecond)
			_, _ = lock.ExecContext(t.Context(), "UNLOCK TABLES")
		}()
		return tx.Commit()
	})
	require.EqualValues(t, 3101, sqlerr.MySQLNumber(lost))
	return lost
}

// The manual recommends a separate resource name for a read replica.
func TestAReplicationGroupWithOneWriter(t *testing.T) {
	onlyLong(t)
	dsns := testenv.MySQLGroup(t, 2, false)
	b := newBank(t, "mysql", dsns...)
	b.open("reports", datasource.Config{DSN: dsns[1]})
	b.round(nil, b.open("east", datasource.Config{DSN: dsns[0]}), b.open("west", datasource.Config{DSN: dsns[0]}))
	b.checkBooks(dsns...)
	require.Empty(t, b.failures)
	require.Empty(t, b.hazards())
}
