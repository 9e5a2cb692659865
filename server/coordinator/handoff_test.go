package coordinator

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/storage"
	"github.com/qiao-tx/qiao/storage/memory"
)

func TestTheNextWriterStartsWhileACommitIsWritten(t *testing.T) {
	for name, lost := range map[string]error{"written": nil, "lost": storage.ErrUnavailable} {
		t.Run(name, func(t *testing.T) {
			store := &orderedTestStore{Store: memory.New()}
			b := newOrderedBench(t, store)
			holder := b.beginNow()
			next := b.beginNow()
			last := b.beginNow()
			b.post(b.c, ours, &protocol.BranchRegister{XID: holder, ResourceID: "db", LockKey: "t:1"}, nil)
			store.write(nil)
			query := func(x, reserve string) *answer {
				head := map[string]string{protocol.HeadWait: "100"}
				if reserve != "" {
					head = map[string]string{protocol.HeadWait: "20000", protocol.HeadReserve: reserve}
				}
				return b.post(b.c, ours, &protocol.GlobalLockQuery{XID: x, ResourceID: "db", LockKey: "t:1", ApplicationData: holding}, head)
			}
			turn, later := query(next, "a"), query(last, "b")
			require.Zero(t, turn.times())

			commit := b.post(b.c, ours, commitOf(holder), nil)
			require.True(t, turn.granted())
			read := query(next, "")
			b.c.locks.expire(b.c.nowMillis() + 1000)
			require.Zero(t, commit.times()+later.times()+read.times(), "a locking read outlasts a slow sync")

			store.write(lost)
			b.c.locks.expire(b.c.nowMillis() + 1000)
			require.Equal(t, 1, read.times())
			require.Equal(t, lost == nil, read.granted())
			branch := b.post(b.c, ours, &protocol.BranchRegister{XID: next, ResourceID: "db", LockKey: "t:1"}, nil)
			store.write(nil)
			require.Equal(t, lost == nil, branch.message().(*protocol.BranchRegisterResult).Code == protocol.ResultSuccess)
		})
	}
}

// An autocommit statement registers its branch without waiting. If the coordinator refused it while the previous
// holder's commit is being written, the writer would go to the end of the queue.
func TestAWriterKeepsItsTurnUntilTheCommitIsWritten(t *testing.T) {
	for _, rows := range []string{"t:1", "t:1,2"} {
		store := &orderedTestStore{Store: memory.New()}
		b := newOrderedBench(t, store)
		holder, next := b.beginNow(), b.beginNow()
		b.post(b.c, ours, &protocol.BranchRegister{XID: holder, ResourceID: "db", LockKey: "t:1"}, nil)
		store.write(nil)
		turn := b.post(b.c, ours, &protocol.GlobalLockQuery{XID: next, ResourceID: "db", LockKey: "t:1"},
			map[string]string{protocol.HeadWait: "20000", protocol.HeadReserve: "a"})
		b.post(b.c, ours, commitOf(holder), nil)
		require.True(t, turn.granted())

		atOnce := map[string]string{protocol.HeadWait: "0", protocol.HeadRequest: "a"}
		read := b.post(b.c, ours, &protocol.GlobalLockQuery{XID: next, ResourceID: "db", LockKey: rows}, atOnce)
		branch := b.post(b.c, ours, &protocol.BranchRegister{XID: next, ResourceID: "db", LockKey: rows}, atOnce)
		b.c.locks.expire(b.c.nowMillis() + 1000)
		require.Zero(t, read.times()+branch.times())
		store.write(nil)
		store.write(nil)
		require.True(t, read.granted())
		require.Zero(t, branch.code())
	}
}

// A transaction that other transactions wait for may go ahead of the queue. It must still not be granted a row whose
// lock is being written, because it would then fail at its local commit instead of queueing.
func TestAReservationWaitsForARegistrationThatIsBeingWritten(t *testing.T) {
	for _, lost := range []error{nil, storage.ErrUnavailable} {
		store := &orderedTestStore{Store: memory.New()}
		b := newOrderedBench(t, store)
		awaited := b.beginNow()
		waiter := b.beginNow()
		writer := b.beginNow()
		register := func(x, row string) {
			b.post(b.c, ours, &protocol.BranchRegister{XID: x, ResourceID: "db", LockKey: row}, map[string]string{protocol.HeadWait: "0"})
		}
		reserve := func(x, row string) *answer {
			return b.post(b.c, ours, &protocol.GlobalLockQuery{XID: x, ResourceID: "db", LockKey: row},
				map[string]string{protocol.HeadWait: "20000", protocol.HeadReserve: x})
		}
		register(awaited, "t:1")
		store.write(nil)
		reserve(waiter, "t:1")
		register(writer, "t:2")
		turn := reserve(awaited, "t:2")
		require.Zero(t, turn.times())
		store.write(lost)
		require.Equal(t, lost != nil, turn.granted())
		b.post(b.c, ours, commitOf(writer), nil)
		store.write(nil)
		require.True(t, turn.granted())
	}
}
