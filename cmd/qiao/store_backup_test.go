package main

import (
	"bytes"
	"encoding/json"
	"errors"
	"io"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/server/backup"
	"github.com/qiao-tx/qiao/server/operator"
	"github.com/qiao-tx/qiao/storage"
	"github.com/qiao-tx/qiao/storage/memory"
	"github.com/qiao-tx/qiao/storage/move"
	"github.com/qiao-tx/qiao/storage/replica"
)

// A running server is backed up, and then lost. The restored server must not reuse any ID, and an operator ends the
// transactions that were open.
func TestAServerIsRestored(t *testing.T) {
	testenv.Integration(t)
	t.Parallel()
	dir := t.TempDir()
	old := filepath.Join(dir, "old")
	file := filepath.Join(dir, "backup")
	restored := filepath.Join(dir, "new")
	const resource = "jdbc:mysql://db/stock"
	server := startServerProcess(t, old)
	c := server.client(resource)
	x := c.begin(longTimeout)
	branch := c.register(x, protocol.TypeAT, resource, "stock:1").BranchID
	out, err := storeCommand(t, "backup", "--server", server.address, file)
	require.NoError(t, err)
	require.Contains(t, out, "has the transactions of "+old)
	lost := c.register(c.begin(longTimeout), protocol.TypeAT, resource, "stock:2").BranchID

	_, err = storeCommand(t, "backup", "--server", server.address, file)
	require.ErrorContains(t, err, "exists already")
	_, err = storeCommand(t, "verify", old)
	require.ErrorIs(t, err, replica.ErrInUse)
	server.kill()
	require.EqualValues(t, 2, verified(t, old).Transactions)
	require.EqualValues(t, 1, verified(t, file).Transactions)
	_, err = storeCommand(t, "backup", "--data", old, file+".stopped")
	require.NoError(t, err)
	require.EqualValues(t, 2, verified(t, file+".stopped").Transactions)

	out, err = storeCommand(t, "restore", file, restored)
	require.NoError(t, err)
	require.Contains(t, out, "1 transactions were not finished then, and wait for you, with 1 locked rows")
	server = startServerProcess(t, restored)
	c = server.client(resource)
	next := c.register(c.begin(longTimeout), protocol.TypeAT, resource, "stock:2").BranchID
	const sequence = 1<<53 - 1
	require.Greater(t, next&sequence, lost&sequence, "an id is used again")

	asks := &operator.Client{Server: server.address}
	page, err := asks.Transactions(t.Context(), operator.Filter{Stuck: true})
	require.NoError(t, err)
	require.Len(t, page.Items, 1)
	require.Equal(t, x, page.Items[0].XID)
	require.True(t, page.Items[0].Stopped)
	require.Contains(t, page.Items[0].Reason, "restored from a backup of ")
	_, err = asks.Act(t.Context(), x, operator.Action{Kind: operator.Resume, Reason: "it was not committed", Who: "test"})
	require.NoError(t, err)
	require.Equal(t, branch, c.rollbackBranch())
}

// verified runs "qiao store verify" on a directory or a backup, requires it to be intact, and returns the report.
func verified(t *testing.T, path string) (r verifyReport) {
	t.Helper()
	out, err := storeCommand(t, "verify", "--json", path)
	require.NoError(t, err)
	require.NoError(t, json.Unmarshal([]byte(out), &r))
	require.True(t, r.Whole)
	return r
}

// The readable part of a damaged directory can be backed up and restored.
func TestADamagedDirectoryIsExplained(t *testing.T) {
	t.Parallel()
	dir := filepath.Join(t.TempDir(), "data")
	store, err := replica.Open(replica.Config{Dir: dir, ReserveBytes: -1})
	require.NoError(t, err)
	for id := range int64(9) {
		x := xid.New("10.0.0.1:8091", 1001+id)
		require.NoError(t, store.Apply(t.Context(), &storage.Batch{XID: x, At: 1, Global: &storage.Global{ID: 1001 + id, Status: protocol.StatusBegin}}))
	}
	require.NoError(t, store.Close())
	segments, err := filepath.Glob(filepath.Join(dir, "journal", "*"))
	require.NoError(t, err)
	content, err := os.ReadFile(segments[0])
	require.NoError(t, err)
	content[bytes.Index(content, []byte("10.0.0.1:8091:1005"))] ^= 1
	require.NoError(t, os.WriteFile(segments[0], content, 0o600))

	out, err := storeCommand(t, "verify", dir)
	require.ErrorIs(t, err, errDirectoryDamaged)
	for _, part := range []string{"is damaged", "offset ", "lost: all steps from log entry ", "what to do: take what can be read", "what can be read:"} {
		require.Contains(t, out, part)
	}
	file := filepath.Join(t.TempDir(), "backup")
	_, err = storeCommand(t, "backup", "--data", dir, file)
	require.ErrorIs(t, err, replica.ErrDamaged)
	require.NoFileExists(t, file)
	_, err = storeCommand(t, "backup", "--data", dir, "--damaged", file)
	require.NoError(t, err)
	require.EqualValues(t, 4, verified(t, file).Transactions)
	_, err = storeCommand(t, "restore", file, filepath.Join(t.TempDir(), "new"))
	require.NoError(t, err)
}

// No command may treat an unfinished copy as a complete store. A backup of it could not be restored.
func TestAnUnfinishedCopyIsNoWholeStore(t *testing.T) {
	t.Parallel()
	dir := filepath.Join(t.TempDir(), "data")
	file := filepath.Join(t.TempDir(), "backup")
	store, err := replica.Open(replica.Config{Dir: dir, ReserveBytes: -1})
	require.NoError(t, err)
	require.NoError(t, store.PutNote(t.Context(), storage.Note{Kind: storage.NoteMove, Key: "dir:/old", Value: "begun"}))
	require.NoError(t, store.Close())
	for _, args := range [][]string{{"verify", dir}, {"backup", "--data", dir, file}, {"copy", "--from", "dir:" + dir, "--dry-run"}} {
		out, err := storeCommand(t, args...)
		require.ErrorIs(t, err, move.ErrUnfinished, args[0])
		require.Empty(t, out)
	}
	require.NoFileExists(t, file)
}

// Two concurrent backups to the same file, for example from two timers, must not corrupt each other.
func TestTheSecondBackupToOneFileIsRefused(t *testing.T) {
	t.Parallel()
	file := filepath.Join(t.TempDir(), "backup")
	write := func(w io.Writer) error { return backup.Write(w, backup.Head{}, backup.Content(memory.New())) }
	_, _, err := writeBackup(file, func(w io.Writer) error {
		_, _, err := writeBackup(file, write)
		return errors.Join(err, write(w))
	})
	require.ErrorContains(t, err, "exists already")
	_, err = backup.Check(file, nil)
	require.NoError(t, err)
	files, err := os.ReadDir(filepath.Dir(file))
	require.NoError(t, err)
	require.Len(t, files, 1)
}

// A copy must recognize that two paths name the same directory. Otherwise it would find the directory locked by itself,
// and tell the user to stop a server that does not exist.
func TestACopyKnowsItsSourceByAnotherName(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	_, err := storeCommand(t, "copy", "--from", "dir:"+dir, "--to", "dir:"+dir+"/.")
	require.ErrorContains(t, err, "have one directory")
}
