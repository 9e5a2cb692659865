package main

import (
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/server/backup"
)

// hugeFile creates a sparse file with 300 MiB of zeros.
func hugeFile(t *testing.T) *os.File {
	file, err := os.Create(filepath.Join(t.TempDir(), "huge"))
	require.NoError(t, err)
	t.Cleanup(func() { _ = file.Close() })
	require.NoError(t, file.Truncate(300<<20))
	return file
}

func TestOversizedInputIsRefused(t *testing.T) {
	t.Parallel()
	const server = "server --listen 127.0.0.1:0 "
	for _, line := range []string{
		server + "--config huge",
		server + "--credentials-file huge",
		server + "--tls-cert-file huge --tls-key-file huge",
		"doctor --config huge",
		"tx list --token-file huge",
		"tx list --tls-ca-file huge",
		"account first ann --first-token-file huge",
		"login ann",
		"saga validate huge",
		"saga validate -",
		"frame decode",
		"gen tcc huge",
	} {
		t.Run(line, func(t *testing.T) {
			file := hugeFile(t)
			cmd := exec.CommandContext(t.Context(), program(), strings.Fields(line)...)
			cmd.Dir = filepath.Dir(file.Name())
			cmd.Stdin = file
			cmd.Env = append(os.Environ(), "QIAO_SERVER="+testenv.FreeAddress(t))
			out, err := cmd.CombinedOutput()
			require.Error(t, err)
			require.Contains(t, string(out), "is too large")
		})
	}
}

// A backup has no size limit, so a file that is not a backup must be rejected by its first bytes, without being read in
// full.
func TestAFileThatIsNoBackupIsNotRead(t *testing.T) {
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	_, err := backup.Check(hugeFile(t).Name(), nil)
	runtime.ReadMemStats(&after)
	require.ErrorIs(t, err, backup.ErrBad)
	require.Less(t, after.TotalAlloc-before.TotalAlloc, uint64(100<<20))
}
