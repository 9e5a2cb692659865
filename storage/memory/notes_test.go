package memory

import (
	"bytes"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/storage"
)

// A snapshot contains the notes that existed when it was taken. A snapshot without notes keeps format version 1.
func TestSnapshotWithNotes(t *testing.T) {
	write := func(s *Store) []byte {
		n, err := s.Snapshot()
		require.NoError(t, err)
		defer n.Release()
		require.NoError(t, s.PutNote(t.Context(), storage.Note{Kind: "k", Key: "later", Value: "v"}))
		var out bytes.Buffer
		require.NoError(t, n.Write(&out))
		return out.Bytes()
	}
	require.EqualValues(t, snapshotVersion, write(New())[0])

	s := New()
	notes := []storage.Note{{Kind: "k", Key: "", Value: "v"}, {Kind: "k", Key: "b", Value: "w"}}
	for _, n := range notes {
		require.NoError(t, s.PutNote(t.Context(), n))
	}
	written := write(s)
	restored := New()
	require.NoError(t, restored.Restore(bytes.NewReader(written)))
	got, err := restored.Notes(t.Context(), "k")
	require.NoError(t, err)
	require.Equal(t, notes, got)
	for n := range written {
		require.ErrorIs(t, New().Restore(bytes.NewReader(written[:n])), ErrBadSnapshot, "%d bytes", n)
	}
}

// In the log, a transaction's step is followed by its notes as separate batches. If the step is refused, the notes are
// refused too.
func TestNotesFollowTheirStep(t *testing.T) {
	s := New()
	begin := &storage.Batch{XID: "a:1:9", Global: &storage.Global{ID: 9}}
	noted := &storage.Batch{XID: "a:1:9", Revision: 1, Notes: []storage.Note{{Kind: "k", Key: "a", Value: "v"}, {Kind: "k", Key: "b", Value: "w"}}}
	parts := append([]*storage.Batch{begin}, noted.Parts()...)
	again := *noted
	again.Notes = []storage.Note{{Kind: "k", Key: "a"}, {Kind: "k", Key: "c", Value: "x"}}
	alone := &storage.Batch{Notes: []storage.Note{{Kind: "k", Key: "d", Value: "y"}}}
	parts = append(append(parts, again.Parts()...), alone.Parts()...)
	errs := make([]error, len(parts))
	s.ApplyAll(parts, errs)
	require.Equal(t, []error{nil, nil, nil, nil, storage.ErrMoved, storage.ErrMoved, storage.ErrMoved, nil}, errs)
	notes, err := s.Notes(t.Context(), "k")
	require.NoError(t, err)
	require.Equal(t, append(slices.Clone(noted.Notes), alone.Notes...), notes)
}
