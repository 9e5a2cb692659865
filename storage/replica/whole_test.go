package replica_test

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"github.com/qiao-tx/qiao/storage"
	"github.com/qiao-tx/qiao/storage/replica"
	"github.com/qiao-tx/qiao/storage/storetest"
)

// A cluster has the same state machine as a standalone node. Only the path of requests to that state differs.
func TestConformanceOfACluster(t *testing.T) {
	storetest.Run(t, func(t *testing.T) storetest.Factory {
		t.Parallel() // each subtest waits for an election
		c := cluster{newNode(t, "a"), newNode(t, "b"), newNode(t, "c")}
		election := 4 * time.Second // the tests of Submit and Stats need one leader until the store is opened again
		return storetest.Factory{Durable: true, Open: func(t *testing.T) storage.Store {
			for _, n := range c {
				n.election = election
				n.start(c.members()...)
			}
			election = time.Second
			w := &clusterStore{t: t, nodes: c}
			w.leader.Store(c.leader(t).get())
			eventually(t, "the leader has written who takes part", func() bool { // this happens some time after the election
				notes, err := w.Notes(t.Context(), "cluster directory")
				return err == nil && len(notes) == len(c)
			})
			return w
		}}
	}, storetest.EachMethod...)
}

// clusterStore presents a cluster as one store. If the leader changes, which can happen at any time on a busy machine,
// it repeats the request on the new leader.
type clusterStore struct {
	t      *testing.T
	nodes  cluster
	leader atomic.Pointer[replica.Store]
}

var _ storage.Movable = (*clusterStore)(nil)

func (w *clusterStore) do(ctx context.Context, f func(*replica.Store) error) error {
	for {
		err := f(w.leader.Load())
		moved := errors.Is(err, storage.ErrUnavailable) || errors.Is(err, storage.ErrLeadLost)
		if !moved || errors.Is(err, storage.ErrClosed) || ctx.Err() != nil {
			return err
		}
		w.leader.Store(w.nodes.leader(w.t).get())
	}
}

func (w *clusterStore) Apply(ctx context.Context, b *storage.Batch) error {
	outcomeUnknown := false
	return w.do(ctx, func(s *replica.Store) error {
		err := s.Apply(ctx, b)
		if outcomeUnknown && errors.Is(err, storage.ErrMoved) {
			return nil // an earlier attempt has applied the Batch
		}
		outcomeUnknown = outcomeUnknown || errors.Is(err, storage.ErrLeadLost)
		return err
	})
}

func (w *clusterStore) Submit(b *storage.Batch, done func(error)) error {
	return w.do(w.t.Context(), func(s *replica.Store) error { return s.Submit(b, done) })
}

func (w *clusterStore) Load(ctx context.Context, xid string) (state storage.State, err error) {
	err = w.do(ctx, func(s *replica.Store) error { state, err = s.Load(ctx, xid); return err })
	return state, err
}

func (w *clusterStore) CheckLocks(ctx context.Context, xid string, rows []storage.RowKey) error {
	return w.do(ctx, func(s *replica.Store) error { return s.CheckLocks(ctx, xid, rows) })
}

func (w *clusterStore) Due(ctx context.Context, now int64, limit int) (due []string, err error) {
	err = w.do(ctx, func(s *replica.Store) error { due, err = s.Due(ctx, now, limit); return err })
	return due, err
}

func (w *clusterStore) Scan(ctx context.Context, after int64, f func(storage.State) bool) error {
	return w.do(ctx, func(s *replica.Store) error { return s.Scan(ctx, after, f) })
}

func (w *clusterStore) ScanLocks(ctx context.Context, f func(storage.RowKey, storage.Lock) bool) error {
	return w.do(ctx, func(s *replica.Store) error { return s.ScanLocks(ctx, f) })
}

func (w *clusterStore) LastID(ctx context.Context) (id int64, err error) {
	err = w.do(ctx, func(s *replica.Store) error { id, err = s.LastID(ctx); return err })
	return id, err
}

func (w *clusterStore) Outcomes(ctx context.Context, f func(storage.Outcome) bool) error {
	return w.do(ctx, func(s *replica.Store) error { return s.Outcomes(ctx, f) })
}

func (w *clusterStore) PutNote(ctx context.Context, n storage.Note) error {
	return w.do(ctx, func(s *replica.Store) error { return s.PutNote(ctx, n) })
}

func (w *clusterStore) SwapNote(ctx context.Context, old string, n storage.Note) error {
	return w.do(ctx, func(s *replica.Store) error { return s.SwapNote(ctx, old, n) })
}

func (w *clusterStore) Notes(ctx context.Context, kind string) (notes []storage.Note, err error) {
	err = w.do(ctx, func(s *replica.Store) error { notes, err = s.Notes(ctx, kind); return err })
	return notes, err
}

func (w *clusterStore) Others(ctx context.Context) (others []storage.Node, err error) {
	err = w.do(ctx, func(s *replica.Store) error { others, err = s.Others(ctx); return err })
	return others, err
}

func (w *clusterStore) ReadsAtOnce() bool    { return w.leader.Load().ReadsAtOnce() }
func (w *clusterStore) Stats() storage.Stats { return w.leader.Load().Stats() }

func (w *clusterStore) Close() error {
	for _, n := range w.nodes {
		n.stop()
	}
	return w.leader.Load().Close()
}
