package coordinator

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/server/lockqueue"
)

// withQueue runs a test with each kind of coordinator that lets requests wait for locks: a sole coordinator and a
// leader.
func withQueue(t *testing.T, test func(t *testing.T, b *bench)) {
	for name, cfg := range map[string]Config{"sole": {Sole: true}, "leads": {Leads: true}} {
		inBubbles(t, cfg, test, map[string]bool{name: true})
	}
}

var waitFiveSeconds = map[string]string{protocol.HeadWait: "5000"}

// waitFor begins a transaction, and registers a branch that is willing to wait for the rows.
func (b *bench) waitFor(rows string) (x string, a *answer) {
	b.t.Helper()
	x = b.begin(time.Minute)
	return x, b.askWith(ours, &protocol.BranchRegister{XID: x, ResourceID: "db", LockKey: rows}, waitFiveSeconds)
}

func (a *answer) code() protocol.ExceptionCode {
	return a.message().(*protocol.BranchRegisterResult).Exception
}

func TestWaitersAreServedInOrder(t *testing.T) {
	withQueue(t, func(t *testing.T, b *bench) {
		holder := b.begin(time.Minute)
		b.register(holder, protocol.TypeAT, "db", "t:1")
		var xids []string
		var answers []*answer
		for range 5 {
			x, a := b.waitFor("t:1")
			xids, answers = append(xids, x), append(answers, a)
		}
		waits := b.c.Trouble().Waits
		require.Len(t, waits, len(xids), "people see those in the queue, too")
		for i, w := range waits {
			require.Equal(t, []string{xids[i], holder, "t", "1"}, []string{w.XID, w.For, w.Table, w.Key})
			require.False(t, w.Since.Before(time.UnixMilli(b.c.nowMillis()).Add(-time.Minute)))
		}
		b.ask(ours, commitOf(holder))
		for i, a := range answers {
			require.Equal(t, 1, a.times())
			require.Equal(t, protocol.ResultSuccess, a.message().(*protocol.BranchRegisterResult).Code)
			for _, later := range answers[i+1:] {
				require.Zero(t, later.times())
			}
			b.ask(ours, commitOf(xids[i]))
		}
		require.Zero(t, b.c.Stats().LockConflicts)
		b.requireNoRequests()
	})
}

// Later requests for single rows do not starve a request that needs all these rows. But a transaction that the waiting
// request depends on may go ahead of it.
func TestOneThatNeedsSeveralRowsIsNotStarved(t *testing.T) {
	withQueue(t, func(t *testing.T, b *bench) {
		one := b.begin(time.Minute)
		other := b.begin(time.Minute)
		b.register(one, protocol.TypeAT, "db", "t:1")
		b.register(other, protocol.TypeAT, "db", "t:2")
		_, both := b.waitFor("t:1,2,3")
		third, late := b.waitFor("t:3")
		require.Zero(t, late.times(), "the row is free, and another came first")
		more := b.askWith(ours, &protocol.BranchRegister{XID: one, ResourceID: "db", LockKey: "t:3"}, waitFiveSeconds)
		require.Equal(t, protocol.ResultSuccess, more.message().(*protocol.BranchRegisterResult).Code, "others wait for this one")
		b.ask(ours, commitOf(one))
		require.Zero(t, both.times()+late.times())
		b.ask(ours, commitOf(other))
		require.Equal(t, 1, both.times())
		require.Equal(t, protocol.ResultSuccess, both.message().(*protocol.BranchRegisterResult).Code)
		require.Zero(t, late.times())
		time.Sleep(6 * time.Second) // in the bubble's time
		synctest.Wait()
		require.Equal(t, protocol.ExceptionLockKeyConflict, late.code(), third)
	})
}

func TestAWaiterIsAnsweredWhenItsTimeIsUp(t *testing.T) {
	withQueue(t, func(t *testing.T, b *bench) {
		holder := b.begin(time.Minute)
		b.register(holder, protocol.TypeAT, "db", "t:1")
		_, a := b.waitFor("t:1")
		_, behind := b.waitFor("t:1,2")
		time.Sleep(4900 * time.Millisecond) // in the bubble's time
		synctest.Wait()
		require.Zero(t, a.times()+behind.times())
		time.Sleep(200 * time.Millisecond) // in the bubble's time
		synctest.Wait()
		for _, a := range []*answer{a, behind} {
			require.Equal(t, 1, a.times())
			require.Equal(t, protocol.ExceptionLockKeyConflict, a.code())
			require.Equal(t, holder, a.head()[protocol.HeadHolder])
		}
		b.requireNoRequests()
	})
}

