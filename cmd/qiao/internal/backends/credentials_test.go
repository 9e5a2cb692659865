package backends

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestTheLastPasswordHoldsWhileItsFileIsReplaced(t *testing.T) {
	t.Parallel()
	file := filepath.Join(t.TempDir(), "password")
	require.NoError(t, os.WriteFile(file, nil, 0o600))
	now := passwordReader(file, "first")
	require.Equal(t, "first", now())
	require.NoError(t, os.WriteFile(file, []byte("second\n"), 0o600))
	require.Equal(t, "second", now())
	require.NoError(t, os.Remove(file))
	require.Equal(t, "second", now())
}
