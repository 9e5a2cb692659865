package memory

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync"

	"github.com/qiao-tx/qiao/storage"
)

// Store implements storage.Store in memory. Its content depends only on the applied batches and their order. It is safe
// for concurrent use.
type Store struct {
	mu      sync.RWMutex
	closed  bool
	batches uint64
	*content
	// callbacks tracks the running callbacks of Submit, so that Close can wait for them.
	callbacks sync.WaitGroup
	hook      finishHook
}

var _ storage.Movable = (*Store)(nil)

// New returns an empty store.
func New() *Store { return &Store{content: newContent()} }

// finishHook is notified when a transaction finishes. It is an interface because a field of function type would make
// Store incomparable.
type finishHook interface {
	Finished(before *storage.State, b *storage.Batch)
}

// Observe registers a hook that is called for each batch that finishes a transaction. If the hook is a
// storage.ProgressObserver, it gets the other batches too. The hook runs while the store's mutex is held. Call Observe
// before the first batch is applied.
func (s *Store) Observe(hook finishHook) { s.hook = hook }

// Apply implements storage.Store.
func (s *Store) Apply(ctx context.Context, b *storage.Batch) error {
	if err := ctx.Err(); err != nil {
		return fmt.Errorf("%w: %w", storage.ErrUnavailable, err)
	}
	return s.applyThen(b, func() {})
}

// applyThen applies b. If that succeeds, it calls onSuccess while it still holds the mutex, so before any other batch
// is applied.
func (s *Store) applyThen(b *storage.Batch, onSuccess func()) error {
	s.prepareBulks(b)
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed {
		return storage.ErrClosed
	}
	if err := s.countBatch(s.apply(b, s.hook)); err != nil {
		return err
	}
	onSuccess()
	return nil
}

// Submit implements storage.Store.
func (s *Store) Submit(b *storage.Batch, done func(error)) error {
	return s.applyThen(b, func() { s.callbacks.Go(func() { done(nil) }) })
}

// ReadsAtOnce implements storage.Store.
func (s *Store) ReadsAtOnce() bool { return true }

// countBatch increments the batch counter if err is nil, and returns err.
func (s *Store) countBatch(err error) error {
	if err == nil {
		s.batches++
	}
	return err
}

// applyChunkSize is the number of batches that ApplyAll applies before it releases the mutex for readers.
const applyChunkSize = 64

// ApplyAll applies batches in order, each one independently, and stores their results in errs, which must have the same
// length. It also works on a closed store, because the Raft log keeps applying entries until it has stopped.
//
// Batch.Parts splits a transaction's batch into the change of the transaction,
// called the step, and one batch for each of its notes, such as an audit record.
// Those batches follow the step, and are marked by a nonzero Revision. If the step
// is refused, they are refused with the same error.
func (s *Store) ApplyAll(batches []*storage.Batch, errs []error) {
	var stepErr error
	for len(batches) > 0 {
		n := min(applyChunkSize, len(batches))
		for _, b := range batches[:n] {
			s.prepareBulks(b)
		}
		s.mu.Lock()
		s.prefetch(batches[:n])
		for i, b := range batches[:n] {
			belongsToRefusedStep := stepErr != nil && isNotesOnly(b) && b.Revision != 0
			if !belongsToRefusedStep {
				stepErr = s.countBatch(s.apply(b, s.hook))
			}
			errs[i] = stepErr
		}
		s.mu.Unlock()
		batches = batches[n:]
		errs = errs[n:]
	}
}

// Check returns an error if Apply would refuse b because of a lock conflict or an outdated revision. It changes
// nothing, so a leader can reject b without writing a log entry. It accepts an unknown transaction, whose begin may
// still be waiting in the log.
func (s *Store) Check(b *storage.Batch) error {
	s.prepareBulks(b)
	s.mu.RLock()
	defer s.mu.RUnlock()
	if s.closed {
		return storage.ErrClosed
	}
	return s.check(b)
}

// prepareBulks builds the bulk of a branch with very many rows in advance, so that
// this slow work is not done under the store's mutex. A bulk is a hash table of the
// branch's locked rows, and the lock table caches the last one built.
func (s *Store) prepareBulks(b *storage.Batch) {
	for i := range b.Add {
		branch := &b.Add[i]
		if !branch.Locked || len(branch.LockKey) < minBulkKeyBytes {
			continue
		}
		s.mu.RLock()
		locks := &s.content.locks
		isBulk := locks.isBulk(branch)
		s.mu.RUnlock()
		if isBulk {
			_, _ = locks.bulkOf(branch) // a malformed lock key is refused later
		}
	}
}

// checkOpen returns an error if the store is closed or ctx has ended. The caller must hold mu.
func (s *Store) checkOpen(ctx context.Context) error {
	if s.closed {
		return storage.ErrClosed
	}
	return ctx.Err()
}

// Load implements storage.Store.
func (s *Store) Load(ctx context.Context, x string) (storage.State, error) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	if err := s.checkOpen(ctx); err != nil {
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
	if err := s.checkOpen(ctx); err != nil {
		return nil, err
	}
	return s.due.due(now, limit), nil
}

// Scan implements storage.Store. f may call the store.
func (s *Store) Scan(ctx context.Context, after int64, f func(storage.State) bool) error {
	cursor := scanCursor{after: max(after, 0)}
	for {
		if err := s.scanNext(ctx, &cursor); err != nil {
			return err
		}
		if len(cursor.states) == 0 {
			return nil
		}
		for _, state := range cursor.states {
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
	return s.lastID, s.checkOpen(ctx)
}

// Stats implements storage.Store. This store has no log, so each batch counts as one entry.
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
	s.callbacks.Wait()
	return nil
}
