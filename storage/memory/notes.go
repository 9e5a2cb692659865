package memory

import (
	"bufio"
	"cmp"
	"context"
	"encoding/binary"
	"maps"
	"slices"

	"github.com/qiao-tx/qiao/storage"
)

// noteKey is the map key of a storage.Note. Notes are small durable records beside the transactions, such as access tokens
// and audit records.
type noteKey struct{ kind, key string }

// isNotesOnly reports whether b only writes notes, and belongs to no transaction.
func isNotesOnly(b *storage.Batch) bool {
	return len(b.Notes) > 0 && b.XID == "" && b.Global == nil && len(b.Add) == 0 && b.Finish == nil
}

// storeNotes stores the notes of a Batch. A note with an empty value is deleted.
func (c *content) storeNotes(updates []storage.Note) {
	if len(updates) == 0 {
		return
	}
	// Copy the map, because a snapshot may share it. The map is small.
	notes := maps.Clone(c.notes)
	if notes == nil {
		notes = make(map[noteKey]string)
	}
	for _, n := range updates {
		key := noteKey{n.Kind, n.Key}
		notes[key] = n.Value
		if n.Value == "" {
			delete(notes, key)
		}
	}
	c.notes = notes
}

// PutNote implements storage.Movable.
func (s *Store) PutNote(ctx context.Context, n storage.Note) error {
	return s.Apply(ctx, &storage.Batch{Notes: []storage.Note{n}})
}

// SwapNote implements storage.Movable. It stores n only if the note's current value
// is old. It also succeeds if the note already has the new value, so that it can be
// retried.
func (s *Store) SwapNote(ctx context.Context, old string, n storage.Note) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if err := s.checkOpen(ctx); err != nil {
		return err
	}
	switch s.notes[noteKey{n.Kind, n.Key}] {
	case n.Value:
		return nil
	case old:
		return s.countBatch(s.apply(&storage.Batch{Notes: []storage.Note{n}}, nil))
	}
	return storage.ErrMoved
}

// Note returns the value of one note, or "" if the note does not exist.
func (s *Store) Note(kind, key string) string {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return s.notes[noteKey{kind, key}]
}

// Notes implements storage.Movable.
func (s *Store) Notes(ctx context.Context, kind string) ([]storage.Note, error) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	if err := s.checkOpen(ctx); err != nil {
		return nil, err
	}
	return sortedNotes(s.notes, func(at noteKey) bool { return at.kind == kind }), nil
}

func sortedNotes(notes map[noteKey]string, wanted func(noteKey) bool) []storage.Note {
	list := []storage.Note{}
	for at, value := range notes {
		if wanted(at) {
			list = append(list, storage.Note{Kind: at.kind, Key: at.key, Value: value})
		}
	}
	slices.SortFunc(list, func(a, b storage.Note) int {
		return cmp.Or(cmp.Compare(a.Kind, b.Kind), cmp.Compare(a.Key, b.Key))
	})
	return list
}

// writeNotes writes the notes and the zero that ends their list. This is the last section of a snapshot that has notes.
func writeNotes(out *bufio.Writer, notes map[noteKey]string) {
	for _, n := range sortedNotes(notes, func(noteKey) bool { return true }) {
		writeNote(out, n)
	}
	out.WriteByte(0)
}

func writeNote(out *bufio.Writer, n storage.Note) {
	for _, text := range []string{n.Kind, n.Key, n.Value} {
		// The writer keeps any error, and Flush returns it.
		out.Write(binary.AppendUvarint(out.AvailableBuffer(), uint64(len(text))))
		out.WriteString(text)
	}
}

// notes reads the section that writeIdempotencyKeys and writeNotes wrote. It adds the idempotency keys to keys, and
// returns the other notes. No note has an empty kind, so an empty kind marks the end.
func (r *snapshotReader) notes(keys *idempotencyKeys) map[noteKey]string {
	notes := make(map[noteKey]string)
	for {
		kind := r.text()
		if kind == "" || r.err != nil {
			return notes
		}
		key := r.text()
		value := r.text()
		if entry, ok := storage.ParseClaim(value); ok && kind == noteIdempotency {
			keys.add(entry)
		} else {
			notes[noteKey{kind, key}] = value
		}
	}
}

// Others implements storage.Movable. The list is always empty, because no other coordinator can share this store.
func (s *Store) Others(ctx context.Context) ([]storage.Node, error) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return nil, s.checkOpen(ctx)
}

// Outcomes implements storage.Movable. It calls f with the kept outcome (tombstone)
// of each finished transaction. f may call the store.
func (s *Store) Outcomes(ctx context.Context, f func(storage.Outcome) bool) error {
	s.mu.Lock()
	if err := s.checkOpen(ctx); err != nil {
		s.mu.Unlock()
		return err
	}
	// A cohort is a hash table of tombstones that expire together. share lets them
	// be read without the mutex.
	cohorts := s.tombstones.share()
	s.mu.Unlock()
	for _, g := range cohorts {
		for i, id := range g.ids {
			if id == 0 { // a free slot
				continue
			}
			stone := storage.Tombstone{Outcome: g.outcomes[i], ExpiresAt: g.expiresAt}
			if !f(storage.Outcome{ID: id, Tombstone: stone}) {
				return nil
			}
		}
	}
	return nil
}
