package memory

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync"

	"github.com/qiao-tx/qiao/storage"
)

// Store implements storage.Store in memory. What it holds is a function of the
// batches applied, in their order.
type Store struct {
	mu      sync.RWMutex
	closed  bool
	batches uint64
	*content
	// answering counts the Batches whose callers are being told.
	answering sync.WaitGroup
	finished  finishHook
}

var _ storage.Movable = (*Store)(nil)

// New returns an empty store.
func New() *Store { return &Store{content: newContent()} }

// finishHook is an interface, since a field of a function type would make Store incomparable.
type finishHook interface {
	Finished(before *storage.State, b *storage.Batch)
}

// Observe reports each batch that ends a transaction to hook, while the store is locked. Call it before the first batch.
// A hook that is a storage.ProgressObserver gets the other batches too.
func (s *Store) Observe(hook finishHook) { s.finished = hook }

// Apply implements storage.Store.
func (s *Store) Apply(ctx context.Context, b *storage.Batch) error {
	if err := ctx.Err(); err != nil {
		return fmt.Errorf("%w: %w", storage.ErrUnavailable, err)
	}
	return s.applied(b, func() {})
}

// applied applies b, and calls then before anything else is, unless it is refused.
func (s *Store) applied(b *storage.Batch, then func()) error {
	s.prepare(b)
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed {
		return storage.ErrClosed
	}
	err := s.count(s.apply(b, s.finished))
	if err == nil {
		then()
	}
	return err
}

// Submit implements storage.Store.
func (s *Store) Submit(b *storage.Batch, done func(error)) error {
	return s.applied(b, func() { s.answering.Go(func() { done(nil) }) })
}

// ReadsAtOnce implements storage.Store.
func (s *Store) ReadsAtOnce() bool { return true }

// count counts a batch that was applied.
func (s *Store) count(err error) error {
	if err == nil {
		s.batches++
	}
	return err
}

// chunk is how many batches are applied before readers get their turn.
const chunk = 64

// ApplyAll applies batches in order, each by itself, and puts their results
// into errs, which has the same length. It works on a closed store too: a log
// goes on until it has come to an end. A note that belongs to a step (Batch.Parts) is
// refused if that was.
func (s *Store) ApplyAll(batches []*storage.Batch, errs []error) {
	var step error
	for len(batches) > 0 {
		n := min(chunk, len(batches))
		for _, b := range batches[:n] {
			s.prepare(b)
		}
		s.mu.Lock()
		s.prefetch(batches[:n])
		for i, b := range batches[:n] {
			if step == nil || !isNotes(b) || b.Revision == 0 {
				step = s.count(s.apply(b, s.finished))
			}
			errs[i] = step
		}
		s.mu.Unlock()
		batches, errs = batches[n:], errs[n:]
	}
}

// Check reports why Apply would refuse b even after batches that are on their way, and changes nothing.
func (s *Store) Check(b *storage.Batch) error {
	s.prepare(b)
	s.mu.RLock()
	defer s.mu.RUnlock()
	if s.closed {
		return storage.ErrClosed
	}
	return s.check(b)
}

// prepare does what takes long for a branch with very many rows before the store is locked for it.
func (s *Store) prepare(b *storage.Batch) {
	for i := range b.Add {
		if branch := &b.Add[i]; branch.Locked && len(branch.LockKey) >= bulkKey {
			s.mu.RLock()
			locks := &s.content.locks
			bulk := locks.isBulk(branch)
			s.mu.RUnlock()
			if bulk {
				_, _ = locks.bulkOf(branch) // a bad lock key is refused later
			}
		}
	}
}

// open reports why nothing can be read now, or nil; the caller holds mu.
func (s *Store) open(ctx context.Context) error {
	if s.closed {
		return storage.ErrClosed
	}
	return ctx.Err()
}

// Load implements storage.Store.
func (s *Store) Load(ctx context.Context, x string) (storage.State, error) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	if err := s.open(ctx); err != nil {
		return storage.State{}, err
	}
	t, id := s.find(x)
	if t != nil {
		return *t.state, nil
	}
	if outcome := s.tombstones.find(id); outcome != 0 {
		return storage.State{XID: x, Outcome: outcome}, nil
	}
	return storage.State{}, nil
}

// Due implements storage.Store.
func (s *Store) Due(ctx context.Context, now int64, limit int) ([]string, error) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	if err := s.open(ctx); err != nil {
		return nil, err
	}
	return s.due.due(now, limit), nil
}

// Scan implements storage.Store. f may call the store.
func (s *Store) Scan(ctx context.Context, after int64, f func(storage.State) bool) error {
	n := scan{after: max(after, 0)}
	for {
		if err := s.next(ctx, &n); err != nil || len(n.part) == 0 {
			return err
		}
		for _, state := range n.part {
			if !f(*state) {
				return nil
			}
		}
	}
}

func sortByID(states []*storage.State) {
	slices.SortFunc(states, func(a, b *storage.State) int { return cmp.Compare(a.Global.ID, b.Global.ID) })
}

// LastID implements storage.Store.
func (s *Store) LastID(ctx context.Context) (int64, error) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return s.lastID, s.open(ctx)
}

// Stats implements storage.Store. A batch is an entry of its own here.
func (s *Store) Stats() storage.Stats {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return storage.Stats{
		Globals:    s.globals,
		Branches:   s.branches,
		Locks:      int64(s.locks.count),
		Tombstones: int64(s.tombstones.count),
		Batches:    s.batches,
		Entries:    s.batches,
	}
}

// Close implements storage.Store.
func (s *Store) Close() error {
	s.mu.Lock()
	s.closed = true
	s.mu.Unlock()
	s.answering.Wait()
	return nil
}
