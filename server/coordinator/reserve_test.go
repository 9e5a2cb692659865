package coordinator

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/server/lockqueue"
	"github.com/qiao-tx/qiao/storage"
)

const holding = `{"autoCommit":false}`

func (b *bench) reserve(x, rows, wait, data string) *answer {
	return b.askWith(ours, &protocol.GlobalLockQuery{XID: x, ResourceID: "db", LockKey: rows, ApplicationData: data},
		map[string]string{protocol.HeadReserve: "h" + x, protocol.HeadWait: wait})
}

// queueFor begins a transaction, and reserves the rows for it.
func (b *bench) queueFor(rows string) (string, *answer) {
	x := b.begin(time.Minute)
	return x, b.reserve(x, rows, "20000", "")
}

func (b *bench) registerReserved(x, rows string) {
	b.t.Helper()
	code, _ := b.tryRegister(ours, x, "db", rows, map[string]string{protocol.HeadRequest: "h" + x, protocol.HeadWait: "0"})
	require.Zero(b.t, code)
}

func (b *bench) release(x, what string) {
	b.askWith(ours, &protocol.GlobalLockQuery{XID: x}, map[string]string{protocol.HeadRelease: what, protocol.HeadReserve: "h" + x})
}

func (a *answer) granted() bool {
	return a.times() == 1 && a.message().(*protocol.GlobalLockQueryResult).Lockable
}

func elapse(d time.Duration) {
	time.Sleep(d) // in the bubble's time
	synctest.Wait()
}

func TestReservationsTakeTurns(t *testing.T) {
	inBubble(t, Config{}, func(t *testing.T, b *bench) {
		xids := make([]string, 4)
		answers := make([]*answer, 4)
		for i := range xids {
			xids[i], answers[i] = b.queueFor("t:1")
		}
		for i, x := range xids {
			require.True(t, answers[i].granted())
			require.True(t, b.reserve(x, "t:1", "0", "").granted(), "reentrant while reserved")
			b.registerReserved(x, "t:1")
			require.True(t, b.reserve(x, "t:1", "0", "").granted(), "and while locked")
			require.Equal(t, x, b.reserve(b.begin(time.Minute), "t:1", "0", "").head()[protocol.HeadHolder])
			b.ask(ours, rollbackOf(x))
			for _, later := range answers[i+1:] {
				require.Zero(t, later.times())
			}
			b.rms.taken()[0].done()
			synctest.Wait()
		}
		b.requireNoRequests()
		require.EqualValues(t, 3, b.c.Trouble().HotRows[0].Conflicts)
	})
}

func TestAReservationEnds(t *testing.T) {
	for name, end := range map[string]func(b *bench, x string){
		"registration": func(b *bench, x string) { b.registerReserved(x, "t:2") },
		"release":      func(b *bench, x string) { b.release(x, protocol.ReleaseHolder) },
		"commit":       func(b *bench, x string) { b.ask(ours, commitOf(x)) },
		"rollback":     func(b *bench, x string) { b.ask(ours, rollbackOf(x)) },
		"lease":        func(*bench, string) { elapse(lockqueue.ReservationLease + time.Second) },
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, Config{}, func(t *testing.T, b *bench) {
				x, _ := b.queueFor("t:1,2")
				leaver, left := b.queueFor("t:1")
				_, next := b.queueFor("t:1")
				b.release(leaver, protocol.ReleaseHolder)
				require.Contains(t, left.head()[protocol.HeadConflict], "row t:1 of db is reserved by global transaction "+x)
				require.Zero(t, next.times())
				end(b, x)
				require.True(t, next.granted())
				require.Zero(t, b.reserve(x, "t:1", "1000", "").times(), "the earlier wait makes no deadlock")
				b.release("", protocol.ReleaseConnection)
				b.requireNoRequests()
			})
		})
	}
}

func TestADeadlockOfAReservationAndALock(t *testing.T) {
	inBubble(t, Config{}, func(t *testing.T, b *bench) {
		one, _ := b.queueFor("t:1")
		other, _ := b.queueFor("t:2")
		b.registerReserved(other, "t:2")
		b.queueFor("t:1")
		b.queueFor("t:2")
		waits := b.reserve(one, "t:2", "5000", holding)
		require.Contains(t, b.reserve(other, "t:1", "5000", "").head()[protocol.HeadDeadlock], "deadlock: "+other)
		require.Zero(t, waits.times())
	})
}

