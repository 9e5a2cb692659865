package sim

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/qiao-tx/qiao/storage"
)

// store returns the connection to the shared store for one generation of the node. It is used in worlds without a Raft
// log.
func (n *node) store(life int) storage.Store {
	var s storage.Store = n.w.truth
	if n.mutant != NoMutant {
		s = &brokenStore{Store: s, w: n.w, mutant: n.mutant}
	}
	distant := &distantStore{Store: s, n: n, life: life}
	s = &submitter{Store: distant, distant: distant}
	if n.mutant == EffectsBeforePersist {
		s = &hastyStore{Store: s, n: n}
	}
	return s
}

var (
	errUnknownOutcome = errors.New("the connection to the store broke: outcome unknown")
	errCrashed        = errors.New("this process has crashed")
)

// distantStore simulates a store that is reached over a network. It parks the calling task at every call, and sometimes
// fails. If the node crashes during a call, the seed decides whether the call takes effect.
type distantStore struct {
	storage.Store
	n    *node
	life int
}

// arrives simulates a call's way to the store. It returns an error if the call does not get there.
func (s *distantStore) arrives() error {
	w := s.n.w
	w.park()
	switch {
	case s.n.life != s.life && w.rng.IntN(2) == 0:
		return errCrashed
	case w.strikes(refusingStore, w.plan.StoreRefuses):
		return storage.ErrUnavailable
	case w.strikes(failingStore, w.plan.StoreFails/2):
		return errUnknownOutcome
	}
	return nil
}

// returns simulates the response's way back from the store. It returns an error if the response is lost.
func (s *distantStore) returns() error {
	w := s.n.w
	if s.n.life == s.life && w.strikes(standstill, w.plan.Standstill) {
		s.n.standStill()
	}
	w.park()
	switch {
	case s.n.life != s.life:
		return errCrashed
	case w.strikes(failingStore, w.plan.StoreFails/2):
		return errUnknownOutcome
	}
	return nil
}

func (s *distantStore) Load(ctx context.Context, xid string) (storage.State, error) {
	if err := s.arrives(); err != nil {
		return storage.State{}, err
	}
	state, err := s.Store.Load(ctx, xid)
	if lost := s.returns(); lost != nil {
		return storage.State{}, lost
	}
	return state, err
}

func (s *distantStore) Apply(ctx context.Context, b *storage.Batch) error {
	if err := s.arrives(); err != nil {
		return err
	}
	growsStore := b.Finish == nil && (b.Revision == 0 || len(b.Add) > 0)
	if growsStore && s.n.w.strikes(refusingStore, s.n.w.plan.StoreRefuses) {
		return storage.ErrFull
	}
	err := s.Store.Apply(ctx, b)
	lost := s.returns()
	switch {
	case lost == nil:
		return err
	case lost == errUnknownOutcome && s.n.w.plan.SendsAgain:
		return s.sendAgain(ctx, b, err)
	default:
		return lost
	}
}

// sendAgain simulates resending a Batch whose response was lost. err is the result of the first attempt.
//
// The real stores keep a mark that shows whether the Batch was applied, but only until another node changes the
// transaction. After that, they can only report ErrMoved.
func (s *distantStore) sendAgain(ctx context.Context, b *storage.Batch, err error) error {
	s.n.w.parkFor(s.n.w.between(0, time.Second))
	if s.n.life != s.life {
		return errCrashed
	}
	if err != nil {
		return s.Store.Apply(ctx, b)
	}
	state, err := s.Store.Load(ctx, b.XID)
	switch {
	case err != nil:
		return err
	case state.Revision == b.Revision+1, state.Finished() && b.Finish != nil:
		return nil
	}
	return storage.ErrMoved
}

func (s *distantStore) CheckLocks(ctx context.Context, xid string, rows []storage.RowKey) error {
	if err := s.arrives(); err != nil {
		return err
	}
	return s.Store.CheckLocks(ctx, xid, rows)
}

func (s *distantStore) Due(ctx context.Context, now int64, limit int) ([]string, error) {
	if err := s.arrives(); err != nil {
		return nil, err
	}
	due, err := s.Store.Due(ctx, now, limit)
	return slices.Clone(due), errors.Join(err, s.returns())
}

func (s *distantStore) Scan(ctx context.Context, after int64, f func(storage.State) bool) error {
	if err := s.arrives(); err != nil {
		return err
	}
	return s.Store.Scan(ctx, after, f)
}

func (s *distantStore) LastID(ctx context.Context) (int64, error) {
	if err := s.arrives(); err != nil {
		return 0, err
	}
	return s.Store.LastID(ctx)
}

// submitter implements the asynchronous Submit for a distantStore, by running Apply as a task.
type submitter struct {
	storage.Store
	distant *distantStore
}

func (s *submitter) ReadsAtOnce() bool { return false }

func (s *submitter) Submit(b *storage.Batch, done func(error)) error {
	n := s.distant.n
	switch {
	case n.life != s.distant.life:
		return errCrashed
	case n.w.strikes(refusingStore, n.w.plan.StoreRefuses):
		return storage.ErrUnavailable
	}
	n.spawn(func() { done(s.distant.Apply(context.Background(), b)) })
	return nil
}
