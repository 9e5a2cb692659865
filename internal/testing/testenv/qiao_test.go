package testenv_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/internal/testing/testenv"
)

func TestACoordinatorThatExitsFailsItsTestAtOnce(t *testing.T) {
	cmd := exec.Command(os.Args[0], "-no-such-flag")
	require.NoError(t, cmd.Start())
	r := record(t, func(t testing.TB) { testenv.AwaitPortFile(t, cmd, filepath.Join(t.TempDir(), "port")) })
	require.Contains(t, r.failed, "the server ended at once")
}
