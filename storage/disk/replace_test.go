package disk

import (
	"bytes"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
)

// Overwrite writes a file in place, so that it works even on a full disk.
func TestOverwriteTakesNoRoom(t *testing.T) {
	path := filepath.Join(t.TempDir(), "identity.json")
	for _, step := range []struct{ content, want string }{{`{"epoch": 10}`, `{"epoch": 10}`}, {`{"epoch": 9}`, "{\"epoch\": 9}\n"}, {`{"epoch": 100}`, `{"epoch": 100}`}} {
		if _, err := os.Stat(path); err != nil {
			require.NoError(t, Replace(path, []byte(step.content)))
		}
		require.NoError(t, Overwrite(path, []byte(step.content)))
		now, err := os.ReadFile(path)
		require.NoError(t, err)
		require.Equal(t, step.want, string(now))
	}
	require.Error(t, Overwrite(path, bytes.Repeat([]byte("x"), sectorBytes+1)), "a crash might leave half of it")
}