// A waiting client that holds locks in its database is refused when the holder begins to roll back, because the
// rollback may need these locks.
func TestAWaiterWithLocalLocksDoesNotWaitForARollback(t *testing.T) {
	withQueue(t, func(t *testing.T, b *bench) {
		holder := b.begin(time.Minute)
		b.register(holder, protocol.TypeAT, "db", "t:1")
		x := b.begin(time.Minute)
		a := b.askWith(ours, &protocol.BranchRegister{XID: x, ResourceID: "db", LockKey: "t:1", ApplicationData: `{"autoCommit":false}`}, waitFiveSeconds)
		query := b.askWith(ours, &protocol.GlobalLockQuery{XID: x, ResourceID: "db", LockKey: "t:1", ApplicationData: `{"autoCommit":false}`}, waitFiveSeconds)
		_, without := b.waitFor("t:1")
		require.Zero(t, a.times()+query.times())
		b.ask(ours, rollbackOf(holder)) // the phase-two request gets no response
		require.Equal(t, 1, a.times())
		require.Equal(t, protocol.ExceptionLockKeyConflictFailFast, a.code())
		require.Equal(t, 1, query.times(), "a SELECT … FOR UPDATE has locked its rows as well")
		require.Equal(t, protocol.ExceptionLockKeyConflictFailFast, query.message().(*protocol.GlobalLockQueryResult).Exception)
		require.Zero(t, without.times())
		b.rms.taken()[0].done()
		synctest.Wait()
		require.Equal(t, protocol.ResultSuccess, without.message().(*protocol.BranchRegisterResult).Code, "at once")
	})
}

// Handle runs on the goroutine that reads a client's connection. A release must not wait there for the store, on behalf
// of the lock query that it wakes.
func TestAWokenLockQueryDoesNotBlockItsWaker(t *testing.T) {
	inBubbles(t, Config{Leads: true}, func(t *testing.T, b *bench) {
		holder, _ := b.queueFor("t:1")
		query := b.askWith(ours, &protocol.GlobalLockQuery{XID: b.begin(time.Minute), ResourceID: "db", LockKey: "t:1"}, waitFiveSeconds)
		require.Zero(t, query.times())

		b.store.checkDelay.Store(int64(time.Second))
		began := time.Now()
		b.release(holder, protocol.ReleaseHolder)
		require.Zero(t, time.Since(began))
		elapse(time.Second)
		require.True(t, query.granted())
	}, map[string]bool{"reads wait": false})
}

// A lock query that has waited keeps its place until its transaction registers the branch.
func TestALockQueryKeepsItsPlace(t *testing.T) {
	for _, registers := range []bool{true, false} {
		t.Run(fmt.Sprint(registers), func(t *testing.T) {
			withQueue(t, func(t *testing.T, b *bench) {
				holder := b.begin(time.Minute)
				b.register(holder, protocol.TypeAT, "db", "t:1")
				x := b.begin(time.Minute)
				query := b.askWith(ours, &protocol.GlobalLockQuery{XID: x, ResourceID: "db", LockKey: "t:1"}, waitFiveSeconds)
				y, next := b.waitFor("t:1")
				require.Zero(t, query.times())
				b.ask(ours, commitOf(holder))
				require.True(t, query.message().(*protocol.GlobalLockQueryResult).Lockable)
				require.Zero(t, next.times())
				if registers {
					b.register(x, protocol.TypeAT, "db", "t:1")
					require.Zero(t, next.times())
					b.ask(ours, commitOf(x))
				} else {
					time.Sleep(lockqueue.RetryWindow + 100*time.Millisecond) // in the bubble's time
					synctest.Wait()
				}
				require.Equal(t, protocol.ResultSuccess, next.message().(*protocol.BranchRegisterResult).Code, y)
			})
		})
	}
}

func TestAClosedCoordinatorAnswersItsWaiters(t *testing.T) {
	withQueue(t, func(t *testing.T, b *bench) {
		b.register(b.begin(time.Minute), protocol.TypeAT, "db", "t:1")
		_, a := b.waitFor("t:1")
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		require.Error(t, b.c.Drain(ctx), "a request is under way")
		b.c.Close()
		synctest.Wait()
		require.Equal(t, 1, a.times())
		assert.Equal(t, protocol.Unwritten, a.head()[protocol.HeadStore], "the client asks again elsewhere")
	})
}

// On a shared store, a registration does not wait in the coordinator. It is refused, and the client retries.
func TestWhereOthersReleaseLocksNobodyIsKept(t *testing.T) {
	withSharedStore(t, Config{}, func(t *testing.T, b *bench) {
		b.register(b.begin(time.Minute), protocol.TypeAT, "db", "t:1")
		_, a := b.waitFor("t:1")
		require.Equal(t, protocol.ExceptionLockKeyConflict, a.code())
	})
}
