package coordinator

import (
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/server/lockqueue"
)

func TestPollersShareAHotRow(t *testing.T) {
	for name, c := range map[string]struct {
		ours, java  team
		sharedStore bool
		// javaFails is the fraction of Java's purchases that may fail. With plain @Transactional, 0.6 of them fail even
		// without Go clients.
		javaFails float64
	}{
		"autocommit":               {ours: team{8, goAutocommit}, java: team{8, javaAutocommit}},
		"transactions":             {ours: team{8, goTransaction}, java: team{8, javaAutocommit}},
		"FOR UPDATE":               {ours: team{8, goTransaction}, java: team{8, javaForUpdate}},
		"one of ours":              {ours: team{1, goTransaction}, java: team{4, javaForUpdate}},
		"many of ours":             {ours: team{32, goTransaction}, java: team{8, javaAutocommit}},
		"debits":                   {ours: team{8, goDebit}, java: team{1, javaAutocommit}},
		"shared store":             {ours: team{8, goTransaction}, java: team{8, javaForUpdate}, sharedStore: true},
		"@Transactional":           {ours: team{8, goAutocommit}, java: team{8, javaTransactional}, javaFails: 0.6},
		"@Transactional and debit": {ours: team{8, goDebit}, java: team{1, javaTransactional}, javaFails: 0.7},
	} {
		inBubbles(t, Config{Sole: !c.sharedStore}, func(t *testing.T, b *bench) {
			b.store.shares = !c.sharedStore
			sold := (&hotRow{b, make(chan struct{}, 1)}).sell(6*time.Second, c.ours, c.java)
			t.Logf("%+v", sold)
			assert.Zero(t, sold[0].failed)
			assert.LessOrEqual(t, sold[1].failures(), c.javaFails)
			ratio := float64(sold[0].served*c.java.buyers) / float64(sold[1].served*c.ours.buyers)
			assert.True(t, 0.2 < ratio && ratio < 5, "a buyer of ours is served %.2f times as often as one of Java's", ratio)
			b.requireNoRequests()
		}, map[string]bool{name: !c.sharedStore})
	}
}

func (b *bench) poll(x, data string) protocol.ExceptionCode {
	return b.ask(java, &protocol.BranchRegister{XID: x, ResourceID: "db", LockKey: "t:1", ApplicationData: data}).code()
}

func TestPollersAloneStayOutOfTheQueue(t *testing.T) {
	inBubble(t, Config{}, func(t *testing.T, b *bench) {
		elsewhere, _ := b.queueFor("t:2")
		b.ask(ours, commitOf(elsewhere))
		require.Zero(t, b.poll(b.begin(time.Minute), ""))
		require.NotZero(t, b.poll(b.begin(time.Minute), ""))
		b.requireNoRequests()
	})
}

// A client may keep its row locked in the database without saying so. So every poller may eventually go ahead of an
// unused reservation.
func TestPollersPassAnUnusedReservation(t *testing.T) {
	inBubble(t, Config{}, func(t *testing.T, b *bench) {
		b.queueFor("t:1")
		x := b.begin(time.Minute)
		refusals := 0
		for refusals < 30 && b.poll(x, "") != 0 {
			refusals++
		}
		require.Equal(t, 6, refusals)
	})
}

func TestPollersMakeNoFalseDeadlock(t *testing.T) {
	withSharing(t, func(t *testing.T, b *bench) {
		first := b.sharer()
		second := b.begin(time.Minute)
		writer := b.begin(time.Minute)
		require.True(t, b.reserveShared(second).granted())
		require.NotZero(t, b.poll(writer, holding))
		b.ask(ours, commitOf(first))
		require.Zero(t, b.poll(writer, holding))
		again := b.reserveShared(second)
		require.Empty(t, again.head()[protocol.HeadDeadlock])
		b.ask(java, commitOf(writer))
		require.True(t, again.granted())
	})
	withQueue(t, func(t *testing.T, b *bench) {
		poller := b.begin(time.Minute)
		b.register(poller, protocol.TypeAT, "db", "t:2")
		x, _ := b.queueFor("t:1")
		b.reserve(x, "t:2", "5000", "")
		require.Equal(t, protocol.ExceptionLockKeyConflict, b.poll(poller, ""), "it will pass the reservation")
		b.registerReserved(x, "t:1")
		b.reserve(x, "t:2", "5000", "")
		require.Equal(t, protocol.ExceptionLockKeyConflictFailFast, b.poll(poller, ""), "but not the lock")
	})
}

func TestPollersKeepNoHolderFromItsRow(t *testing.T) {
	withQueue(t, func(t *testing.T, b *bench) {
		x, _ := b.queueFor("t:1")
		slow := b.begin(time.Minute)
		fast := b.begin(time.Minute)
		require.NotZero(t, b.poll(slow, ""))
		b.ask(ours, commitOf(x))
		require.Zero(t, b.poll(fast, ""))
		require.NotZero(t, b.poll(slow, ""))
		require.True(t, b.reserve(fast, "t:1", "5000", "").granted())
	})
}

func TestPollersThatVanishLoseTheirPlace(t *testing.T) {
	inBubble(t, Config{}, func(t *testing.T, b *bench) {
		x, _ := b.queueFor("t:1")
		require.NotZero(t, b.poll(b.begin(time.Minute), ""))
		_, next := b.queueFor("t:1")
		b.ask(ours, commitOf(x))
		require.Zero(t, next.times())
		elapse(lockqueue.PlaceWindow)
		require.True(t, next.granted())
	})
}

func TestPollersThatPassSendNobodyToTheEnd(t *testing.T) {
	withQueue(t, func(t *testing.T, b *bench) {
		x, _ := b.queueFor("t:1")
		passer := b.begin(time.Minute)
		require.Zero(t, b.poll(passer, holding))
		_, later := b.queueFor("t:1")
		statement := b.askWith(ours, &protocol.BranchRegister{XID: x, ResourceID: "db", LockKey: "t:1"},
			ext.Register{RequestKey: "h" + x, Wait: ext.MillisOf(0)}.Head())
		require.Zero(t, statement.times(), "it waits for a commit")
		b.ask(java, rollbackOf(passer))
		require.Equal(t, 1, statement.times(), "but a rollback needs its row")
		again := b.reserve(x, "t:1", "5000", "")
		b.rms.taken()[0].done()
		elapse(0)
		require.True(t, again.granted())
		require.Zero(t, later.times())
	})
}
