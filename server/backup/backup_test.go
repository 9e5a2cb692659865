package backup

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/internal/testing/leaks"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/server/txn"
	"github.com/qiao-tx/qiao/storage"
	"github.com/qiao-tx/qiao/storage/memory"
	"github.com/qiao-tx/qiao/storage/move"
	"github.com/qiao-tx/qiao/storage/replica"
)

func TestMain(m *testing.M) { leaks.VerifyTestMain(m) }

var (
	at  = time.Date(2026, 12, 21, 10, 0, 0, 0, time.UTC)
	now = at.Add(time.Minute)
)

// latestID is the highest id that the store from filledStore has used.
var latestID = storage.SequenceAt(at) + 5000

// filledStore returns a store with transactions in several states. Each open transaction has a locked row.
func filledStore(t *testing.T) *memory.Store {
	t.Helper()
	s := memory.New()
	apply := func(b *storage.Batch) { require.NoError(t, s.Apply(t.Context(), b)) }
	for i, status := range []protocol.GlobalStatus{
		protocol.StatusBegin, protocol.StatusCommitRetrying, protocol.StatusRollbackRetrying, protocol.StatusRollbackFailed,
	} {
		id := latestID - 100 + int64(i)*2
		apply(&storage.Batch{XID: xid.New("tc:8091", id), At: at.UnixMilli(), Global: &storage.Global{
			ID: id, Status: status, Name: "buy", BeganAt: at.UnixMilli(), TimeoutMillis: 1000, DueAt: at.UnixMilli() + 1000,
		}, Add: []storage.Branch{{ID: id + 1, ResourceID: "db", LockKey: fmt.Sprint("t:", i), Locked: true}}})
	}
	apply(storage.Outcome{ID: latestID - 50, Tombstone: storage.Tombstone{Outcome: protocol.StatusCommitted, ExpiresAt: now.UnixMilli() + 60_000}}.Whole())
	apply(storage.Used(latestID))
	require.NoError(t, s.PutNote(t.Context(), storage.Group{Name: "g", Namespace: "public", Cluster: "default"}.Note()))
	return s
}

// writeBackup writes a backup of filledStore, and returns the file's path and content.
func writeBackup(t *testing.T) (path string, content []byte) {
	t.Helper()
	var b bytes.Buffer
	require.NoError(t, Write(&b, Head{At: at, Source: "dir:/old", Version: "1"}, Content(filledStore(t))))
	path = filepath.Join(t.TempDir(), "backup")
	require.NoError(t, os.WriteFile(path, b.Bytes(), 0o600))
	return path, b.Bytes()
}

func TestRestore(t *testing.T) {
	path, _ := writeBackup(t)
	dir := filepath.Join(t.TempDir(), "data")
	progress := new(move.Progress)
	head, content, err := Restore(t.Context(), path, dir, Options{Now: now, Progress: progress})
	require.NoError(t, err)
	require.Equal(t, Head{At: at, Source: "dir:/old", Version: "1"}, head)
	require.EqualValues(t, 4, content.Transactions)
	require.EqualValues(t, 4, content.Locks)
	require.EqualValues(t, 1, content.Groups)

	store, err := replica.Open(replica.Config{Dir: dir, ReserveBytes: -1})
	require.NoError(t, err)
	defer func() { require.NoError(t, store.Close()) }()
	require.NoError(t, move.Unfinished(t.Context(), store))
	require.NoError(t, store.Scan(t.Context(), 0, func(s storage.State) bool {
		require.True(t, txn.Parked(&s), s.XID)
		require.Contains(t, txn.Problems(&s)[0].Text, "restored from a backup of 2026-12-21T10:00:00Z")
		return true
	}))
	due, err := store.Due(t.Context(), now.AddDate(100, 0, 0).UnixMilli(), 10)
	require.NoError(t, err)
	require.Empty(t, due, "nothing times out")
	last, err := store.LastID(t.Context())
	require.NoError(t, err)
	require.Greater(t, last, latestID+now.Sub(at).Milliseconds()*4096)
	ended, err := store.Load(t.Context(), xid.New("tc:8091", latestID-50))
	require.NoError(t, err)
	require.Equal(t, protocol.StatusCommitted, ended.Outcome)

	_, _, err = Restore(t.Context(), path, dir, Options{Now: now})
	require.ErrorIs(t, err, replica.ErrNotEmpty)
}

func TestRestoreNeedsTheTime(t *testing.T) {
	path, _ := writeBackup(t)
	for _, wrong := range []time.Time{at.Add(-time.Hour), at.AddDate(200, 0, 0)} {
		_, _, err := Restore(t.Context(), path, t.TempDir(), Options{Now: wrong})
		require.ErrorContains(t, err, "clock")
	}
}

// A backup is refused if it was truncated or changed at any position.
func TestDamagedBackupsAreRefused(t *testing.T) {
	path, whole := writeBackup(t)
	refuse := func(content []byte, what string, i int) {
		require.NoError(t, os.WriteFile(path, content, 0o600))
		_, err := Check(path, nil)
		require.ErrorIs(t, err, ErrBad, "%s %d", what, i)
		_, _, err = Read(path, nil)
		require.ErrorIs(t, err, ErrBad, "%s %d", what, i)
	}
	for i := range whole {
		refuse(whole[:i], "cut off at", i)
		changed := bytes.Clone(whole)
		changed[i] ^= 1
		refuse(changed, "changed at", i)
	}
	refuse(append(bytes.Clone(whole), 0), "longer by", 1)
	require.NoError(t, os.WriteFile(path, bytes.Replace(whole, []byte("backup 1"), []byte("backup 2"), 1), 0o600))
	_, err := Check(path, nil)
	require.ErrorContains(t, err, "use the version of the program that wrote it")
	_, err = Check(t.TempDir(), nil)
	require.ErrorIs(t, err, ErrBad)
}
