package coordinator

import (
	"fmt"
	"math/rand/v2"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/server/lockqueue"
)

// requireNoRequests checks that no request is left in the lock queue or on the fast path.
func (b *bench) requireNoRequests() {
	b.t.Helper()
	synctest.Wait()
	require.Zero(b.t, b.c.locks.queueLen.Load())
	for i := range fastShards {
		require.Empty(b.t, b.c.locks.fast.transactions[i].entries)
		require.Empty(b.t, b.c.locks.fast.rows[i].entries)
	}
}

func TestAnUncontendedReservationStaysOutOfTheQueue(t *testing.T) {
	for name, end := range map[string]func(b *bench, x string){
		"registration": func(b *bench, x string) { b.registerReserved(x, "t:2,3") },
		"release":      func(b *bench, x string) { b.release(x, protocol.ReleaseHolder) },
		"connection":   func(b *bench, _ string) { b.release("", protocol.ReleaseConnection) },
		"commit":       func(b *bench, x string) { b.ask(ours, commitOf(x)) },
		"rollback":     func(b *bench, x string) { b.ask(ours, rollbackOf(x)) },
		"lease":        func(*bench, string) { elapse(lockqueue.ReservationLease + time.Second) },
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, Config{}, func(t *testing.T, b *bench) {
				x, turn := b.queueFor("t:1,2")
				require.True(t, turn.granted())
				require.Zero(t, b.c.locks.queueLen.Load())
				end(b, x)
				b.requireNoRequests()
			})
		})
	}
}

func TestALargeTransactionOverflowsIntoTheQueue(t *testing.T) {
	withQueue(t, func(t *testing.T, b *bench) {
		x := b.begin(time.Minute)
		for row := range maxFastRequests + 5 {
			require.True(t, b.reserve(x, fmt.Sprint("t:", row), "0", holding).granted())
		}
		require.EqualValues(t, 5, b.c.locks.queueLen.Load())
		b.registerReserved(x, "t:0,35")
		b.requireNoRequests()
	})
}

func TestALockQueryWaitsForAReservationOnTheFastPath(t *testing.T) {
	withQueue(t, func(t *testing.T, b *bench) {
		x, _ := b.queueFor("t:1")
		query := b.askWith(ours, &protocol.GlobalLockQuery{ResourceID: "db", LockKey: "t:1"}, waitFiveSeconds)
		require.Zero(t, query.times())
		b.release(x, protocol.ReleaseHolder)
		require.True(t, query.granted())
		b.requireNoRequests()
	})
}

// There are enough rows that requests keep moving between the fast path and the queue.
func TestConcurrentReservationsExcludeEachOther(t *testing.T) {
	withQueue(t, func(t *testing.T, b *bench) {
		call := func(m protocol.Message, head map[string]string) protocol.Message {
			answer := make(chan protocol.Message, 1)
			b.c.Handle(ours, m, head, func(m protocol.Message, _ map[string]string) { answer <- m })
			return <-answer
		}
		var taken [24]atomic.Bool
		write := func(first, second int, commits bool) {
			x := call(&protocol.GlobalBegin{TimeoutMillis: 60_000}, nil).(*protocol.GlobalBeginResult).XID
			query := &protocol.GlobalLockQuery{XID: x, ResourceID: "db", LockKey: fmt.Sprintf("t:%d,%d", first, second)}
			turn := call(query, map[string]string{protocol.HeadReserve: x, protocol.HeadWait: "20000"})
			assert.True(t, turn.(*protocol.GlobalLockQueryResult).Lockable)
			assert.False(t, taken[first].Swap(true) || taken[second].Swap(true))
			runtime.Gosched()
			if commits {
				branch := call(&protocol.BranchRegister{XID: x, ResourceID: "db", LockKey: query.LockKey, ApplicationData: holding},
					map[string]string{protocol.HeadRequest: x, protocol.HeadWait: "100"})
				assert.Zero(t, branch.(*protocol.BranchRegisterResult).Exception)
			}
			taken[first].Store(false)
			taken[second].Store(false)
			call(commitOf(x), nil)
		}
		began := time.Now()
		var writers sync.WaitGroup
		for seed := range uint64(6) {
			writers.Go(func() {
				random := rand.New(rand.NewPCG(seed, 0))
				for range 300 {
					rows := random.Perm(len(taken))
					write(rows[0], rows[1], random.IntN(3) > 0)
				}
			})
		}
		writers.Wait()
		require.Less(t, time.Since(began), lockqueue.ReservationLease, "a release was missed") // in the bubble's time
		b.requireNoRequests()
	})
}

// Every transaction sends an event to the lock queue when it is decided, so that event must not allocate.
func TestAnUncontendedDecisionAllocatesNothingInTheQueue(t *testing.T) {
	var l lockWaits
	l.init(nil)
	x := t.Name()
	require.Zero(t, testing.AllocsPerRun(10, func() { l.step(lockqueue.Decided{XID: x, Status: protocol.StatusCommitted}) }))
}
