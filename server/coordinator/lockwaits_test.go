package coordinator

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/server/lockqueue"
)

// tryRegister registers a branch for a row, as a client that retries instead of waiting does. It returns the exception
// code of the reply, which is 0 after a success.
func (b *bench) tryRegister(from Caller, x, resource, row string, head map[string]string) (protocol.ExceptionCode, *answer) {
	b.t.Helper()
	a := b.askWith(from, &protocol.BranchRegister{XID: x, ResourceID: resource, LockKey: row}, head)
	return a.message().(*protocol.BranchRegisterResult).Exception, a
}

// Each transaction holds a row and wants the row of the next transaction. The request that closes the cycle is refused
// with a code that every client understands. The other transactions continue when its transaction has rolled back.
func TestADeadlockIsToldToTheOneThatClosesIt(t *testing.T) {
	for _, n := range []int{2, 3, 7} {
		t.Run(fmt.Sprint(n), func(t *testing.T) {
			inBubble(t, Config{}, func(t *testing.T, b *bench) {
				b.rms.answerWith((*receivedRequest).done)
				xids := make([]string, n)
				for i := range xids {
					xids[i] = b.begin(time.Minute)
					b.register(xids[i], protocol.TypeAT, fmt.Sprint("db", i), "t:1")
				}
				next := func(i int) string { return fmt.Sprint("db", (i+1)%n) }
				for range 3 { // the clients keep retrying
					for i, x := range xids[:n-1] {
						code, a := b.tryRegister(ours, x, next(i), "t:1", nil)
						require.Equal(t, protocol.ExceptionLockKeyConflict, code)
						require.NotContains(t, a.head(), protocol.HeadDeadlock)
					}
					victim := xids[n-1]
					code, a := b.tryRegister(ours, victim, next(n-1), "t:1", nil)
					require.Equal(t, protocol.ExceptionLockKeyConflictFailFast, code)
					text := a.head()[protocol.HeadDeadlock]
					require.True(t, strings.HasPrefix(text, "deadlock: "+victim+" waits for row t:1 of db0, locked by "+xids[0]), text)
					require.Equal(t, text, a.message().(*protocol.BranchRegisterResult).Message)
					code, a = b.tryRegister(java, victim, next(n-1), "t:1", nil)
					require.Equal(t, protocol.ExceptionLockKeyConflictFailFast, code)
					require.Nil(t, a.head())
				}
				b.ask(ours, rollbackOf(xids[n-1]))
				for i := n - 2; i >= 0; i-- {
					b.register(xids[i], protocol.TypeAT, next(i), "t:1")
					b.ask(ours, commitOf(xids[i]))
				}
			})
		})
	}
}

// A lock query, as for SELECT … FOR UPDATE, also counts as a wait in deadlock detection.
func TestADeadlockOfLockQueries(t *testing.T) {
	inBubble(t, Config{}, func(t *testing.T, b *bench) {
		one := b.begin(time.Minute)
		other := b.begin(time.Minute)
		b.register(one, protocol.TypeAT, "db", "t:1")
		b.register(other, protocol.TypeAT, "db", "t:2")
		query := func(x, row string) *answer {
			a := b.ask(ours, &protocol.GlobalLockQuery{XID: x, ResourceID: "db", LockKey: row})
			require.False(t, a.message().(*protocol.GlobalLockQueryResult).Lockable)
			return a
		}
		first := query(one, "t:2")
		require.Equal(t, other, first.head()[protocol.HeadHolder])
		require.Contains(t, first.head()[protocol.HeadConflict], "row t:2 of db")
		require.NotContains(t, first.head(), protocol.HeadDeadlock)
		require.Contains(t, query(other, "t:1").head()[protocol.HeadDeadlock], "deadlock")
		require.NotContains(t, query("", "t:1").head(), protocol.HeadDeadlock, "no global transaction")
	})
}

