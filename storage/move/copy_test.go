package move

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/qiao-tx/qiao/internal/testing/leaks"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/storage"
	"github.com/qiao-tx/qiao/storage/memory"
)

func TestMain(m *testing.M) { leaks.VerifyTestMain(m) }

const (
	now    = 1_700_000_000_000
	source = "dir:old"
)

// filledStore returns a store with transactions of each kind, and with the other data that a long-running store
// collects.
func filledStore(t testing.TB) *memory.Store {
	t.Helper()
	s := memory.New()
	apply := func(b *storage.Batch) { require.NoError(t, s.Apply(t.Context(), b)) }
	for i := range int64(20) {
		id := i*10 + 1
		x := xid.New("10.0.0.1:8091", id)
		branch := func(n int64, lockKey string) storage.Branch {
			return storage.Branch{
				ID: id + n, Type: protocol.TypeAT, Status: protocol.BranchRegistered, ResourceID: "jdbc:mysql://db/stock",
				ClientID: "orders:10.0.0.2:1", LockKey: lockKey, Locked: lockKey != "", RegisteredAt: now, RequestKey: fmt.Sprint("r", id, n),
			}
		}
		g := storage.Global{
			ID: id, Status: protocol.StatusBegin, ApplicationID: "orders", Group: "g", Name: "n", BeganAt: now, TimeoutMillis: 1000, DueAt: now + 1000,
		}
		apply(&storage.Batch{XID: x, At: now, Global: &g, Add: []storage.Branch{branch(1, fmt.Sprintf("t:%d,%d", id, id+1)), branch(2, fmt.Sprintf("t:%d", id)), branch(3, "")}})
		later := g
		switch i % 4 {
		case 0:
			later.Status = protocol.StatusRollbackRetrying
			later.Attempts = 3
			later.DueAt = now + 5
			apply(&storage.Batch{XID: x, Revision: 1, At: now, Global: &later, Remove: []int64{id + 3}})
		case 1:
			later.Status = protocol.StatusRollbackFailed
			later.Evidence = "foreign write in row 7"
			later.DueAt = 0
			apply(&storage.Batch{XID: x, Revision: 1, At: now, Global: &later, Unlock: []int64{id + 1}})
		case 2:
			apply(&storage.Batch{XID: x, Revision: 1, At: now, Finish: &storage.Tombstone{Outcome: protocol.StatusCommitted, ExpiresAt: now + 180_000}})
		}
	}
	require.NoError(t, s.PutNote(t.Context(), storage.Group{Name: "g", Namespace: "public", Cluster: "default"}.Note()))
	// The latest id belongs to a branch that has been removed.
	apply(&storage.Batch{XID: "10.0.0.1:8091:1", Revision: 2, At: now, Add: []storage.Branch{{ID: 900}}})
	apply(&storage.Batch{XID: "10.0.0.1:8091:1", Revision: 3, At: now, Remove: []int64{900}})
	return s
}

func content(t testing.TB, s storage.Movable) Content {
	t.Helper()
	c, err := Look(t.Context(), s, now, new(Progress))
	require.NoError(t, err)
	return c
}

func options() Options { return Options{Source: source, Now: now} }

func TestCopy(t *testing.T) {
	from, to := filledStore(t), memory.New()
	progress := new(Progress)
	o := options()
	o.Progress = progress
	got, err := Copy(t.Context(), from, to, o)
	require.NoError(t, err)
	require.Equal(t, Content{
		Transactions: 15, Branches: 40, Locks: 25, Outcomes: 5, Groups: 1, LastID: 900,
		Statuses: map[string]int64{"Begin": 5, "RollbackRetrying": 5, "RollbackFailed": 5},
	}, got)
	require.NoError(t, Unfinished(t.Context(), to))
	require.Equal(t, "finish", progress.Step().Stage)
	require.NoError(t, to.Apply(t.Context(), &storage.Batch{XID: "a:1:901", At: now + 1, Global: &storage.Global{ID: 901}}), "the clock goes on")
	require.Equal(t, statesOf(t, from), statesOf(t, to))
}

// statesOf returns the transactions that filledStore has created.
func statesOf(t *testing.T, s *memory.Store) []storage.State {
	t.Helper()
	var states []storage.State
	require.NoError(t, s.Scan(t.Context(), 0, func(state storage.State) bool {
		if state.Global.ID < 900 {
			states = append(states, state)
		}
		return true
	}))
	return states
}

// failingStore fails after a given number of writes. It can also report that other nodes have it open.
type failingStore struct {
	*memory.Store
	writes atomic.Int64
	others []storage.Node
}

var errBroken = errors.New("the cable was pulled")

