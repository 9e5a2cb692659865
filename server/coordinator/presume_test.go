package coordinator

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/storage"
	"github.com/qiao-tx/qiao/storage/memory"
)

// orderedTestStore is a store that writes Batches in order, and only when the test calls write.
type orderedTestStore struct {
	*memory.Store
	behind  bool
	waiting []func(lost error)
	// queued counts the Batches that no client waits for.
	queued int
}

var _ storage.Queue = (*orderedTestStore)(nil)

func (l *orderedTestStore) Submit(b *storage.Batch, done func(error)) error {
	l.waiting = append(l.waiting, func(lost error) {
		if lost == nil {
			lost = l.Apply(context.Background(), b)
		}
		done(lost)
	})
	return nil
}

func (l *orderedTestStore) Enqueue(b *storage.Batch, done func(error)) error {
	if l.behind {
		return errors.New("the log is behind")
	}
	l.queued++
	return l.Submit(b, done)
}

// write completes all waiting Batches. If lost is not nil, they are lost with that error instead of being written.
func (l *orderedTestStore) write(lost error) {
	for len(l.waiting) > 0 {
		next := l.waiting[0]
		l.waiting = l.waiting[1:]
		next(lost)
	}
}

// newOrderedBench returns a bench whose coordinator uses the store, and has already reserved a range of ids. Its clock
// stands still, and it runs no background loops.
func newOrderedBench(t *testing.T, store *orderedTestStore) *bench {
	c, err := New(t.Context(), Config{
		Store: store, Dispatcher: &managers{}, Address: "10.0.0.1:8091", Sole: true, IDKey: new([16]byte),
		Clock: func() time.Time { return time.UnixMilli(1_800_000_000_000) },
	})
	require.NoError(t, err)
	t.Cleanup(func() {
		store.write(nil)
		c.Close()
	})
	b := &bench{t: t, c: c}
	first := b.post(c, ours, &protocol.GlobalBegin{}, nil)
	require.Zero(t, first.times(), "its id has to be reserved")
	store.write(nil)
	require.Equal(t, 1, first.times())
	store.write(nil)
	return b
}

func (b *bench) now(m protocol.Message) protocol.Message {
	b.t.Helper()
	a := b.post(b.c, ours, m, nil)
	require.Equal(b.t, 1, a.times(), "%T has no answer yet", m)
	return a.message()
}

func (b *bench) beginNow() string {
	b.t.Helper()
	return b.now(&protocol.GlobalBegin{}).(*protocol.GlobalBeginResult).XID
}

func (b *bench) statusNow(x string) protocol.GlobalStatus {
	b.t.Helper()
	return b.now(&protocol.GlobalStatusRequest{Global: protocol.Global{XID: x}}).(*protocol.GlobalStatusResult).Status
}

// A begin gets its reply immediately, and is written before the transaction's later requests.
func TestABeginIsNotWaitedFor(t *testing.T) {
	store := &orderedTestStore{Store: memory.New()}
	b := newOrderedBench(t, store)
	x := b.beginNow()
	require.Equal(t, protocol.StatusBegin, b.statusNow(x))
	branch := b.post(b.c, ours, &protocol.BranchRegister{XID: x, ResourceID: "db", LockKey: "t:1"}, nil)
	require.Zero(t, branch.times())
	store.write(nil)
	require.Equal(t, protocol.ResultSuccess, branch.message().(*protocol.BranchRegisterResult).Code)
	state, err := store.Load(t.Context(), x)
	require.NoError(t, err)
	require.Len(t, state.Branches, 1)
	require.EqualValues(t, 2, state.Revision)
}

// If a begin is lost, the transaction does not exist, and none of its later requests is written.
func TestALostBegin(t *testing.T) {
	store := &orderedTestStore{Store: memory.New()}
	b := newOrderedBench(t, store)
	x := b.beginNow()
	store.write(storage.ErrUnavailable)
	branch := b.post(b.c, ours, &protocol.BranchRegister{XID: x, ResourceID: "db", LockKey: "t:1"}, nil)
	store.write(nil)
	require.Equal(t, protocol.ExceptionGlobalTransactionNotExist, branch.message().(*protocol.BranchRegisterResult).Exception)
	commit := b.post(b.c, ours, commitOf(x), nil)
	require.Equal(t, protocol.StatusFinished, commit.message().(*protocol.GlobalCommitResult).Status)
	require.NotEmpty(t, commit.head()[protocol.HeadNever])
	require.Equal(t, protocol.StatusFinished, b.statusNow(x))
}

// After the reply to an AT commit, no client waits for the end of the transaction, so that Batch is only queued. Other
// Batches are written immediately: transactions wait for the locks of a rollback, and the client waits for the end of a
// TCC transaction.
func TestTheEndOfACommitIsNotWaitedFor(t *testing.T) {
	store := &orderedTestStore{Store: memory.New()}
	b := newOrderedBench(t, store)
	for _, test := range []struct {
		name   string
		branch protocol.BranchType
		decide func(string) protocol.Message
		queued int
	}{
		{"AT, commit", protocol.TypeAT, commitOf, 1},
		{"AT, rollback", protocol.TypeAT, rollbackOf, 0},
		{"TCC, commit", protocol.TypeTCC, commitOf, 0},
	} {
		x := b.beginNow()
		b.post(b.c, ours, &protocol.BranchRegister{XID: x, Type: test.branch, ResourceID: "db", LockKey: "t:1"}, nil)
		store.write(nil)
		b.post(b.c, ours, test.decide(x), nil)
		store.write(nil)
		before := store.queued
		orders := b.c.cfg.Dispatcher.(*managers).taken()
		require.Len(t, orders, 1, test.name)
		orders[0].done()
		require.Len(t, store.waiting, 1, test.name)
		require.Equal(t, test.queued, store.queued-before, test.name)
		store.write(nil)
		state, err := store.Load(t.Context(), x)
		require.NoError(t, err)
		require.True(t, state.Finished(), test.name)
	}
}

// A begin waits for the store in two cases. A saga has something to lose as soon as it begins, and a log that has
// fallen behind accepts no queued begins.
func TestBeginsThatAreWaitedFor(t *testing.T) {
	store := &orderedTestStore{Store: memory.New()}
	b := newOrderedBench(t, store)
	saga := b.post(b.c, ours, &protocol.GlobalBegin{Name: "$Saga_order"}, nil)
	store.behind = true
	other := b.post(b.c, ours, &protocol.GlobalBegin{}, nil)
	require.Zero(t, saga.times()+other.times())
	store.write(nil)
	require.Equal(t, 2, saga.times()+other.times())
}

// An id that a client has received is never used again, even if nothing was stored under it and the clock was set back.
func TestIDsOfLostBegins(t *testing.T) {
	store := &orderedTestStore{Store: memory.New()}
	given := map[string]bool{}
	for range 3 {
		b := newOrderedBench(t, store)
		for range 10 {
			x := b.beginNow()
			require.False(t, given[x], x)
			given[x] = true
		}
		store.waiting = nil // the node dies
	}
}
