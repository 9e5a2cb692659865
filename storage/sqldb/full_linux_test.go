package sqldb

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/storage"
)

// When the database's disk is full, writes that need space are refused, and acknowledged Batches are kept. Once there
// is space again, the store recovers by itself.
func TestTheDiskOfTheDatabaseIsFull(t *testing.T) {
	disk := testenv.SmallDisk(t, 400)
	t.Setenv("TMPDIR", disk.Dir)
	_, dsn := testenv.OwnMariaDB(t)
	cfg := Config{Type: "mariadb", DSN: dsn, CreateTables: true, Lease: time.Hour}
	patient := open(t, cfg)
	cfg.Timeout = 5 * time.Second // some statements are not answered while the disk is full
	s := open(t, cfg)
	id := int64(0)
	var acknowledged []string
	one := func() error {
		id += 10
		x := xid.New("10.0.0.1:8091", id)
		err := s.Apply(context.Background(), &storage.Batch{XID: x, At: 1, Global: &storage.Global{ID: id, Status: protocol.StatusBegin},
			Add: []storage.Branch{{ID: id + 1, Type: protocol.TypeTCC, ResourceID: "hold", ApplicationData: strings.Repeat("x", 2000)}}})
		if err == nil {
			acknowledged = append(acknowledged, x)
		}
		return err
	}
	works := func() bool { return one() == nil }
	require.Eventually(t, works, time.Minute, 10*time.Millisecond)
	disk.Fill()
	var err error
	for err == nil {
		require.Less(t, id, int64(200_000), "there was room for everything")
		err = one()
	}
	require.True(t, errors.Is(err, storage.ErrFull) || errors.Is(err, storage.ErrUnavailable) || errors.Is(err, storage.ErrUnknown), "%v", err)
	t.Logf("after %d transactions: %v", len(acknowledged), err)
	disk.Free()
	require.Eventually(t, works, time.Minute, 100*time.Millisecond, "it goes on when there is room")
	for _, x := range acknowledged {
		state, err := patient.Load(t.Context(), x)
		require.NoError(t, err)
		require.Len(t, state.Branches, 1, x)
	}
}
