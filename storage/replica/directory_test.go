package replica

import (
	"bytes"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/internal/testing/testenv"
)

func TestSecondOpenIsRefused(t *testing.T) {
	dir := t.TempDir()
	s := open(t, smallConfig(dir))
	_, err := Open(smallConfig(dir))
	require.ErrorIs(t, err, ErrInUse)
	assert.ErrorContains(t, err, dir)
	assert.ErrorContains(t, err, fmt.Sprintf("process %d", os.Getpid()))
	require.NoError(t, s.Close())
	require.NoError(t, open(t, smallConfig(dir)).Close())
}

func TestForeignDirectoryIsLeftAlone(t *testing.T) {
	dir := t.TempDir()
	require.NoError(t, os.WriteFile(filepath.Join(dir, "holiday.jpg"), nil, 0o600))
	_, err := Open(smallConfig(dir))
	require.ErrorIs(t, err, ErrForeign)
	assert.ErrorContains(t, err, "holiday.jpg")
	entries, err := os.ReadDir(dir)
	require.NoError(t, err)
	require.Len(t, entries, 1, "something was written into a foreign directory")
}

func TestDirectoryOfAnotherFormIsRefused(t *testing.T) {
	dir := populatedDir(t, 1, false)
	require.NoError(t, os.WriteFile(filepath.Join(dir, formatFile), []byte("qiao data directory 3\n"), 0o600))
	_, err := Open(smallConfig(dir))
	require.ErrorIs(t, err, ErrForeign)
	assert.ErrorContains(t, err, "directory 2")
}

func TestUnusableDirectories(t *testing.T) {
	_, err := Open(Config{})
	require.ErrorContains(t, err, "Dir")

	file := filepath.Join(t.TempDir(), "file")
	require.NoError(t, os.WriteFile(file, nil, 0o600))
	_, err = Open(smallConfig(file))
	require.ErrorContains(t, err, file)
	_, err = Open(smallConfig(filepath.Join(file, "below")))
	require.ErrorContains(t, err, file)

	public := t.TempDir()
	require.NoError(t, os.Chmod(public, 0o777))
	_, err = Open(smallConfig(public))
	require.ErrorContains(t, err, "chmod o-w")
}

func TestIdentityStaysAndEpochsCount(t *testing.T) {
	dir := t.TempDir()
	var first Identity
	for epoch := uint64(1); epoch <= 3; epoch++ {
		s := open(t, smallConfig(dir))
		id := s.Identity()
		require.NoError(t, s.Close())
		require.Equal(t, epoch, id.Epoch)
		if epoch == 1 {
			first = id
			require.NotZero(t, id.raftID())
			require.Less(t, id.WorkerID, workerIDs)
		}
		require.Equal(t, first.NodeID, id.NodeID)
		require.Equal(t, first.WorkerID, id.WorkerID)
	}
}

// While a child process starts, it has a copy of every open file descriptor, including that of the lock file. Closing
// the directory must release the lock anyway.
func TestClosedDirectoryIsFreeWhileAChildStarts(t *testing.T) {
	path := t.TempDir()
	d, err := openDirectory(&Config{Dir: path})
	require.NoError(t, err)
	copied, err := syscall.Dup(int(d.lock.Fd()))
	require.NoError(t, err)
	defer func() { require.NoError(t, syscall.Close(copied)) }()
	require.NoError(t, d.close())
	again, err := openDirectory(&Config{Dir: path})
	require.NoError(t, err)
	require.NoError(t, again.close())
}

func requireDamaged(t *testing.T, dir, want string) {
	s, err := Open(smallConfig(dir))
	if err == nil {
		_ = s.Close()
	}
	require.ErrorIs(t, err, ErrDamaged)
	assert.ErrorContains(t, err, want)
}

func TestDamagedIdentity(t *testing.T) {
	dir := populatedDir(t, 1, false)
	for _, text := range []string{
		"{", "{}", `{"nodeId":"a","workerId":1024,"epoch":1}`, `{"nodeId":"a","workerId":1,"epoch":1}x`,
		`{"nodeId":"a","workerId":1,"epoch":1,"checksum":"00000000"}`, `{"nodeId":"a","workerId":1,"epoch":1,"checkrum":"00000000"}`,
	} {
		require.NoError(t, os.WriteFile(filepath.Join(dir, identityFile), []byte(text), 0o600))
		requireDamaged(t, dir, identityFile)
	}
	require.NoError(t, os.Remove(filepath.Join(dir, identityFile)))
	_, err := Open(smallConfig(dir))
	require.ErrorIs(t, err, os.ErrNotExist, "a lost identity must not be made anew")
}

