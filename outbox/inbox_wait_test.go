package outbox

import (
	"database/sql"
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/internal/testing/testenv"
)

func TestDeliveriesThatWaitForAFailingOneSucceed(t *testing.T) {
	g := newRig(t, "mysql", testenv.MariaDB(t))
	ctx := t.Context()
	require.NoError(t, CreateInboxTable(ctx, g.pool.DB, "mysql"))
	box, err := OpenInbox(ctx, g.pool.DB, "mysql", "points")
	require.NoError(t, err)
	const waiters = 4
	const waiting = "SELECT COUNT(*) FROM information_schema.processlist WHERE db = DATABASE() AND state = 'Update'"
	var deliveries sync.WaitGroup
	var applied atomic.Int64
	errStop := errors.New("stop")
	_, err = box.Apply(ctx, "m", func(*sql.Tx) error {
		for range waiters {
			deliveries.Go(func() {
				_, err := box.Apply(ctx, "m", func(*sql.Tx) error { applied.Add(1); return nil })
				assert.NoError(t, err)
			})
		}
		assert.Eventually(t, func() bool { return g.number(waiting) == waiters }, time.Minute, 10*time.Millisecond)
		return errStop
	})
	deliveries.Wait()
	require.ErrorIs(t, err, errStop)
	require.EqualValues(t, 1, applied.Load())
}