func (f *failingStore) Apply(ctx context.Context, b *storage.Batch) error {
	if f.writes.Add(-1) < 0 {
		return errBroken
	}
	return f.Store.Apply(ctx, b)
}

func (f *failingStore) Others(context.Context) ([]storage.Node, error) { return f.others, nil }

// busyStore refuses each Batch a few times.
type busyStore struct {
	*memory.Store
	refusals atomic.Int64
}

func (b *busyStore) Apply(ctx context.Context, batch *storage.Batch) error {
	if b.refusals.Add(-1) >= 0 {
		return fmt.Errorf("%w: too many requests", storage.ErrUnavailable)
	}
	return b.Store.Apply(ctx, batch)
}

func TestCopyWaitsForABusyStore(t *testing.T) {
	from := filledStore(t)
	to := &busyStore{Store: memory.New()}
	to.refusals.Store(30)
	got, err := Copy(t.Context(), from, to, options())
	require.NoError(t, err)
	require.Equal(t, content(t, from), got)

	impatient := options()
	impatient.Patience = 1
	to = &busyStore{Store: memory.New()}
	to.refusals.Store(1 << 40)
	_, err = Copy(t.Context(), from, to, impatient)
	require.ErrorIs(t, err, storage.ErrUnavailable)
}

// slowStore takes minutes for each transaction of a scan, and interrupts its first scan with an error.
type slowStore struct {
	*memory.Store
	broken bool
}

func (s *slowStore) Scan(ctx context.Context, after int64, f func(storage.State) bool) error {
	n := 0
	first := !s.broken
	s.broken = true
	err := s.Store.Scan(ctx, after, func(state storage.State) bool {
		time.Sleep(4 * time.Minute)
		n++
		return f(state) && !(first && n == 5)
	})
	if first {
		return errNoReply
	}
	return err
}

// A scan that makes progress may take longer than the time limit for an unavailable store.
func TestCopyOfALongList(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		from := filledStore(t)
		got, err := Copy(t.Context(), &slowStore{Store: from}, memory.New(), options())
		require.NoError(t, err)
		require.Equal(t, content(t, from), got)
	})
}

// stuckStore fails each scan of its locks after the first lock, for much longer than Copy should keep retrying.
type stuckStore struct {
	*memory.Store
	tries int
}

func (s *stuckStore) ScanLocks(ctx context.Context, f func(storage.RowKey, storage.Lock) bool) error {
	s.tries++
	if s.tries > 10_000 {
		return s.Store.ScanLocks(ctx, f)
	}
	_ = s.Store.ScanLocks(ctx, func(row storage.RowKey, l storage.Lock) bool { f(row, l); return false })
	return errNoReply
}

func TestCopyOfAListThatNeverEnds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, err := Copy(t.Context(), &stuckStore{Store: filledStore(t)}, memory.New(), options())
		require.ErrorIs(t, err, errNoReply)
	})
}

// flakyStore interrupts each kind of read once, in the middle. It also reports the outcome of a write as unknown.
type flakyStore struct {
	*memory.Store
	progress *Progress
	broken   map[string]bool
	mu       sync.Mutex
	unsure   map[string]bool
	waits    []string
}

var errNoReply = fmt.Errorf("%w: no answer for 5 s", storage.ErrUnavailable)

func (m *flakyStore) breaks(what string) bool {
	if m.broken[what] {
		m.waits = append(m.waits, m.progress.Step().Waits)
	}
	first := !m.broken[what]
	m.broken[what] = true
	return first
}

func (m *flakyStore) Scan(ctx context.Context, after int64, f func(storage.State) bool) error {
	first := m.breaks("scan")
	n := 0
	err := m.Store.Scan(ctx, after, func(s storage.State) bool { n++; return f(s) && !(first && n == 3) })
	if first {
		return errNoReply
	}
	return err
}

func (m *flakyStore) ScanLocks(ctx context.Context, f func(storage.RowKey, storage.Lock) bool) error {
	first := m.breaks("locks")
	n := 0
	err := m.Store.ScanLocks(ctx, func(r storage.RowKey, l storage.Lock) bool { n++; return f(r, l) && !(first && n == 3) })
	if first {
		return errNoReply
	}
	return err
}

func (m *flakyStore) Outcomes(ctx context.Context, f func(storage.Outcome) bool) error {
	first := m.breaks("outcomes")
	n := 0
	err := m.Store.Outcomes(ctx, func(o storage.Outcome) bool { n++; return f(o) && !(first && n == 3) })
	if first {
		return errNoReply
	}
	return err
}

