package replica

import (
	"bytes"
	"io"
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/storage/memory"
)

// restoredFrom restores a snapshot from Save into a new in-memory store.
func restoredFrom(t *testing.T, saved *Saved) *memory.Store {
	t.Helper()
	var content bytes.Buffer
	_, err := saved.WriteTo(&content)
	require.NoError(t, err)
	store := memory.New()
	require.NoError(t, store.Restore(&content))
	return store
}

// A process may be killed before the name of its snapshot is durable. The next start must sync the name, because the
// running store drops the log entries that the snapshot covers.
func TestAStartMakesItsSnapshotDurable(t *testing.T) {
	config := smallConfig(populatedDir(t, 3, true))
	config.syncNames = func(string) error { return io.ErrShortWrite }
	_, err := Open(config)
	require.ErrorIs(t, err, io.ErrShortWrite)
}

// A backup contains all Batches that were acknowledged before it began, and a prefix of the later Batches.
func TestSaveWhileBatchesGoOn(t *testing.T) {
	s := open(t, smallConfig(t.TempDir()))
	var acknowledged atomic.Int64
	stop := make(chan struct{})
	stopped := make(chan error, 1)
	begun := make(chan struct{})
	go func() {
		for id := int64(1); ; id++ {
			if err := s.Apply(t.Context(), begin(id)); err != nil {
				stopped <- err
				return
			}
			if acknowledged.Store(id); id == 20 {
				close(begun)
			}
			select {
			case <-stop:
				stopped <- nil
				return
			default:
			}
		}
	}()
	<-begun
	for range 3 {
		before := acknowledged.Load()
		saved, err := s.Save()
		require.NoError(t, err)
		live := liveIn(t, restoredFrom(t, saved))
		require.NoError(t, saved.Close())
		require.GreaterOrEqual(t, int64(len(live)), before)
		require.EqualValues(t, len(live), live[len(live)-1].Global.ID, "none is left out")
	}
	close(stop)
	require.NoError(t, <-stopped)
}

// Open removes the unfinished snapshot files of an earlier process, but keeps a snapshot that an operator has renamed.
func TestAStartRemovesOnlyPartsOfSnapshots(t *testing.T) {
	config := smallConfig(t.TempDir())
	s := open(t, config)
	aside := s.snapshotPath(s.startupSnapshot) + ".saved"
	left := []string{filepath.Join(s.snapshotDir(), "7"+unfinishedSuffix), s.snapshotPath(s.startupSnapshot) + ".arrived"}
	require.NoError(t, s.Close())
	for _, path := range append(left, aside) {
		require.NoError(t, os.WriteFile(path, nil, 0o600))
	}
	open(t, config)
	require.FileExists(t, aside)
	for _, path := range left {
		require.NoFileExists(t, path)
	}
}

// A snapshot is not deleted while it is being read, however many snapshots follow. The later snapshots are deleted as
// usual, because otherwise a slow backup would fill the disk.
func TestSavedStaysUntilItIsRead(t *testing.T) {
	config := smallConfig(t.TempDir())
	s := open(t, config)
	require.NoError(t, s.Apply(t.Context(), begin(1)))
	saved, err := s.Save()
	require.NoError(t, err)
	for id := int64(2); id < 6; id++ {
		require.NoError(t, s.Apply(t.Context(), begin(id)))
		takeSnapshot(t, s)
	}
	names, err := listSnapshots(s.snapshotDir())
	require.NoError(t, err)
	require.Len(t, names, keptSnapshots+1)
	require.Len(t, liveIn(t, restoredFrom(t, saved)), 1)
	require.NoError(t, saved.Close())
	require.NoError(t, s.Apply(t.Context(), begin(6)))
	takeSnapshot(t, s)
	require.Eventually(t, func() bool {
		names, err := listSnapshots(s.snapshotDir())
		return err == nil && len(names) == keptSnapshots
	}, time.Minute, time.Millisecond)
}

// The log has all entries since the second-newest snapshot. If the newest snapshot is damaged, the error therefore
// advises moving it away, which loses no data.
func TestADamagedSnapshotCanBeMovedAway(t *testing.T) {
	config := smallConfig(t.TempDir())
	s := open(t, config)
	for id := range int64(3) {
		require.NoError(t, s.Apply(t.Context(), begin(id+1)))
		takeSnapshot(t, s)
	}
	require.NoError(t, s.Close())
	names, err := listSnapshots(s.snapshotDir())
	require.NoError(t, err)
	newest := filepath.Join(s.snapshotDir(), names[0])
	flipBit(t, newest, xid.New("127.0.0.1:8091", 3))
	_, err = Open(config)
	require.ErrorIs(t, err, ErrDamaged)
	require.ErrorContains(t, err, "first move this file elsewhere")
	found, err := Read(t.Context(), config.Dir, nil)
	require.ErrorIs(t, err, ErrDamaged)
	require.True(t, found.Complete)
	require.Len(t, liveIn(t, found.State), 3)
	require.NoError(t, os.Rename(newest, filepath.Join(t.TempDir(), "damaged")))
	require.EqualValues(t, 3, open(t, config).Stats().Globals)
}

func TestSaveFindsDamage(t *testing.T) {
	config := smallConfig(t.TempDir())
	s := open(t, config)
	require.NoError(t, s.Apply(t.Context(), begin(1)))
	saved, err := s.Save()
	require.NoError(t, err)
	defer saved.Close()
	path := onlyFile(t, config.Dir, snapshotsDir, "*")
	content, err := os.ReadFile(path)
	require.NoError(t, err)
	content[len(content)-3] ^= 1
	require.NoError(t, os.WriteFile(path, content, 0o600))
	_, err = saved.WriteTo(io.Discard)
	require.ErrorIs(t, err, ErrDamaged)
}

func TestSaveOfAnEmptyStore(t *testing.T) {
	s := open(t, smallConfig(t.TempDir()))
	saved, err := s.Save()
	require.NoError(t, err)
	require.Empty(t, liveIn(t, restoredFrom(t, saved)))
	require.NoError(t, saved.Close())
}
