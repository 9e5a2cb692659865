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

// Who copies a file over another one empties it first: the applications that are missing in it for a moment keep their connections.
func TestCredentialsThatAreBeingWrittenSendNobodyAway(t *testing.T) {
	const shop, desk = "shop:\n  certificates: [shop]\n", "desk:\n  certificates: [desk]\n"
	file := filepath.Join(t.TempDir(), "credentials.yaml")
	at := time.Now()
	write := func(text string) {
		require.NoError(t, os.WriteFile(file, []byte(text), 0o600))
		at = at.Add(time.Second) // whatever the disk's clock says
		require.NoError(t, os.Chtimes(file, at, at))
	}
	write(shop)
	synctest.Test(t, func(t *testing.T) {
		p, err := openPrograms(file, slog.New(slog.DiscardHandler))
		require.NoError(t, err)
		ctx, cancel := context.WithCancel(t.Context())
		var changes []string
		go p.follow(ctx, func(change string) { changes = append(changes, change) })
		time.Sleep(programsEvery / 2)
		for _, text := range []string{"", shop, shop + desk} { // the file is looked at after each
			write(text)
			time.Sleep(programsEvery)
		}
		time.Sleep(programsEvery)
		cancel()
		synctest.Wait()
		require.Equal(t, []string{"desk added"}, changes)
	})
}
