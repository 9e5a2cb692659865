package shared

import (
	"context"
	"fmt"

	"github.com/qiao-tx/qiao/storage"
)

// Swaps implements storage.Movable's SwapNote, a compare-and-swap of a note, for a
// store in which only one node writes. A note is a small key-value record that a
// store keeps beside the transactions. The writing node compares the value itself,
// and then writes the note unconditionally. This is atomic because Swaps runs only
// one swap at a time.
type Swaps struct{ busy chan struct{} }

// NewSwaps returns Swaps for one store.
func NewSwaps() Swaps { return Swaps{make(chan struct{}, 1)} }

// Swap writes n with submit if the note's value, as returned by currentValue, is old. If the note already has the new
// value, Swap succeeds without writing. If it has any other value, Swap returns storage.ErrMoved.
func (w Swaps) Swap(ctx context.Context, old string, n storage.Note, currentValue func() (string, error), submit func(*storage.Batch, func(error)) error) error {
	select {
	case w.busy <- struct{}{}:
	case <-ctx.Done():
		return fmt.Errorf("%w: %w", storage.ErrUnavailable, ctx.Err())
	}
	release := func() { <-w.busy }

	value, err := currentValue()
	switch {
	case err != nil:
		release()
		return err
	case value == n.Value:
		release()
		return nil
	case value != old:
		release()
		return storage.ErrMoved
	}

	// The callback releases the lock, so the next swap waits for this write's outcome even if the caller stops waiting.
	outcome := make(chan error, 1)
	onWritten := func(err error) {
		release()
		outcome <- err
	}
	if err := submit(&storage.Batch{Notes: []storage.Note{n}}, onWritten); err != nil {
		release()
		return err
	}
	select {
	case err := <-outcome:
		return err
	case <-ctx.Done():
		return fmt.Errorf("%w: %w", storage.ErrUnknown, ctx.Err())
	}
}
