package daemon

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/server/config"
	"github.com/qiao-tx/qiao/storage"
	"github.com/qiao-tx/qiao/storage/memory"
)

// A transaction that waits for an operator keeps its undo records, however long that takes.
func TestUndoRecordsOfOpenTransactionsStay(t *testing.T) {
	store := memory.New()
	now := time.Now()
	days, told := undoDaysOf(t.Context(), store.Scan, 1, now)
	require.True(t, told)
	require.EqualValues(t, 1, days)
	days, _ = undoDaysOf(t.Context(), store.Scan, 1, now.Add(-10*24*time.Hour))
	require.EqualValues(t, 11, days, "a node that stood still since it asked the leader lacks what began meanwhile")
	for id, began := range map[int64]time.Time{1: now, 2: now.Add(-30*24*time.Hour - time.Minute)} {
		require.NoError(t, store.Apply(t.Context(), &storage.Batch{XID: xid.New("10.0.0.1:8091", id), Global: &storage.Global{
			ID: id, Status: protocol.StatusRollbackFailed, BeganAt: began.UnixMilli(), TimeoutMillis: 60_000,
		}}))
	}
	days, told = undoDaysOf(t.Context(), store.Scan, 7, now)
	require.True(t, told)
	require.EqualValues(t, 31, days)
	require.NoError(t, store.Close())
	_, told = undoDaysOf(t.Context(), store.Scan, 7, now)
	require.False(t, told, "it is not known what is open")
}

// The clients of a resource may all be connected to followers. A follower that was down must catch up before it says
// which undo records may be deleted.
func TestEveryNodeOfAClusterTellsWhichUndoRecordsMayGo(t *testing.T) {
	names := []string{"a", "b", "c"}
	configs := map[string]config.Config{}
	list := []string{}
	for _, name := range names {
		cfg := config.Default()
		cfg.Listen = testenv.FreeAddress(t)
		cfg.Data = t.TempDir()
		cfg.DiskReserveMiB = 0
		cfg.Cluster.Node = name
		configs[name] = cfg
		list = append(list, name+"="+cfg.Listen)
	}
	servers := map[string]*coordinatorServer{}
	logger := slog.New(slog.DiscardHandler)
	start := func(name string) {
		cfg := configs[name]
		cfg.Cluster.Nodes = strings.Join(list, ",")
		cfg, err := ForCluster(cfg, logger)
		require.NoError(t, err)
		listener, err := net.Listen("tcp", cfg.Listen)
		require.NoError(t, err)
		servers[name], err = startServer(t.Context(), cfg, logger, []net.Listener{listener}, Parts{OpenStore: OpenEmbedded})
		require.NoError(t, err)
	}
	stop := func(name string) {
		require.NoError(t, servers[name].stop(context.Background()))
		delete(servers, name)
	}
	t.Cleanup(func() {
		for name := range servers {
			stop(name)
		}
	})
	for _, name := range names {
		start(name)
	}
	for _, s := range servers {
		require.Eventually(t, func() bool { return s.ready() == nil }, patience, 10*time.Millisecond)
	}

	stop("c")
	old := &storage.Batch{XID: xid.New("10.0.0.1:8091", 1), Global: &storage.Global{
		ID: 1, Status: protocol.StatusRollbackFailed, BeganAt: time.Now().Add(-30 * 24 * time.Hour).UnixMilli(), TimeoutMillis: 60_000,
	}}
	require.Eventually(t, func() bool {
		return slices.ContainsFunc(names[:2], func(name string) bool {
			err := servers[name].store.Apply(t.Context(), old)
			return err == nil || errors.Is(err, storage.ErrMoved) // an earlier attempt has succeeded
		})
	}, patience, 10*time.Millisecond)
	start("c")
	for _, name := range slices.Backward(names) {
		var days int16
		require.Eventually(t, func() (told bool) { // a leader gives no result while another node may lead
			days, told = servers[name].undoDays(t.Context())
			return told
		}, patience, 10*time.Millisecond, "node %s", name)
		require.EqualValues(t, 31, days, "node %s", name)
	}
}

// A saga may be open for years, and has no undo records.
func TestAnOldSagaKeepsNoUndoRecords(t *testing.T) {
	store := memory.New()
	now := time.Now()
	begin := func(id int64, days time.Duration, branches ...storage.Branch) {
		require.NoError(t, store.Apply(t.Context(), &storage.Batch{XID: xid.New("10.0.0.1:8091", id), Add: branches, Global: &storage.Global{
			ID: id, Name: "$Saga_lease", Status: protocol.StatusBegin, BeganAt: now.Add(-days * 24 * time.Hour).UnixMilli(),
		}}))
	}
	begin(1, 300)
	begin(2, 200, storage.Branch{ID: 3, Type: protocol.TypeSaga})
	days, _ := undoDaysOf(t.Context(), store.Scan, 7, now)
	require.EqualValues(t, 7, days)
	begin(4, 100, storage.Branch{ID: 5, Type: protocol.TypeSaga}, storage.Branch{ID: 6, Type: protocol.TypeAT})
	days, _ = undoDaysOf(t.Context(), store.Scan, 7, now)
	require.EqualValues(t, 101, days, "unless a client has added a branch of AT")
}
