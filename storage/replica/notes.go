package replica

import (
	"context"

	"github.com/qiao-tx/qiao/storage"
)

// A note is a small key-value record that the store keeps beside the transactions,
// for example the address of a cluster member. It is identified by a kind and a key,
// and is replicated through the log like any other write.

// Notes lists the notes of a kind in the order of their keys.
func (l *Leadership) Notes(ctx context.Context, kind string) ([]storage.Note, error) {
	if err := l.Check(); err != nil {
		return nil, err
	}
	return l.machine.state.Notes(ctx, kind)
}

// SwapNote writes n if the note's current value is old. It has the semantics of SwapNote in storage.Movable.
func (l *Leadership) SwapNote(ctx context.Context, old string, n storage.Note) error {
	currentValue := func() (string, error) { return l.machine.state.Note(n.Kind, n.Key), l.Check() }
	return l.machine.swaps.Swap(ctx, old, n, currentValue, l.Submit)
}

// localReads lists the methods of Store that any node serves from its applied state, even if it is not the leader.
// memory.Store implements them.
type localReads interface {
	Note(kind, key string) string
	Notes(ctx context.Context, kind string) ([]storage.Note, error)
	Outcomes(ctx context.Context, f func(storage.Outcome) bool) error
	Others(ctx context.Context) ([]storage.Node, error)
}

// PutNote implements storage.Movable.
func (s *Store) PutNote(ctx context.Context, n storage.Note) error {
	return s.Apply(ctx, &storage.Batch{Notes: []storage.Note{n}})
}

// SwapNote implements storage.Movable.
func (s *Store) SwapNote(ctx context.Context, old string, n storage.Note) error {
	leadership, err := s.currentLeadership()
	if err != nil {
		return err
	}
	return leadership.SwapNote(ctx, old, n)
}