// A flipped bit in the identity file is either detected, or does not change the decoded identity.
func TestFlippedBitsInTheIdentity(t *testing.T) {
	path := filepath.Join(t.TempDir(), identityFile)
	d := &directory{path: filepath.Dir(path)}
	require.NoError(t, d.loadIdentity(true, nil))
	whole, err := os.ReadFile(path)
	require.NoError(t, err)
	harmless := 0
	for i := range len(whole) * 8 {
		flipped := bytes.Clone(whole)
		flipped[i/8] ^= 1 << (i % 8)
		require.NoError(t, os.WriteFile(path, flipped, 0o600))
		id, err := readIdentity(path)
		if err != nil {
			require.ErrorIs(t, err, ErrDamaged)
			continue
		}
		harmless++
		require.Equal(t, d.id, id, "%s", flipped)
	}
	require.Less(t, harmless, len(whole), "of %d", 8*len(whole))
}

// After a crash during the creation of a directory, Open can continue from the files that are left.
func TestHalfMadeDirectory(t *testing.T) {
	for name, files := range map[string][]string{
		"only a lock":             {lockFile},
		"a torn format file":      {lockFile, formatFile + ".new"},
		"a torn identity":         {lockFile, formatFile, identityFile + ".new"},
		"on a file system's root": {"lost+found"},
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			for _, file := range files {
				content := ""
				if file == formatFile {
					content = formatText
				}
				require.NoError(t, os.WriteFile(filepath.Join(dir, file), []byte(content), 0o600))
			}
			require.NoError(t, open(t, smallConfig(dir)).Close())
		})
	}
}

// A lost log is detected before the store opens, and the error explains how to recover.
func TestALostLogIsFoundAtTheStart(t *testing.T) {
	for _, snapshot := range []bool{true, false} {
		dir := populatedDir(t, 3, snapshot)
		require.NoError(t, os.Truncate(onlyFile(t, dir, logDir, "*"), 0)) // as if it had been copied onto a full disk
		_, err := Read(t.Context(), dir, nil)
		require.ErrorIs(t, err, ErrDamaged)
		_, err = Open(smallConfig(dir))
		require.ErrorIs(t, err, ErrDamaged)
		require.ErrorContains(t, err, "restore the directory from a backup")
	}
}

// The volumes of k3s, kind and minikube are world-writable and owned by root, and the pod's user cannot change that. A
// world-writable directory that root owns therefore causes only a warning.
func TestAVolumeOfRootMayBeWritableByEveryone(t *testing.T) {
	var log bytes.Buffer
	config := Config{Dir: testenv.SmallDisk(t, 1).Dir, Logger: slog.New(slog.NewTextHandler(&log, nil))}
	require.NoError(t, os.Chmod(config.Dir, 0o777))
	require.NoError(t, checkPermissions(&config, 65532))
	require.Contains(t, log.String(), "writable by everyone")
	require.NoError(t, os.Chown(config.Dir, 65532, 65532))
	require.ErrorContains(t, checkPermissions(&config, 65532), "chmod o-w")
}

func TestAFirstStartSaysHowMuchSpaceItNeeds(t *testing.T) {
	_, err := Open(Config{Dir: filepath.Join(testenv.SmallDisk(t, 32).Dir, "data")})
	require.ErrorContains(t, err, "needs 385 MiB of free space (129 for its log, 256 for disk-reserve-mib), and the disk has 31")
}

func TestFilesOfTheSystemAreIgnored(t *testing.T) {
	litter := func(dir string) string {
		for _, name := range []string{".DS_Store", "Thumbs.db", "desktop.ini", "._1" + snapshotSuffix} {
			require.NoError(t, os.WriteFile(filepath.Join(dir, name), []byte("x"), 0o600))
		}
		return dir
	}
	require.NoError(t, open(t, smallConfig(litter(t.TempDir()))).Close())

	dir := populatedDir(t, 1, false)
	litter(filepath.Join(dir, snapshotsDir))
	log := litter(filepath.Join(dir, logDir))
	require.NoError(t, open(t, smallConfig(dir)).Close())

	require.NoError(t, os.Remove(onlyFile(t, log, "0*")))
	_, err := Open(smallConfig(dir))
	require.ErrorIs(t, err, ErrDamaged, "they do not pass for a log")
}
