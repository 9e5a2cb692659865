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

// restoredFrom reads what Save wrote.
func restoredFrom(t *testing.T, saved *Saved) *memory.Store {
	t.Helper()
	var content bytes.Buffer
	_, err := saved.WriteTo(&content)
	require.NoError(t, err)
	store := memory.New()
	require.NoError(t, store.Restore(&content))
	return store
}

// The name of a snapshot may not be durable when a process is killed, and the log behind it goes once the store runs.
func TestAStartMakesItsSnapshotDurable(t *testing.T) {
	config := small(written(t, 3, true))
	config.syncNames = func(string) error { return io.ErrShortWrite }
	_, err := Open(config)
	require.ErrorIs(t, err, io.ErrShortWrite)
}

// A backup has all steps that were acknowledged before it, and of the others the first ones.
func TestSaveWhileBatchesGoOn(t *testing.T) {
	s := open(t, small(t.TempDir()))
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

// A start removes what a process that has ended had not finished, and not a snapshot that a person has put aside.
func TestAStartRemovesOnlyPartsOfSnapshots(t *testing.T) {
	config := small(t.TempDir())
	s := open(t, config)
	aside := s.snapshotPath(s.restored) + ".saved"
	left := []string{filepath.Join(s.snapshotDir(), "7"+unfinished), s.snapshotPath(s.restored) + ".arrived"}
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

// What is being read is not removed, however many snapshots follow. Those do not stay: a slow backup would fill the disk.
func TestSavedStaysUntilItIsRead(t *testing.T) {
	config := small(t.TempDir())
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
	require.Len(t, names, kept+1)
	require.Len(t, liveIn(t, restoredFrom(t, saved)), 1)
	require.NoError(t, saved.Close())
	require.NoError(t, s.Apply(t.Context(), begin(6)))
	takeSnapshot(t, s)
	require.Eventually(t, func() bool {
		names, err := listSnapshots(s.snapshotDir())
		return err == nil && len(names) == kept
	}, time.Minute, time.Millisecond)
}

// The log has all since the snapshot before the newest, so the error says how to lose nothing.
func TestADamagedSnapshotCanBeMovedAway(t *testing.T) {
	config := small(t.TempDir())
	s := open(t, config)
	for id := range int64(3) {
		require.NoError(t, s.Apply(t.Context(), begin(id+1)))
		takeSnapshot(t, s)
	}
	require.NoError(t, s.Close())
	names, err := listSnapshots(s.snapshotDir())
	require.NoError(t, err)
	newest := filepath.Join(s.snapshotDir(), names[0])
	flip(t, newest, xid.New("127.0.0.1:8091", 3))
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
	config := small(t.TempDir())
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
	s := open(t, small(t.TempDir()))
	saved, err := s.Save()
	require.NoError(t, err)
	require.Empty(t, liveIn(t, restoredFrom(t, saved)))
	require.NoError(t, saved.Close())
}
