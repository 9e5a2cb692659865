package replica

import (
	"bytes"
	"context"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/protocol/xid"
)

// Read finds the same transactions as Open, and does not change the directory.
func TestRead(t *testing.T) {
	for name, snapshot := range map[string]bool{"log": false, "snapshot and log": true} {
		t.Run(name, func(t *testing.T) {
			dir := populatedDir(t, 300, snapshot)
			s := open(t, smallConfig(dir))
			require.NoError(t, s.Apply(t.Context(), register(7, 1, 1000)))
			want := liveIn(t, s)
			require.NoError(t, s.Close())
			before := contentsOf(t, dir)

			var done, total int64
			found, err := Read(t.Context(), dir, func(d, all int64) {
				require.GreaterOrEqual(t, d, done)
				done, total = d, all
			})
			require.NoError(t, err)
			require.Equal(t, before, contentsOf(t, dir))
			require.Equal(t, want, liveIn(t, found.State))
			last, err := found.State.LastID(t.Context())
			require.NoError(t, err)
			require.EqualValues(t, 1000, last)
			require.Equal(t, s.Identity(), found.Identity)
			if snapshot {
				require.WithinDuration(t, time.Now(), found.LastAt, time.Hour)
			} else {
				require.Equal(t, time.UnixMilli(begin(300).At), found.LastAt)
			}
			require.True(t, found.Complete)
			require.Zero(t, found.Torn)
			require.Positive(t, total)
			require.Equal(t, total, done)
		})
	}
}

func TestReadFindsAnInterruptedAppend(t *testing.T) {
	dir := populatedDir(t, 5, false)
	path := onlyFile(t, dir, logDir, "*")
	content, err := os.ReadFile(path)
	require.NoError(t, err)
	last := bytes.LastIndex(content, []byte(begin(5).XID))
	clear(content[last:])
	require.NoError(t, os.WriteFile(path, content, 0o600))
	before := contentsOf(t, dir)
	found, err := Read(t.Context(), dir, nil)
	require.NoError(t, err)
	require.Positive(t, found.Torn)
	require.Len(t, liveIn(t, found.State), 4)
	require.Equal(t, before, contentsOf(t, dir))
}

func TestReadRefusesADirectoryInUse(t *testing.T) {
	dir := t.TempDir()
	s := open(t, smallConfig(dir))
	_, err := Read(t.Context(), dir, nil)
	require.ErrorIs(t, err, ErrInUse)
	require.NoError(t, s.Close())

	lock, err := lockForReading(dir)
	require.NoError(t, err)
	_, err = Read(t.Context(), dir, nil)
	require.NoError(t, err, "several may read")
	_, err = Open(smallConfig(dir))
	require.ErrorIs(t, err, ErrInUse, "a server may not start meanwhile")
	require.NoError(t, lock.close())

	_, err = Read(t.Context(), t.TempDir(), nil)
	require.ErrorIs(t, err, ErrForeign)

	require.NoError(t, os.WriteFile(filepath.Join(dir, formatFile), []byte(convertingText), 0o600))
	_, err = Read(t.Context(), dir, nil)
	require.ErrorContains(t, err, "is not finished; start the server on it")
}

// Read returns the data before the damage, and reports how much is lost.
func TestReadOfADamagedDirectory(t *testing.T) {
	t.Run("log", func(t *testing.T) {
		dir := populatedDir(t, 300, false)
		flipBit(t, onlyFileWith(t, xid.New("127.0.0.1:8091", 150), dir, logDir, "*"), xid.New("127.0.0.1:8091", 150))
		found, err := Read(t.Context(), dir, nil)
		require.ErrorIs(t, err, ErrDamaged)
		require.ErrorContains(t, err, "offset ")
		require.Len(t, liveIn(t, found.State), 149)
		require.GreaterOrEqual(t, found.LostTo, found.Last+150)
		require.False(t, found.LostAt.Before(found.LastAt))
		require.False(t, found.Complete)
	})
	t.Run("snapshot", func(t *testing.T) {
		dir := populatedDir(t, 9, true)
		flipBit(t, onlyFile(t, dir, snapshotsDir, "*"), xid.New("127.0.0.1:8091", 5))
		found, err := Read(t.Context(), dir, nil)
		require.ErrorIs(t, err, ErrDamaged)
		require.ErrorContains(t, err, "snapshot ")
		require.True(t, found.Complete, "the log has all of it")
		require.Len(t, liveIn(t, found.State), 9)
	})
	t.Run("all snapshots", func(t *testing.T) {
		dir := populatedDir(t, 9, true)
		s := open(t, smallConfig(dir))
		require.NoError(t, s.Apply(t.Context(), begin(10)))
		takeSnapshot(t, s)
		require.NoError(t, s.Close())
		names, err := listSnapshots(s.snapshotDir())
		require.NoError(t, err)
		require.Len(t, names, keptSnapshots)
		for _, name := range names {
			flipBit(t, filepath.Join(s.snapshotDir(), name), xid.New("127.0.0.1:8091", 5))
		}
		found, err := Read(t.Context(), dir, nil)
		require.ErrorContains(t, err, names[0])
		require.Zero(t, found.Last)
		require.Empty(t, liveIn(t, found.State))
	})
	t.Run("identity", func(t *testing.T) {
		dir := populatedDir(t, 9, true)
		require.NoError(t, os.Remove(filepath.Join(dir, identityFile)))
		found, err := Read(t.Context(), dir, nil)
		require.ErrorIs(t, err, ErrDamaged)
		require.True(t, found.Complete)
		require.Len(t, liveIn(t, found.State), 9)
	})
	t.Run("called off", func(t *testing.T) {
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		_, err := Read(ctx, populatedDir(t, 9, false), nil)
		require.ErrorIs(t, err, context.Canceled)
		require.NotErrorIs(t, err, ErrDamaged)
	})
}
