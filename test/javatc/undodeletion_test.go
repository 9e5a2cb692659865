//go:build linux

package javatc

import (
	"context"
	"log/slog"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/client"
	"github.com/qiao-tx/qiao/internal/testing/relay"
	"github.com/qiao-tx/qiao/internal/testing/syncbuf"
	"github.com/qiao-tx/qiao/protocol"
)

// testUndoDeletion waits for the coordinator's request to delete old undo records. The request has no reply, and the
// connection must stay open. The client must not log a problem, although a Java coordinator also sends the request for
// TCC actions.
func testUndoDeletion(t *testing.T, tc *coordinator) {
	var log syncbuf.Buffer
	e := newEnv(t, tc, client.Config{Logger: slog.New(slog.NewTextHandler(&log, nil))})
	e.action(hooks{})
	var again, orders atomic.Int32
	e.relay.Set(relay.Trap{Message: protocol.TypeRegisterTM, Nth: 1, Fate: relay.Delivered, Act: func() { again.Add(1) }})
	for range 3 { // two databases and an action
		e.relay.Set(relay.Trap{Message: protocol.TypeUndoLogDelete, Nth: 1, Fate: relay.Delivered, Act: func() { orders.Add(1) }})
	}
	for id, days := range []int{10, 1} {
		e.mustExec(e.plain, "INSERT INTO undo_log (branch_id, xid, context, rollback_info, log_status, log_created, log_modified) "+
			"VALUES (?, 'old', '', '{}', 1, NOW(6) - INTERVAL ? DAY, NOW(6))", id, days)
	}
	var left int
	require.Eventually(t, func() bool {
		require.NoError(t, e.plain.QueryRow("SELECT COUNT(*) FROM undo_log").Scan(&left))
		return left == 1 && orders.Load() == 3
	}, 5*time.Minute, time.Second, "%d records left, %d orders", left, orders.Load())
	require.NoError(t, e.runGlobal(ampleTimeout, func(ctx context.Context) error { return e.add(ctx, 1, 1) }))
	assert.Zero(t, again.Load(), "it is the connection of the beginning")
	assert.NotContains(t, log.String(), "undo")
}