func (m *flakyStore) Notes(ctx context.Context, kind string) ([]storage.Note, error) {
	if m.breaks("notes") {
		return nil, errNoReply
	}
	return m.Store.Notes(ctx, kind)
}

func (m *flakyStore) LastID(ctx context.Context) (int64, error) {
	if m.breaks("last id") {
		return 0, errNoReply
	}
	return m.Store.LastID(ctx)
}

func (m *flakyStore) Apply(ctx context.Context, b *storage.Batch) error {
	m.mu.Lock()
	first := !m.unsure[b.XID]
	m.unsure[b.XID] = true
	m.mu.Unlock()
	if err := m.Store.Apply(ctx, b); err != nil || !first {
		return err
	}
	return fmt.Errorf("%w: the connection broke", storage.ErrUnknown)
}

// Copy retries every operation while a store is unavailable, and the progress report gives the reason for the wait.
func TestCopyWaitsForAStoreThatDoesNotAnswer(t *testing.T) {
	o := options()
	o.Progress = new(Progress)
	from := &flakyStore{Store: filledStore(t), progress: o.Progress, broken: map[string]bool{}}
	to := &flakyStore{Store: memory.New(), progress: o.Progress, broken: map[string]bool{}, unsure: map[string]bool{}}
	got, err := Copy(t.Context(), from, to, o)
	require.NoError(t, err)
	require.Equal(t, content(t, from.Store), got)
	require.Contains(t, from.waits, "the source does not answer: "+errNoReply.Error())
	require.Contains(t, to.waits, "the destination does not answer: "+errNoReply.Error())
	require.Empty(t, o.Progress.Step().Waits)
}

// noCommasStore cannot store commas in the names of transactions.
type noCommasStore struct{ *memory.Store }

func (noCommasStore) Kept(s storage.State) storage.State {
	s.Global.Name = strings.ReplaceAll(s.Global.Name, ",", "?")
	return s
}

func (p noCommasStore) Apply(ctx context.Context, b *storage.Batch) error {
	if b.Global != nil {
		other, kept := *b, p.Kept(storage.State{Global: *b.Global})
		other.Global = &kept.Global
		b = &other
	}
	return p.Store.Apply(ctx, b)
}

// The copy succeeds even if the destination cannot store some characters of a descriptive text, such as a transaction's
// name.
func TestCopyToAStoreThatLacksCharacters(t *testing.T) {
	from := filledStore(t)
	require.NoError(t, from.Apply(t.Context(), &storage.Batch{XID: "a:1:901", Global: &storage.Global{ID: 901, Name: "buy, pay"}}))
	_, err := Copy(t.Context(), from, noCommasStore{memory.New()}, options())
	require.NoError(t, err)
}

// deniedStore refuses writes, because its database user lacks a permission.
type deniedStore struct{ *memory.Store }

func (deniedStore) Apply(context.Context, *storage.Batch) error {
	return fmt.Errorf("%w: %w", storage.ErrUnavailable, storage.Lasting("no right to INSERT"))
}

func TestCopyDoesNotWaitForWhatDoesNotPass(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		began := time.Now()
		_, err := Copy(t.Context(), filledStore(t), deniedStore{memory.New()}, options())
		require.ErrorContains(t, err, "no right to INSERT")
		require.Equal(t, began, time.Now())
	})
}

// Wherever a copy is interrupted, the destination is marked as unfinished, and the next attempt completes the copy.
func TestCopyGoesOn(t *testing.T) {
	from := filledStore(t)
	want := content(t, from)
	for writes := range int64(22) {
		to := &failingStore{Store: memory.New()}
		to.writes.Store(writes)
		_, err := Copy(t.Context(), from, to, options())
		if writes == 21 {
			require.NoError(t, err)
		} else {
			require.ErrorIs(t, err, errBroken, "%d writes", writes)
			require.ErrorIs(t, Unfinished(t.Context(), to), ErrUnfinished)
			_, err = Copy(t.Context(), from, to.Store, Options{Source: "dir:another", Now: now})
			require.ErrorIs(t, err, ErrNotEmpty)
			require.ErrorContains(t, err, source)
			_, err = Copy(t.Context(), to.Store, memory.New(), Options{Source: "half", Now: now})
			require.ErrorIs(t, err, ErrUnfinished, "half a copy is copied on")
			_, err = Copy(t.Context(), from, to.Store, options())
			require.NoError(t, err, "%d writes", writes)
		}
		require.NoError(t, Unfinished(t.Context(), to))
		require.Equal(t, want, content(t, to))
	}
}

