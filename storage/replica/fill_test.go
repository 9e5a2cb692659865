package replica

import (
	"errors"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/storage"
)

// fillWith returns a function for Fill that stores transactions 1 to n.
func fillWith(t *testing.T, n int64) func(*Store) error {
	return func(s *Store) error {
		for id := range n {
			if err := s.Apply(t.Context(), begin(id+1)); err != nil {
				return err
			}
		}
		return nil
	}
}

// The branches of a transaction are registered in separate Batches, but a backup restores them in one Batch. That Batch
// may exceed maxBatchBytes.
func TestFillWithALargeTransaction(t *testing.T) {
	config := smallConfig(inMemoryDir(t))
	whole := storage.State{XID: begin(1).XID, Revision: 5, Global: *begin(1).Global}
	data := strings.Repeat("x", maxBatchBytes/2)
	for id := range int64(4) {
		whole.Branches = append(whole.Branches, storage.Branch{ID: 2 + id, ApplicationData: data})
	}
	require.NoError(t, Fill(config, func(s *Store) error { return s.Apply(t.Context(), storage.Whole(&whole)) }))
	state, err := open(t, config).Load(t.Context(), whole.XID)
	require.NoError(t, err)
	require.True(t, reflect.DeepEqual(whole, state))
}

// If a crash interrupts Fill at any point, the directory cannot be opened as a store, and Fill can be repeated.
func TestFillIsWholeOrNothing(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "data")
	crashes := map[string]contents{}
	require.NoError(t, Fill(smallConfig(dir), func(s *Store) error {
		crashes["before the first step"] = contentsOf(t, dir)
		err := fillWith(t, 9)(s)
		crashes["after the last step"] = contentsOf(t, dir)
		return err
	}))
	for name, files := range crashes {
		t.Run(name, func(t *testing.T) {
			files.put(t, dir)
			_, err := Open(smallConfig(dir))
			require.ErrorIs(t, err, ErrForeign)
			require.ErrorContains(t, err, "restore again")
			_, err = Read(t.Context(), dir, nil)
			require.ErrorIs(t, err, ErrForeign)
			require.NoError(t, Fill(smallConfig(dir), fillWith(t, 5)))
			s := open(t, smallConfig(dir))
			require.EqualValues(t, 5, s.Stats().Globals)
			require.NoError(t, s.Close())
		})
	}
}

func TestFillRefuses(t *testing.T) {
	t.Run("a directory with a store", func(t *testing.T) {
		dir := populatedDir(t, 3, false)
		before := contentsOf(t, dir)
		require.ErrorIs(t, Fill(smallConfig(dir), fillWith(t, 1)), ErrNotEmpty)
		require.Equal(t, before, contentsOf(t, dir))
	})
	t.Run("a store whose form cannot be read", func(t *testing.T) {
		dir := populatedDir(t, 3, false)
		require.NoError(t, os.Remove(filepath.Join(dir, formatFile)))
		require.NoError(t, os.Mkdir(filepath.Join(dir, formatFile), 0o700)) // reading it fails, as on a faulty disk
		before := contentsOf(t, dir)
		require.ErrorIs(t, Fill(smallConfig(dir), fillWith(t, 1)), ErrNotEmpty)
		require.Equal(t, before, contentsOf(t, dir))
	})
	t.Run("a directory with something else", func(t *testing.T) {
		dir := t.TempDir()
		require.NoError(t, os.WriteFile(filepath.Join(dir, "log"), nil, 0o600))
		require.ErrorIs(t, Fill(smallConfig(dir), fillWith(t, 1)), ErrNotEmpty)
	})
	t.Run("a directory that is being filled", func(t *testing.T) {
		dir := t.TempDir()
		require.NoError(t, Fill(smallConfig(dir), func(*Store) error {
			require.ErrorIs(t, Fill(smallConfig(dir), fillWith(t, 1)), ErrInUse)
			return nil
		}))
	})
	t.Run("what cannot be filled", func(t *testing.T) {
		dir := t.TempDir()
		broken := errors.New("broken")
		require.ErrorIs(t, Fill(smallConfig(dir), func(*Store) error { return broken }), broken)
		_, err := Open(smallConfig(dir))
		require.ErrorIs(t, err, ErrForeign)
	})
}
