package main

import (
	"fmt"
	"log/slog"
	"os"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/cmd/qiao/internal/backends"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/server/config"
)

// The coordinator must get the embedded store without a wrapper, so that it reads synchronously and no goroutine has to
// wait for a read.
func TestTheEmbeddedStoreReadsAtOnce(t *testing.T) {
	t.Parallel()
	cfg := config.Default()
	cfg.Data = t.TempDir()
	opened, err := backends.OpenStore(t.Context(), &cfg, "127.0.0.1:8091", slog.New(slog.DiscardHandler))
	require.NoError(t, err)
	defer opened.Store.Close()
	require.True(t, opened.Store.ReadsAtOnce())
	require.True(t, opened.Sole)
}

// A password may come from a pipe, as with --store-redis-password-file <(vault read …).
func TestAPasswordThatCanBeReadOnlyOnce(t *testing.T) {
	t.Parallel()
	server := testenv.Redis(t)
	server.Do(t, "ACL SETUSER qiao on >secret ~* &* +@all")
	server.Do(t, "ACL SETUSER default -@all") // a connection without a password would use the default user
	pipe, writer, err := os.Pipe()
	require.NoError(t, err)
	defer pipe.Close()
	_, err = writer.WriteString("secret\n")
	require.NoError(t, err)
	require.NoError(t, writer.Close())
	_, err = storeCommand(t, "copy", "--dry-run", "--from", "redis://"+server.Addr(), "--from-user", "qiao", "--from-password-file", fmt.Sprint("/dev/fd/", pipe.Fd()))
	require.NoError(t, err)
}
