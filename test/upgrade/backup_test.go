package upgrade

import (
	"bytes"
	"encoding/json"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/server/backup"
	"github.com/qiao-tx/qiao/server/txn"
	"github.com/qiao-tx/qiao/storage"
	"github.com/qiao-tx/qiao/storage/replica"
)

// Backups of earlier releases can be restored. All transactions must be present, and on hold.
func TestBackupsAreRestored(t *testing.T) {
	for _, format := range formats(t) {
		t.Run(filepath.Base(format), func(t *testing.T) {
			sample := filepath.Join(format, "backup.zst")
			if *write == filepath.Base(format) {
				writeBackup(t, format, sample)
			}
			file := filepath.Join(t.TempDir(), "backup")
			require.NoError(t, os.WriteFile(file, unpack(t, sample), 0o600))
			dir := filepath.Join(t.TempDir(), "data")
			head, _, err := backup.Restore(t.Context(), file, dir, backup.Options{Now: time.Now()})
			require.NoError(t, err)

			var want map[string]storage.State
			require.NoError(t, json.Unmarshal(unpack(t, filepath.Join(format, "one.states.zst")), &want))
			store := openLog(t, dir)
			defer func() { require.NoError(t, store.Close()) }()
			found := 0
			require.NoError(t, store.Scan(t.Context(), 0, func(s storage.State) bool {
				found++
				require.Equal(t, txn.Restored(want[s.XID], head.At), s)
				return true
			}))
			require.Len(t, want, found)
			last, err := store.LastID(t.Context())
			require.NoError(t, err)
			for x := range want {
				_, id, err := xid.Parse(x)
				require.NoError(t, err)
				require.Equal(t, last, storage.LaterID(last, id))
			}
		})
	}
}

// writeBackup creates the sample backup of a format from that format's data directory.
func writeBackup(t *testing.T, format, sample string) {
	t.Helper()
	found, err := replica.Read(t.Context(), directory(t, format, "one"), nil)
	require.NoError(t, err)
	var content bytes.Buffer
	require.NoError(t, backup.Write(&content, backup.Head{At: found.LastAt, Source: "a sample"}, backup.Content(found.State)))
	writeCompressed(t, sample, content.Bytes())
}
