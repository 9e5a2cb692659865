package isolation

import (
	"context"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/datasource"
	"github.com/qiao-tx/qiao/internal/testing/relay"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/server/servertest"
	"github.com/qiao-tx/qiao/tm"
)

// A first statement runs while its reservation is still in flight, so it may wait in the database instead of the lock
// queue.
func TestADeadlockThroughABlockedFirstStatementIsDetected(t *testing.T) {
	onEachDatabase(t, func(t *testing.T, s *shop) {
		manager := s.services[0].client.TM()
		db := s.services[0].dbs[0]
		for i, c := range []struct{ before, after string }{{"", "SELECT 1"}, {"CREATE TEMPORARY TABLE own (n INT)", "DROP TABLE own"}} {
			victim := start(t, s.nodes[0], []testDatabase{s.testDatabase}, datasource.Config{LockWait: patience}) // a new service has seen no earlier conflict
			conn, err := victim.dbs[0].Conn(t.Context())
			require.NoError(t, err)
			if c.before != "" {
				_, err = conn.ExecContext(t.Context(), c.before)
				require.NoError(t, err)
			}
			var other sync.WaitGroup
			err = manager.Run(t.Context(), tm.Options{Timeout: patience}, func(ctx context.Context) error {
				require.NoError(t, inTx(0, count)(ctx, db))
				hasItem := make(chan string, 1)
				other.Go(func() {
					assert.NoError(t, manager.Run(t.Context(), tm.Options{Timeout: patience}, func(ctx context.Context) error {
						hasItem <- xid.FromContext(ctx)
						return inTx(0, sell, count)(ctx, db)
					}))
				})
				s.awaitWaiting(t, <-hasItem)
				tx, err := conn.BeginTx(ctx, nil)
				require.NoError(t, err)
				_, err = tx.ExecContext(ctx, sell)
				assert.NoError(t, tx.Rollback())
				return err
			})
			other.Wait()
			require.ErrorIs(t, err, tm.ErrDeadlock)
			require.Equal(t, i+1, s.sold(t))
			_, err = conn.ExecContext(t.Context(), c.after)
			require.NoError(t, err, "the victim keeps its connection")
			require.NoError(t, conn.Close())
		}
	})
}

func TestAFirstStatementSeesARollbackThatPrecedesItsReservation(t *testing.T) {
	s := openShop(t, testDatabase{"PostgreSQL", "pgx", testenv.PostgreSQL(t)}, servertest.Start(t)) // InnoDB would keep the row locked
	slow := relay.New(t)
	slow.LeadTo(s.nodes[0])
	buyer := start(t, slow.Address(), []testDatabase{s.testDatabase}, datasource.Config{LockWait: patience})
	asked := make(chan struct{})
	rolledBack := make(chan struct{})
	slow.Set(relay.Trap{Message: protocol.TypeGlobalLockQuery, Nth: 1, Fate: relay.Held, Act: func() {
		close(asked)
		<-rolledBack
	}})
	var buying sync.WaitGroup
	err := s.services[0].client.TM().Run(t.Context(), tm.Options{Timeout: patience}, func(ctx context.Context) error {
		require.NoError(t, inTx(0, sell)(ctx, s.services[0].dbs[0]))
		buying.Go(func() {
			assert.NoError(t, buyer.client.TM().Run(t.Context(), tm.Options{Timeout: patience}, func(ctx context.Context) error {
				return inTx(0, sell+" AND sold = 0")(ctx, buyer.dbs[0])
			}))
		})
		<-asked
		assert.Eventually(t, func() bool {
			const ran = "SELECT 1 FROM pg_stat_activity WHERE datname = current_database() AND state = 'idle in transaction'"
			return buyer.dbs[0].QueryRowContext(t.Context(), ran).Scan(new(int)) == nil
		}, patience, time.Millisecond)
		return errDeclined
	})
	close(rolledBack)
	buying.Wait()
	require.ErrorIs(t, err, errDeclined)
	require.Equal(t, 1, s.sold(t))
}

// A first statement with several rows must wait before it takes any database lock. Otherwise it would lock one row
// while it waits for the second, and deadlock with a holder that needs the first row next.
func TestAFirstStatementOfSeveralRowsWaitsWithoutLocks(t *testing.T) {
	onEachDatabase(t, func(t *testing.T, s *shop) {
		manager := s.services[0].client.TM()
		db := s.services[0].dbs[0]
		var other sync.WaitGroup
		err := manager.Run(t.Context(), tm.Options{Timeout: patience}, func(ctx context.Context) error {
			require.NoError(t, inTx(0, sell)(ctx, db))
			tx, err := db.BeginTx(ctx, nil)
			require.NoError(t, err)
			defer tx.Rollback()
			_, err = tx.ExecContext(ctx, "SELECT sold FROM item WHERE id = 2 FOR UPDATE")
			require.NoError(t, err)
			waiter := make(chan string, 1)
			other.Go(func() {
				assert.NoError(t, manager.Run(t.Context(), tm.Options{Timeout: patience}, func(ctx context.Context) error {
					waiter <- xid.FromContext(ctx)
					return inTx(0, "UPDATE item SET sold = sold + 1 WHERE id IN (1, 2)")(ctx, db)
				}))
			})
			s.awaitWaiting(t, <-waiter)
			if _, err := tx.ExecContext(ctx, sell); err != nil {
				return err
			}
			return tx.Commit()
		})
		other.Wait()
		require.NoError(t, err)
		require.Equal(t, 3, s.sold(t))
	})
}
