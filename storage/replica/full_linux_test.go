package replica

import (
	"io"
	"math"
	"os"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/storage"
	"github.com/qiao-tx/qiao/storage/journal"
)

// A snapshot that fails on a full disk does not stop the store, because the log still has all the data.
func TestASnapshotWithoutRoomStopsNothing(t *testing.T) {
	s := open(t, smallConfig(t.TempDir()))
	require.NoError(t, s.Apply(t.Context(), begin(1)))
	path := s.snapshotPath(journal.Base{Index: s.applied.Load(), Term: s.leadership.Load().Term()}) + unfinishedSuffix
	require.NoError(t, os.Symlink("/dev/full", path))
	_, err := s.Save()
	require.ErrorIs(t, err, storage.ErrFull)
	require.NoFileExists(t, path)
	require.NoError(t, s.Apply(t.Context(), begin(2)))
	takeSnapshot(t, s)
	require.NoError(t, s.Close())
	requireEach(t, open(t, s.config), 2, 0)
}

func TestALongSnapshotLeavesRoomForTheLog(t *testing.T) {
	piece := make([]byte, spaceCheckBytes/2)
	for keeps, want := range map[int64]error{0: nil, math.MaxInt64: syscall.ENOSPC} {
		w := &throttledWriter{to: io.Discard, pause: func() {}, dir: t.TempDir(), minFreeBytes: keeps}
		_, err := w.Write(piece)
		require.NoError(t, err)
		_, err = w.Write(piece)
		require.Equal(t, want, err)
	}
}