func TestOnlyRegistrationsThatKeepTheRowOvertake(t *testing.T) {
	withQueue(t, func(t *testing.T, b *bench) {
		b.queueFor("t:1,2,3")
		b.queueFor("t:1,2,3")
		code, _ := b.tryRegister(ours, b.begin(time.Minute), "db", "t:1", map[string]string{protocol.HeadWait: "0"})
		require.Equal(t, protocol.ExceptionLockKeyConflict, code)
		_, patient := b.waitFor("t:1")
		require.Zero(t, patient.times())
		require.Zero(t, b.ask(java, &protocol.BranchRegister{XID: b.begin(time.Minute), ResourceID: "db", LockKey: "t:2", ApplicationData: holding}).code())
		older := &protocol.BranchRegister{XID: b.begin(time.Minute), ResourceID: "db", LockKey: "t:3", ApplicationData: holding}
		require.Zero(t, b.askWith(ours, older, waitFiveSeconds).code())
	})
}

func TestAWaiterWithOtherLocksYieldsToASlowRollback(t *testing.T) {
	inBubble(t, Config{}, func(t *testing.T, b *bench) {
		holder := b.begin(time.Minute)
		b.registerReserved(holder, "t:1")
		_, without := b.queueFor("t:1")
		with := b.reserve(b.begin(time.Minute), "t:1", "20000", holding)
		b.ask(ours, rollbackOf(holder))
		elapse(lockqueue.RollbackGrace / 2)
		require.Zero(t, with.times())
		elapse(lockqueue.RollbackGrace)
		require.Equal(t, holder, with.head()[protocol.HeadHolder])
		require.Zero(t, without.times())
	})
}

func TestASharerYieldsEarlyOnlyToARollbackOfItsSharedRow(t *testing.T) {
	for rows, refusals := range map[string]int{"t:1;t:2": 1, "t:9;t:2": 0} {
		withSharing(t, func(t *testing.T, b *bench) {
			holder := b.begin(time.Minute)
			sharer := b.begin(time.Minute)
			require.Zero(t, b.registerShared(holder, rows, "3"))
			require.True(t, b.reserveShared(sharer).granted())
			waits := b.reserve(sharer, "t:2", "20000", holding)
			b.ask(ours, rollbackOf(holder))
			elapse(lockqueue.RollbackGrace / 2)
			require.Equal(t, refusals, waits.times(), rows)
		})
	}
}

func TestASharerYieldsToARollbackThatItWaitsForThroughAnother(t *testing.T) {
	withSharing(t, func(t *testing.T, b *bench) {
		holder := b.begin(time.Minute)
		between := b.begin(time.Minute)
		sharer := b.begin(time.Minute)
		require.Zero(t, b.registerShared(holder, "t:1;t:2", "3"))
		b.registerReserved(between, "t:3")
		direct := b.reserve(between, "t:2", "20000", "")
		require.True(t, b.reserveShared(sharer).granted())
		obstructs := b.reserve(sharer, "t:3", "20000", holding)
		unrelated := b.reserve(b.begin(time.Minute), "t:3", "20000", holding)
		b.ask(ours, rollbackOf(holder))
		elapse(lockqueue.RollbackGrace / 2)
		require.Zero(t, obstructs.times())
		elapse(lockqueue.RollbackGrace)
		require.Equal(t, 1, obstructs.times())
		require.False(t, obstructs.granted())
		require.Zero(t, direct.times()+unrelated.times())
	})
}

func TestHotRowsAreBounded(t *testing.T) {
	var l lockWaits
	for i := range 20 * maxHotRows {
		rows, err := storage.RowKeys("db", fmt.Sprint("t:hot,", i))
		require.NoError(t, err)
		l.hot.add(rows[1], 0, 10)
		if i > 10*maxHotRows && i%10 == 0 {
			l.hot.add(rows[0], 7, 10)
		}
		require.LessOrEqual(t, len(l.hot.current), maxHotRows)
	}
	first := l.hotRows(hotPeriodMillis)[0]
	require.Equal(t, "hot", first.Key)
	require.Equal(t, 3*first.Conflicts, first.WaitedMillis)
	require.Empty(t, l.hotRows(2*hotPeriodMillis))
}

// A node that resumes after a freeze forwards requests that their clients have long since repeated elsewhere.
func TestALateReservationOfAnEndedTransactionBlocksNobodyForLong(t *testing.T) {
	inBubble(t, Config{}, func(t *testing.T, b *bench) {
		ended := b.begin(time.Minute)
		b.ask(ours, commitOf(ended))
		b.reserve(ended, "t:1", "20000", "")
		_, first := b.queueFor("t:1")
		_, second := b.queueFor("t:1")
		elapse(2 * time.Second)
		require.True(t, first.granted())
		require.Zero(t, second.times(), "an open transaction keeps its turn")
	})
}