func TestCopyRefuses(t *testing.T) {
	t.Run("a destination with transactions", func(t *testing.T) {
		to := filledStore(t)
		_, err := Copy(t.Context(), filledStore(t), to, options())
		require.ErrorIs(t, err, ErrNotEmpty)
		require.Regexp(t, "^look at the destination: .* it has transactions .*; choose another store, or empty this one$", err.Error())
		require.NoError(t, Unfinished(t.Context(), to), "it is what it was")
	})
	t.Run("a destination with locks of nobody", func(t *testing.T) {
		_, err := Copy(t.Context(), filledStore(t), orphaned{memory.New()}, options())
		require.ErrorIs(t, err, ErrNotEmpty)
		require.ErrorContains(t, err, "row locks")
	})
	t.Run("stores in use", func(t *testing.T) {
		used := &failingStore{Store: filledStore(t), others: []storage.Node{{Worker: 1, Address: "tc1:8091"}}}
		for _, pair := range [][2]storage.Movable{{used, memory.New()}, {filledStore(t), used}} {
			_, err := Copy(t.Context(), pair[0], pair[1], options())
			require.ErrorIs(t, err, ErrInUse)
			require.ErrorContains(t, err, "tc1:8091")
		}
	})
	t.Run("a source that went on between two attempts", func(t *testing.T) {
		from := filledStore(t)
		to := &failingStore{Store: memory.New()}
		to.writes.Store(14)
		_, err := Copy(t.Context(), from, to, options())
		require.ErrorIs(t, err, errBroken)
		first := to.states(t)[0]
		finish := &storage.Batch{XID: first.XID, Revision: first.Revision, Finish: &storage.Tombstone{Outcome: protocol.StatusRollbacked, ExpiresAt: now + 1}}
		require.NoError(t, from.Apply(t.Context(), finish))
		to.writes.Store(100)
		_, err = Copy(t.Context(), from, to, options())
		require.ErrorIs(t, err, ErrDiffers)
		require.ErrorContains(t, err, first.XID)
		require.ErrorIs(t, Unfinished(t.Context(), to), ErrUnfinished)
	})
	t.Run("when it is called off", func(t *testing.T) {
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		_, err := Copy(ctx, filledStore(t), memory.New(), options())
		require.ErrorIs(t, err, context.Canceled)
	})
}

func (f *failingStore) states(t *testing.T) []storage.State { return statesOf(t, f.Store) }

// corruptingStore changes each Batch before it stores it.
type corruptingStore struct {
	*memory.Store
	change func(b *storage.Batch)
}

func (l corruptingStore) Apply(ctx context.Context, b *storage.Batch) error {
	if b.Global != nil && b.Finish == nil {
		global := *b.Global
		other := *b
		other.Global, other.Add = &global, append([]storage.Branch(nil), b.Add...)
		l.change(&other)
		b = &other
	} else if b.Finish != nil {
		other := *b
		stone := *b.Finish
		other.Finish = &stone
		l.change(&other)
		b = &other
	}
	return l.Store.Apply(ctx, b)
}

// A token that is revoked between two attempts must not give access to the destination.
func TestCopyWithdrawsTokens(t *testing.T) {
	from := filledStore(t)
	to := &failingStore{Store: memory.New()}
	token := func(key, value string) storage.Note {
		return storage.Note{Kind: storage.NoteToken, Key: key, Value: value}
	}
	require.NoError(t, from.PutNote(t.Context(), token("lost", "reader")))
	to.writes.Store(1 << 40)
	o := options()
	_, err := Copy(t.Context(), from, to, o)
	require.NoError(t, err)
	require.NoError(t, to.PutNote(t.Context(), storage.Note{Kind: storage.NoteMove, Key: source, Value: "begun"}), "as if it had not come to an end")
	require.NoError(t, from.PutNote(t.Context(), token("lost", "")))
	require.NoError(t, from.PutNote(t.Context(), token("new", "reader")))
	_, err = Copy(t.Context(), from, to, o)
	require.NoError(t, err)
	there, err := to.Notes(t.Context(), storage.NoteToken)
	require.NoError(t, err)
	require.Equal(t, []storage.Note{token("new", "reader")}, there)
}

