package supported

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
)

func rootWithBreaks(t *testing.T, list string) string {
	root := t.TempDir()
	file := filepath.Join(root, BreaksFile)
	require.NoError(t, os.MkdirAll(filepath.Dir(file), 0o700))
	require.NoError(t, os.WriteFile(file, []byte(list), 0o600))
	return root
}

func TestBreaksMustEqualTheList(t *testing.T) {
	root := rootWithBreaks(t, "# A reason.\napi: tm: A: removed\n\noffer: flag qiao --b\n")
	require.NoError(t, CheckBreaks(root, "api", []string{"tm: A: removed"}))
	require.ErrorContains(t, CheckBreaks(root, "api", []string{"tm: A: removed", "flag qiao --b"}), "not listed: api: flag qiao --b")
	require.ErrorContains(t, CheckBreaks(root, "api", nil), "listed, but not found: api: tm: A: removed")
	require.ErrorContains(t, CheckBreaks(rootWithBreaks(t, "apy: tm: A: removed\n"), "api", nil), "breaks.txt:1: want a comment")
}

func TestAnUpdatedListFailsUntilItGivesReasons(t *testing.T) {
	root := rootWithBreaks(t, "# A reason.\napi: kept\napi: stale\noffer: stale\n")
	found := []string{"new", "kept", "new"}
	require.NoError(t, UpdateBreaks(root, "api", found))
	list, err := os.ReadFile(filepath.Join(root, BreaksFile))
	require.NoError(t, err)
	require.Equal(t, "# A reason.\napi: kept\noffer: stale\n\n"+unexplained+"\napi: new\n", string(list))
	require.ErrorContains(t, CheckBreaks(root, "api", found), "need a reason")
}