// A transaction that no longer waits is not part of a deadlock, regardless of how its wait ended.
func TestAWaitThatIsOverMakesNoDeadlock(t *testing.T) {
	for name, c := range map[string]struct {
		head  map[string]string
		later time.Duration
		end   func(b *bench, one string)
	}{
		"it said that it would not wait": {head: map[string]string{protocol.HeadWait: "0"}},
		"its time is up":                 {head: map[string]string{protocol.HeadWait: "100"}, later: 200 * time.Millisecond},
		"it has not asked again":         {later: lockqueue.RetryWindow},
		"it rolls back":                  {end: func(b *bench, one string) { b.ask(java, rollbackOf(one)) }},
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, Config{}, func(t *testing.T, b *bench) {
				one := b.begin(time.Minute)
				other := b.begin(time.Minute)
				b.register(one, protocol.TypeAT, "db", "t:1")
				b.register(other, protocol.TypeAT, "db", "t:2")
				a := b.askWith(ours, &protocol.BranchRegister{XID: one, ResourceID: "db", LockKey: "t:2"}, c.head)
				time.Sleep(c.later) // in the bubble's time
				synctest.Wait()
				require.Equal(t, protocol.ExceptionLockKeyConflict, a.code())
				if c.end != nil {
					c.end(b, one)
				}
				code, _ := b.tryRegister(ours, other, "db", "t:1", nil)
				assert.Equal(t, protocol.ExceptionLockKeyConflict, code)
			})
		})
	}
}

// A transaction that was decided while it waited does not connect other transactions to a cycle.
func TestADecidedTransactionIsInNoDeadlock(t *testing.T) {
	inBubble(t, Config{}, func(t *testing.T, b *bench) {
		var xids []string
		for _, row := range []string{"t:0", "t:1", "t:2"} {
			xids = append(xids, b.begin(time.Minute))
			b.register(xids[len(xids)-1], protocol.TypeAT, "db", row)
		}
		b.tryRegister(ours, xids[0], "db", "t:1", nil)
		b.tryRegister(ours, xids[1], "db", "t:2", nil)
		b.ask(ours, rollbackOf(xids[1])) // it keeps its locks, because the phase-two request gets no response
		code, _ := b.tryRegister(ours, xids[2], "db", "t:0", nil)
		require.Equal(t, protocol.ExceptionLockKeyConflict, code)
	})
}

// The TCC confirm of a committed transaction may want a row of another transaction that has waited for the committed
// transaction. That is not a deadlock.
func TestACommittedTransactionIsInNoDeadlock(t *testing.T) {
	inBubble(t, Config{}, func(t *testing.T, b *bench) {
		one := b.begin(time.Minute)
		other := b.begin(time.Minute)
		b.register(one, protocol.TypeAT, "db", "t:1")
		b.register(one, protocol.TypeTCC, "pay", "")
		b.register(other, protocol.TypeAT, "db", "t:2")
		b.tryRegister(ours, other, "db", "t:1", nil)
		b.ask(ours, commitOf(one)) // the phase-two request of the TCC branch gets no response
		a := b.ask(ours, &protocol.GlobalLockQuery{XID: one, ResourceID: "db", LockKey: "t:2"})
		require.Equal(t, other, a.head()[protocol.HeadHolder])
		require.NotContains(t, a.head(), protocol.HeadDeadlock)
	})
}

// The reply to a rollback names the lock that was refused to another service of the same transaction.
func TestARollbackTellsOfARefusedLock(t *testing.T) {
	inBubble(t, Config{}, func(t *testing.T, b *bench) {
		b.rms.answerWith((*receivedRequest).done)
		holder := b.begin(time.Minute)
		b.register(holder, protocol.TypeAT, "db", "t:1")

		refused := b.begin(time.Minute)
		b.register(refused, protocol.TypeAT, "db", "t:2")
		b.tryRegister(ours, refused, "db", "t:1", nil)
		head := b.ask(ours, rollbackOf(refused)).head()
		require.Equal(t, holder, head[protocol.HeadHolder])
		require.Contains(t, head[protocol.HeadConflict], "row t:1 of db is locked by global transaction "+holder)

		later := b.begin(time.Minute) // this transaction finally gets its lock, and fails for another reason
		b.tryRegister(ours, later, "db", "t:1", nil)
		b.register(later, protocol.TypeAT, "db", "t:3")
		require.NotContains(t, b.ask(ours, rollbackOf(later)).head(), protocol.HeadConflict)

		other := b.begin(time.Minute)
		b.tryRegister(ours, other, "db", "t:1", nil)
		require.Nil(t, b.ask(java, rollbackOf(other)).head())
		require.Empty(t, b.c.locks.queue.Refusals())
	})
}