// The final comparison detects any data that the destination has lost or changed.
func TestCopyIsCompared(t *testing.T) {
	for name, change := range map[string]func(b *storage.Batch){
		"revision": func(b *storage.Batch) { b.Resume++ },
		"due time": func(b *storage.Batch) { b.Global.DueAt++ },
		"evidence": func(b *storage.Batch) { b.Global.Evidence += " " },
		"branch": func(b *storage.Batch) {
			if len(b.Add) > 1 {
				b.Add = b.Add[1:]
			}
		},
		"request key": func(b *storage.Batch) {
			if len(b.Add) > 0 {
				b.Add[0].RequestKey = ""
			}
		},
		"outcome": func(b *storage.Batch) {
			if b.Finish != nil && b.Finish.ExpiresAt > 1 {
				b.Finish.Outcome = protocol.StatusRollbacked
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			to := corruptingStore{memory.New(), change}
			_, err := Copy(t.Context(), filledStore(t), to, options())
			require.ErrorIs(t, err, ErrDiffers)
			require.ErrorIs(t, Unfinished(t.Context(), to), ErrUnfinished)
		})
	}
	t.Run("locks", func(t *testing.T) {
		_, err := Copy(t.Context(), filledStore(t), lockless{memory.New()}, options())
		require.ErrorIs(t, err, ErrDiffers)
		require.ErrorContains(t, err, "25 rows are locked at the source, 0 at the destination")
		require.ErrorContains(t, err, "is locked by global transaction")
	})
	t.Run("groups", func(t *testing.T) {
		_, err := Copy(t.Context(), filledStore(t), groupless{memory.New()}, options())
		require.ErrorIs(t, err, ErrDiffers)
		require.ErrorContains(t, err, "transaction group")
	})
}

// groupless is a store that discards transaction groups.
type groupless struct{ *memory.Store }

func (g groupless) PutNote(ctx context.Context, n storage.Note) error {
	if n.Kind == storage.NoteGroup {
		return nil
	}
	return g.Store.PutNote(ctx, n)
}

// orphaned is a store that lists a lock which belongs to no transaction.
type orphaned struct{ *memory.Store }

func (orphaned) ScanLocks(_ context.Context, f func(storage.RowKey, storage.Lock) bool) error {
	f(storage.NewRowKey("db", "t", "1"), storage.Lock{XID: "a:1:1"})
	return nil
}

// lockless is a store that neither lists nor checks locks.
type lockless struct{ *memory.Store }

func (lockless) ScanLocks(context.Context, func(storage.RowKey, storage.Lock) bool) error { return nil }
func (lockless) CheckLocks(context.Context, string, []storage.RowKey) error               { return nil }

// For any transactions, the snapshots of the source and the copy are identical, byte for byte.
func TestCopyOfAnyState(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		from, to := memory.New(), memory.New()
		for i := range rapid.IntRange(0, 20).Draw(t, "transactions") {
			id := int64(i)<<rapid.IntRange(0, 53).Draw(t, "shift")*8 + int64(i) + 1
			if id <= 0 {
				continue
			}
			s := storage.State{XID: xid.New("h:1", id), Revision: rapid.Uint64Range(1, 1<<40).Draw(t, "revision"), Global: storage.Global{
				ID: id, Status: protocol.GlobalStatus(rapid.IntRange(1, 20).Draw(t, "status")), Name: rapid.String().Draw(t, "name"),
				DueAt: rapid.Int64Range(0, 1<<50).Draw(t, "due"), Attempts: rapid.Int32().Draw(t, "attempts"),
			}}
			for j := range rapid.IntRange(0, 3).Draw(t, "branches") {
				s.Branches = append(s.Branches, storage.Branch{ID: id + int64(j), LockKey: fmt.Sprintf("t:%d", id), Locked: rapid.Bool().Draw(t, "locked")})
			}
			if err := from.Apply(t.Context(), storage.Whole(&s)); errors.Is(err, storage.ErrMoved) || errors.Is(err, storage.ErrInvalidBatch) {
				continue // this id was drawn before
			}
		}
		_, err := Copy(t.Context(), from, to, options())
		require.NoError(t, err)
		require.True(t, bytes.Equal(image(t, from), image(t, to)))
	})
}

func image(t *rapid.T, s *memory.Store) []byte {
	n, err := s.Snapshot()
	require.NoError(t, err)
	defer n.Release()
	var out bytes.Buffer
	require.NoError(t, n.Write(&out))
	return out.Bytes()
}

func TestSharedLocksAreCopiedOnlyWhereTheyCanBeKept(t *testing.T) {
	from, to := filledStore(t), memory.New()
	require.NoError(t, from.Apply(t.Context(), &storage.Batch{XID: "10.0.0.1:8091:1", Revision: 4, At: now,
		Add: []storage.Branch{{ID: 901, LockKey: "c:1", Locked: true, Shared: 3}}}))
	_, err := Copy(t.Context(), from, struct{ storage.Movable }{to}, Options{Source: source, Now: now})
	require.ErrorContains(t, err, "cannot keep shared")
	require.Zero(t, to.Stats().Batches)
	_, err = Copy(t.Context(), from, to, Options{Source: source, Now: now})
	require.NoError(t, err)
}
