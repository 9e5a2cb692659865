package coordinator

import (
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/server/txn"
	"github.com/qiao-tx/qiao/storage"
	"github.com/qiao-tx/qiao/storage/memory"
)

func TestConfigIsChecked(t *testing.T) {
	good := Config{Store: memory.New(), Dispatcher: &managers{}, Address: "10.0.0.1:8091"}
	_, err := New(t.Context(), good)
	require.NoError(t, err)
	for name, change := range map[string]func(*Config){
		"no store":          func(c *Config) { c.Store = nil },
		"no dispatcher":     func(c *Config) { c.Dispatcher = nil },
		"no address":        func(c *Config) { c.Address = "" },
		"address too long":  func(c *Config) { c.Address = "a-host-whose-name-leaves-no-room-for-the-id.example:8091" },
		"address no port":   func(c *Config) { c.Address = "host" },
		"worker too high":   func(c *Config) { c.WorkerID = 1024 },
		"worker too low":    func(c *Config) { c.WorkerID = -1 },
		"store not working": func(c *Config) { c.Store = &gatedStore{Store: closedStore(t)} },
	} {
		cfg := good
		change(&cfg)
		_, err := New(t.Context(), cfg)
		require.Error(t, err, name)
	}
}

func closedStore(t *testing.T) storage.Store {
	s := memory.New()
	require.NoError(t, s.Close())
	return s
}

// idsAfter returns a generator on a store whose latest id is last.
func idsAfter(t *testing.T, last int64, worker func() int, clock func() time.Time) *ids {
	store := memory.New()
	if last != 0 {
		require.NoError(t, store.Apply(t.Context(), storage.Used(last)))
	}
	g, err := newIDs(t.Context(), Config{Store: store, Worker: worker, Clock: clock})
	require.NoError(t, err)
	return g
}

// A caller who has seen some XIDs must not find an open transaction near them.
func TestXIDsCannotBeGuessed(t *testing.T) {
	inBubble(t, Config{}, func(t *testing.T, b *bench) {
		var ids []int64
		for range 20 {
			ids = append(ids, xid.ID(b.begin(time.Minute)))
		}
		require.False(t, slices.IsSorted(ids))
		slices.Sort(ids)
		for i := range ids[1:] {
			require.Greater(t, ids[i+1]-ids[i], int64(10_000))
		}
	})
}

// The next coordinator on a store knows when an open transaction began. A coordinator on another store has another key.
func TestTheStoreKeepsTheKeyOfTheIDs(t *testing.T) {
	open := func(store storage.Store) *ids {
		g, err := newIDs(t.Context(), Config{Store: store, Worker: func() int { return 3 }, Clock: time.Now})
		require.NoError(t, err)
		return g
	}
	store := memory.New()
	first := open(store)
	plain := first.next()
	require.NoError(t, store.Apply(t.Context(), storage.Used(plain)))
	x := xid.New("10.0.0.1:8091", first.cipher.Encrypt(plain))
	require.Equal(t, plain&sequenceMask, open(store).sequenceOf(x))
	require.NotEqual(t, xid.ID(x), open(memory.New()).cipher.Encrypt(plain))
}

// A new id is higher than every id that any node has stored, even if the clock was set back (I8).
func TestIDsAreNotReused(t *testing.T) {
	now := time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
	g := idsAfter(t, 0, func() int { return 3 }, fixedClock(now))
	first := g.next()
	assert.EqualValues(t, 3, first>>storage.SequenceBits)
	second := g.next()
	assert.Greater(t, second, first)

	setBack := idsAfter(t, second, func() int { return 3 }, fixedClock(now.Add(-time.Hour)))
	assert.Greater(t, setBack.next(), second)
	other := idsAfter(t, second, func() int { return 1 }, fixedClock(now.Add(-time.Hour)))
	assert.Equal(t, second, storage.LaterID(second, other.next()-1), "the latest of another node counts as well")

	var mu sync.Mutex
	seen := make(map[int64]bool)
	var all sync.WaitGroup
	for range 8 {
		all.Go(func() {
			for range 1000 {
				id := g.next()
				mu.Lock()
				seen[id] = true
				mu.Unlock()
			}
		})
	}
	all.Wait()
	require.Len(t, seen, 8000)
}

// Drain lets the requests in progress finish, and refuses new transactions.
func TestDrain(t *testing.T) {
	inBubble(t, Config{}, func(t *testing.T, b *bench) {
		xid := b.begin(time.Minute)
		b.register(xid, protocol.TypeTCC, "credit", "")
		commit := b.ask(java, commitOf(xid))

		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		require.ErrorIs(t, b.c.Drain(ctx), context.DeadlineExceeded, "a caller waits for phase two")
		refused := b.ask(java, &protocol.GlobalBegin{}).message().(*protocol.GlobalBeginResult)
		require.Equal(t, protocol.ResultFailed, refused.Code)
		require.Contains(t, refused.Message, "another node")
		require.NotEmpty(t, b.ask(ours, &protocol.GlobalBegin{}).head()[protocol.HeadLeaving], "the client waits for another node")

		drained := make(chan error)
		go func() { drained <- b.c.Drain(t.Context()) }()
		b.rms.taken()[0].done()
		require.NoError(t, <-drained)
		synctest.Wait()
		require.Equal(t, protocol.StatusCommitted, commit.message().(*protocol.GlobalCommitResult).Status)
	})
}

