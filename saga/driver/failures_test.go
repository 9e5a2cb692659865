package driver

import (
	"database/sql"
	"log/slog"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	_ "modernc.org/sqlite"

	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/saga/machine"
	"github.com/qiao-tx/qiao/saga/sagalog"
)

func TestAFencedNodeForgetsTheSagasThatHaveEnded(t *testing.T) {
	ctx := t.Context()
	db, err := sql.Open("sqlite", testenv.SQLite(t))
	require.NoError(t, err)
	defer db.Close()
	require.NoError(t, sagalog.CreateTables(ctx, db))
	store, err := sagalog.OpenSQL(ctx, sagalog.Config{DB: db, Node: "a"})
	require.NoError(t, err)
	defer store.Close()
	d, err := New(ctx, Config{Store: store, Logger: slog.New(slog.DiscardHandler)})
	require.NoError(t, err)
	defer d.Close(ctx)

	now := time.Now().UTC().Truncate(time.Millisecond)
	for _, id := range []string{"running", "ended"} {
		i := &machine.Instance{ID: id, MachineID: "order", Tenant: d.Tenant, Started: now, Updated: now, Status: machine.Running, Live: true}
		_, err := d.Claim(ctx, id)
		require.NoError(t, err)
		require.NoError(t, d.First(ctx, &machine.Batch{Insert: i}, true))
		d.endLife(id, sagalog.ErrFenced)
		if id == "ended" {
			i.Live = false
			require.NoError(t, store.Write(ctx, &machine.Batch{Finish: i}))
		}
	}
	require.NoError(t, d.forgetFinished(ctx))
	require.Equal(t, map[string]time.Time{"running": now}, d.idle)
}
