package main

import (
	"path/filepath"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/storage/replica"
)

// A backup lowers its CPU priority only if it runs as a separate process. Otherwise the servers that other tests start
// from this process would inherit the priority, and be starved.
func TestACommandInThisProcessKeepsItsPriority(t *testing.T) {
	dir := t.TempDir()
	store, err := replica.Open(replica.Config{Dir: filepath.Join(dir, "data")})
	require.NoError(t, err)
	require.NoError(t, store.Close())
	before, err := syscall.Getpriority(syscall.PRIO_PROCESS, 0)
	require.NoError(t, err)
	_, err = storeCommand(t, "backup", "--data", filepath.Join(dir, "data"), filepath.Join(dir, "backup"))
	require.NoError(t, err)
	after, err := syscall.Getpriority(syscall.PRIO_PROCESS, 0)
	require.NoError(t, err)
	require.Equal(t, before, after)
}
