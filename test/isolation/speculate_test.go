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

// A first statement runs while its reservation is under way, so it may wait in the database and not in the queue.
func TestADeadlockThroughABlockedFirstStatementIsDetected(t *testing.T) {
	onEachDatabase(t, func(t *testing.T, s *shop) {
		manager, db := s.services[0].client.TM(), s.services[0].dbs[0]
		var other sync.WaitGroup
		err := manager.Run(t.Context(), tm.Options{Timeout: patience}, func(ctx context.Context) error {
			require.NoError(t, inTx(0, count)(ctx, db))
			hasItem := make(chan string, 1)
			other.Go(func() {
				assert.NoError(t, manager.Run(t.Context(), tm.Options{Timeout: patience}, func(ctx context.Context) error {
					hasItem <- xid.FromContext(ctx)
					return inTx(0, sell, count)(ctx, db)
				}))
			})
			s.awaitWaiting(t, <-hasItem)
			return inTx(0, sell)(ctx, db)
		})
		other.Wait()
		require.ErrorIs(t, err, tm.ErrDeadlock)
		require.Equal(t, 1, s.sold(t))
	})
}

func TestAFirstStatementSeesARollbackThatPrecedesItsReservation(t *testing.T) {
	s := openShop(t, place{"PostgreSQL", "pgx", testenv.PostgreSQL(t)}, servertest.Start(t)) // InnoDB would keep the row locked
	slow := relay.New(t)
	slow.LeadTo(s.nodes[0])
	buyer := start(t, slow.Address(), []place{s.place}, datasource.Config{LockWait: patience})
	asked, rolledBack := make(chan struct{}), make(chan struct{})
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
