package replica

import (
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/storage/disk"
	"github.com/qiao-tx/qiao/storage/journal"
)

// The log can continue in the spare file when other programs have filled the disk.
func TestALogHasASpareFile(t *testing.T) {
	config := smallConfig(inMemoryDir(t))
	config.ReserveBytes = 1
	s := open(t, config)
	spare := filepath.Join(config.Dir, spareFile)
	require.NoError(t, s.ensureSpare())
	require.FileExists(t, spare)
	files := logFiles{journal.Directory(s.dir.logPath()), s}
	_, err := files.useSpare("0000000000000009.journal", config.SegmentBytes+1)
	require.ErrorIs(t, err, syscall.ENOSPC)
	file, err := files.useSpare("0000000000000002.journal", config.SegmentBytes)
	require.NoError(t, err)
	require.Equal(t, config.SegmentBytes, file.Size())
	require.NoError(t, file.Close())
	require.NoFileExists(t, spare)

	t.Log("there is a new one when there is room")
	require.NoError(t, s.ensureSpare())
	require.FileExists(t, spare)
}

// When the disk has no room for another file, the identity file is overwritten in place. The result must be readable as
// the same identity.
func TestAnIdentityIsWrittenInItsPlace(t *testing.T) {
	dir := populatedDir(t, 1, false)
	path := filepath.Join(dir, identityFile)
	before, err := readIdentity(path)
	require.NoError(t, err)
	text, err := os.ReadFile(path)
	require.NoError(t, err)
	require.NoError(t, disk.Overwrite(path, text))
	after, err := readIdentity(path)
	require.NoError(t, err)
	require.Equal(t, before, after)
}
