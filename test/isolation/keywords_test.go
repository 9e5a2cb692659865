package isolation

import (
	"context"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/datasource"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/server/operator"
	"github.com/qiao-tx/qiao/server/servertest"
	"github.com/qiao-tx/qiao/tm"
)

// If one of these statements did not queue, it would lock in the database the row that the holder must restore, and
// would then fail.
func TestNamesThatLookLikeKeywordsDoNotStopQueueing(t *testing.T) {
	s := openShop(t, testDatabase{"PostgreSQL", "pgx", testenv.PostgreSQL(t)}, servertest.Start(t))
	at := s.services[0]
	db, global := at.dbs[0], at.client.TM()
	run(t.Context(), t, db, "CREATE TABLE cart (id INT PRIMARY KEY, uid INT, selected BOOL, note TEXT)")
	for _, statement := range []string{
		"DELETE FROM cart WHERE uid = 7 AND selected",
		"UPDATE cart SET note = '' WHERE uid = 7 AND note <> 'for update'",
		"SELECT uid FROM cart shares WHERE uid = 7 FOR UPDATE OF shares",
		"SELECT uid FROM cart skipper WHERE uid = 7 FOR UPDATE OF skipper",
		"SELECT uid FROM cart nowaits WHERE uid = 7 FOR UPDATE OF nowaits",
	} {
		run(datasource.AllowLocal(t.Context()), t, db, "INSERT INTO cart VALUES (1, 7, true, '') ON CONFLICT DO NOTHING")
		ended := make(chan error, 1)
		require.ErrorIs(t, global.Run(t.Context(), tm.Options{}, func(ctx context.Context) error {
			run(ctx, t, db, "UPDATE cart SET note = 'held' WHERE id = 1")
			began := make(chan string, 1)
			go func() {
				ended <- global.Run(t.Context(), tm.Options{}, func(ctx context.Context) error {
					began <- xid.FromContext(ctx)
					return inTx(0, count, statement)(ctx, db)
				})
			}()
			waiter := <-began
			require.Eventually(t, func() bool {
				waits, _ := (&operator.Client{Server: s.nodes[0]}).Waits(t.Context())
				return len(ended) > 0 || slices.ContainsFunc(waits.Items, func(w operator.Wait) bool { return w.XID == waiter })
			}, patience, 5*time.Millisecond)
			return errDeclined
		}), errDeclined)
		assert.NoError(t, <-ended, statement)
	}
}