// After Close, every waiting client has a reply, and the coordinator no longer uses the store.
func TestClose(t *testing.T) {
	inBubble(t, Config{}, func(t *testing.T, b *bench) {
		xid := b.begin(time.Minute)
		b.register(xid, protocol.TypeTCC, "credit", "")
		waiting := b.ask(java, commitOf(xid))
		require.Zero(t, waiting.times())
		order := b.rms.taken()[0]
		b.c.Close()
		b.c.Close()
		require.Equal(t, 1, waiting.times())
		require.Equal(t, protocol.ResultFailed, waiting.message().(*protocol.GlobalCommitResult).Code)
		require.Equal(t, protocol.StatusFinished, waiting.message().(*protocol.GlobalCommitResult).Status)

		touched := 0
		b.store.onApply(func(*storage.Batch) error { touched++; return nil })
		order.done()
		late := b.ask(java, commitOf(xid))
		require.Contains(t, late.message().(*protocol.GlobalCommitResult).Message, "stopped")
		require.Equal(t, protocol.StatusCommitting, b.status(xid))
		require.Zero(t, touched)
		require.Error(t, b.c.Start(t.Context()))
	})
}

// Handle returns false for a message that is not a request of a transaction manager or a resource manager.
func TestHandleKnowsItsMessages(t *testing.T) {
	inBubble(t, Config{}, func(t *testing.T, b *bench) {
		for _, m := range []protocol.Message{
			&protocol.Heartbeat{}, &protocol.RegisterRM{}, &protocol.GlobalBeginResult{}, &protocol.BranchCommitResult{}, nil,
		} {
			require.False(t, b.c.Handle(java, m, nil, func(protocol.Message, map[string]string) { t.Error("answered") }))
		}
	})
}

// Requests for an unknown transaction get the same replies as from Seata's Java server.
func TestUnknownTransaction(t *testing.T) {
	inBubble(t, Config{}, func(t *testing.T, b *bench) {
		const xid = "10.0.0.1:8091:77"
		require.Equal(t, protocol.StatusFinished, b.ask(java, commitOf(xid)).message().(*protocol.GlobalCommitResult).Status)
		require.Equal(t, protocol.StatusFinished, b.ask(java, rollbackOf(xid)).message().(*protocol.GlobalRollbackResult).Status)
		require.Equal(t, protocol.StatusFinished, b.status(xid))
		report := b.ask(java, &protocol.GlobalReport{Global: protocol.Global{XID: xid}, Status: protocol.StatusRollbacked})
		require.Equal(t, protocol.StatusRollbacked, report.message().(*protocol.GlobalReportResult).Status)
		register := b.ask(java, &protocol.BranchRegister{XID: xid}).message().(*protocol.BranchRegisterResult)
		require.Equal(t, protocol.ExceptionGlobalTransactionNotExist, register.Exception)
		branch := b.ask(java, &protocol.BranchReport{XID: xid}).message().(*protocol.BranchReportResult)
		require.Equal(t, protocol.ExceptionGlobalTransactionNotExist, branch.Exception)
	})
}

func TestRefusalsHaveCodes(t *testing.T) {
	inBubble(t, Config{Machine: txn.Machine{MaxBranches: 1}}, func(t *testing.T, b *bench) {
		m := &protocol.BranchRegister{XID: b.begin(time.Minute), Type: protocol.TypeTCC, ResourceID: "credit"}
		require.Empty(t, b.ask(ours, m).head())
		require.Equal(t, ext.Head{"qiao-code": "max-branches"}, b.ask(ours, m).head())
		require.Empty(t, b.ask(java, m).head())
		m.XID += "0"
		require.Equal(t, ext.Head{"qiao-code": "refused"}, b.ask(ours, m).head())
	})
}

// A registration that is repeated with the same request key returns the same branch (I14).
func TestRequestKey(t *testing.T) {
	inBubble(t, Config{}, func(t *testing.T, b *bench) {
		xid := b.begin(time.Minute)
		m := &protocol.BranchRegister{XID: xid, Type: protocol.TypeTCC, ResourceID: "credit"}
		var ids []int64
		for _, key := range []string{"k1", "k1", "k2"} {
			a := b.post(b.c, ours, m, map[string]string{protocol.HeadRequest: key})
			synctest.Wait()
			ids = append(ids, a.message().(*protocol.BranchRegisterResult).BranchID)
		}
		require.Equal(t, ids[0], ids[1])
		require.NotEqual(t, ids[0], ids[2])
	})
}

