package isolation

import (
	"context"
	"database/sql"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/client"
	"github.com/qiao-tx/qiao/datasource"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/rm"
	"github.com/qiao-tx/qiao/server/servertest"
	"github.com/qiao-tx/qiao/tm"
)

// barge takes the item's global lock ahead of a sale, as a Java @Transactional method does. It has the row locked in
// the database when the sale gets its grant, and registers its branch first. It holds the global lock until the sale
// has released the row in the database. It returns the sale's error.
func (s *shop) barge(t *testing.T, passed sale) error {
	c := s.services[0].client
	db := s.services[0].dbs[0]
	result := make(chan error, 1)
	resource, err := datasource.MySQLResourceID(s.dsn)
	require.NoError(t, err)
	lock := func() *sql.Tx {
		tx, err := db.BeginTx(t.Context(), nil)
		require.NoError(t, err)
		require.NoError(t, tx.QueryRow("SELECT sold FROM item WHERE id = 1 FOR UPDATE").Scan(new(int)))
		return tx
	}
	local := lock()
	go func() {
		result <- c.TM().Run(t.Context(), tm.Options{Timeout: patience}, func(ctx context.Context) error { return passed(ctx, db) })
	}()
	require.Eventually(t, func() bool {
		return db.QueryRow("SELECT 1 FROM information_schema.processlist WHERE db = DATABASE() AND id <> CONNECTION_ID() "+
			"AND info LIKE '%item%FOR UPDATE%' AND time_ms > 200").Scan(new(int)) == nil
	}, patience, 20*time.Millisecond)
	require.NoError(t, c.TM().Run(t.Context(), tm.Options{Timeout: patience}, func(ctx context.Context) error {
		_, err := c.RM().RegisterBranch(ctx, rm.Registration{
			XID: xid.FromContext(ctx), Type: protocol.TypeAT, ResourceID: resource, LockKey: "item:1", HoldsLocks: true,
		})
		require.NoError(t, err)
		require.NoError(t, local.Rollback())
		return lock().Rollback()
	}))
	return <-result
}

func TestAFirstStatementThatIsPassedQueuesAgain(t *testing.T) {
	open := func() *shop {
		return openShop(t, testDatabase{"MariaDB", "mysql", testenv.MariaDB(t)}, servertest.Start(t))
	}
	// By default, FOR UPDATE takes its global lock before it locks the row in the database, so nobody can pass it.
	s := open()
	s.services[0] = start(t, s.nodes[0], []testDatabase{s.testDatabase}, datasource.Config{LockWait: patience, Without: client.CommittedReads})
	require.NoError(t, s.barge(t, inTx(0, "SELECT sold FROM item WHERE id = 1 FOR UPDATE", sell)))
	require.Equal(t, 1, s.sold(t))

	s = open()
	_ = s.barge(t, inTx(0, sell)) // the data source learns that some writers barge
	before := s.sold(t)
	require.NoError(t, s.barge(t, inTx(0, sell)))
	require.Equal(t, before+1, s.sold(t))
}
