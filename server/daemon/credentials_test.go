package daemon

import (
	"context"
	"log/slog"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

// Copying a file over the credentials file empties it first. The applications that are missing from it for a moment
// must keep their connections.
func TestCredentialsThatAreBeingWrittenSendNobodyAway(t *testing.T) {
	const shop, desk = "shop:\n  certificates: [shop]\n", "desk:\n  certificates: [desk]\n"
	file := filepath.Join(t.TempDir(), "credentials.yaml")
	at := time.Now()
	write := func(text string) {
		require.NoError(t, os.WriteFile(file, []byte(text), 0o600))
		at = at.Add(time.Second) // set a later modification time, independent of the file system's clock
		require.NoError(t, os.Chtimes(file, at, at))
	}
	write(shop)
	synctest.Test(t, func(t *testing.T) {
		p, err := openCredentialsFile(file, slog.New(slog.DiscardHandler))
		require.NoError(t, err)
		ctx, cancel := context.WithCancel(t.Context())
		var changes []string
		go p.follow(ctx, func(change string) { changes = append(changes, change) })
		time.Sleep(credentialsPollInterval / 2)
		for _, text := range []string{"", shop, shop + desk} { // the server polls the file after each write
			write(text)
			time.Sleep(credentialsPollInterval)
		}
		time.Sleep(credentialsPollInterval)
		cancel()
		synctest.Wait()
		require.Equal(t, []string{"desk added"}, changes)
	})
}