func TestLockQuery(t *testing.T) {
	inBubble(t, Config{}, func(t *testing.T, b *bench) {
		holder := b.begin(time.Minute)
		b.register(holder, protocol.TypeAT, "db", "t:1,2")
		query := func(xid, resource, key string) *protocol.GlobalLockQueryResult {
			return b.ask(java, &protocol.GlobalLockQuery{XID: xid, ResourceID: resource, LockKey: key}).message().(*protocol.GlobalLockQueryResult)
		}
		other := b.begin(time.Minute)
		require.False(t, query(other, "db", "t:3,2").Lockable)
		require.True(t, query(other, "db", "t:3").Lockable)
		require.True(t, query(other, "db2", "t:2").Lockable)
		require.True(t, query(holder, "db", "t:2").Lockable)
		bad := query(other, "db", "nonsense")
		require.False(t, bad.Lockable)
		require.Equal(t, protocol.ExceptionLockableCheckFailed, bad.Exception)
	})
}

// The reply to a lock query for whole tables confirms that the coordinator has understood the extension.
func TestTableQuery(t *testing.T) {
	inBubble(t, Config{}, func(t *testing.T, b *bench) {
		holder := b.begin(time.Minute)
		other := b.begin(time.Minute)
		b.register(holder, protocol.TypeAT, "db", "t:1,2")
		query := func(xid, tables string) (lockable bool, head map[string]string) {
			a := b.post(b.c, java, &protocol.GlobalLockQuery{XID: xid, ResourceID: "db", LockKey: tables}, map[string]string{protocol.HeadTables: "1"})
			synctest.Wait()
			return a.message().(*protocol.GlobalLockQueryResult).Lockable, a.with
		}
		lockable, head := query(other, "u:;t:")
		require.False(t, lockable)
		require.Equal(t, map[string]string{protocol.HeadTables: "1", protocol.HeadHolder: holder}, head)
		for _, free := range [][2]string{{other, "u:"}, {holder, "t:"}} {
			lockable, head = query(free[0], free[1])
			require.True(t, lockable)
			require.Equal(t, map[string]string{protocol.HeadTables: "1"}, head)
		}
	})
}

// On a shared store every query locks its rows, so a reader must not keep XA branches out of its table.
func TestTableQueryIgnoresReadersOnASharedStore(t *testing.T) {
	withSharedStore(t, Config{}, func(t *testing.T, b *bench) {
		holder := b.begin(time.Minute)
		other := b.begin(time.Minute)
		isFree := func() bool {
			a := b.post(b.c, ours, &protocol.GlobalLockQuery{XID: other, ResourceID: "db", LockKey: "t:"}, ext.CheckTables{}.Head())
			synctest.Wait()
			return a.message().(*protocol.GlobalLockQueryResult).Lockable
		}
		b.ask(ours, &protocol.BranchRegister{XID: holder, Type: protocol.TypeAT, ResourceID: "db", LockKey: "t:1,2", ApplicationData: ext.LocksOnlyData})
		require.True(t, isFree())
		b.register(holder, protocol.TypeAT, "db", "t:2")
		require.False(t, isFree(), "the holder has changed a row that it had read")
	})
}

// The due-loop retries a transaction that is due until the store stops failing.
func TestDueLoopSurvivesTheStore(t *testing.T) {
	inBubble(t, Config{}, func(t *testing.T, b *bench) {
		b.rms.answerWith((*receivedRequest).done)
		xid := b.begin(time.Second)
		b.register(xid, protocol.TypeAT, "db", "t:1")
		failures := 0
		b.store.onApply(func(*storage.Batch) error {
			failures++
			if failures < 5 {
				return errors.New("not now")
			}
			return nil
		})
		time.Sleep(2 * time.Second)
		synctest.Wait()
		require.Equal(t, protocol.StatusTimeoutRollbacked, b.status(xid))
	})
}

// A failed phase two is retried soon, although its due time is hours away after the clock was set back.
func TestAClockThatIsSetBackDelaysNoDecision(t *testing.T) {
	var back atomic.Int64
	clock := func() time.Time { return time.Now().Add(-time.Duration(back.Load())) }
	inBubble(t, Config{Clock: clock}, func(t *testing.T, b *bench) {
		b.rms.answerWith(func(o *receivedRequest) { o.answer(nil, errors.New("away")) })
		xid := b.begin(time.Minute)
		b.register(xid, protocol.TypeAT, "db", "t:1")
		b.ask(java, rollbackOf(xid))
		time.Sleep(time.Second)
		back.Add(int64(8 * time.Hour))
		b.rms.answerWith((*receivedRequest).done)
		time.Sleep(time.Minute)
		synctest.Wait()
		require.Equal(t, protocol.StatusRollbacked, b.status(xid))
	})
}

// fixedClock returns a clock that always reports the given time.
func fixedClock(now time.Time) func() time.Time { return func() time.Time { return now } }

// A node on a shared store takes another worker id when it has lost its own. Its ids must then be higher than the ids
// of that worker id's previous owner.
func TestIDsOfAWorkerThatAnotherNodeWas(t *testing.T) {
	now := time.Now()
	worker := 0
	g := idsAfter(t, 0, func() int { return worker }, func() time.Time { return now })
	used := idsAfter(t, 0, func() int { return 1 }, fixedClock(now.Add(time.Second))).next()
	now = now.Add(time.Minute)
	worker = 1
	require.Greater(t, g.next(), used)
}
