package coordinator

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/server/lockqueue"
	"github.com/qiao-tx/qiao/storage"
)

// decisions holds the parsed reply to an ext.CheckDecided.
type decisions struct {
	ext.Decided
	ext.Conflict
	rollsBack bool
}

func (b *bench) checkDecided(x, rows string, q ext.CheckDecided) decisions {
	a := b.askWith(ours, &protocol.GlobalLockQuery{XID: x, ResourceID: "db", LockKey: rows}, q.Head())
	result := a.message().(*protocol.GlobalLockQueryResult)
	d := decisions{ext.ParseDecided(a.head()), ext.ParseConflict(a.head()), result.Exception == protocol.ExceptionLockKeyConflictFailFast}
	require.Equal(b.t, d.Holder == "", result.Lockable)
	require.Positive(b.t, d.Cursor)
	return d
}

// holder begins a transaction with a branch for each of the lock keys.
func (b *bench) holder(lockKeys ...string) string {
	x := b.begin(time.Hour)
	for _, rows := range lockKeys {
		code, _ := b.tryRegister(ours, x, "db", rows, map[string]string{protocol.HeadWait: "0"})
		require.Zero(b.t, code)
	}
	return x
}

func TestDirtyValuesAreRemembered(t *testing.T) {
	withQueue(t, func(t *testing.T, b *bench) {
		asker := b.begin(time.Hour)
		cleanFor := func(rows string) time.Duration { return b.checkDecided(asker, rows, ext.CheckDecided{}).CleanFor }
		undone := b.holder("t:1")
		committed := b.holder("t:2,3", "t:3")
		elapse(time.Minute)
		b.ask(ours, rollbackOf(undone))
		require.True(t, b.checkDecided(asker, "t:1", ext.CheckDecided{}).rollsBack)
		b.rms.taken()[0].done()
		b.rms.answerWith((*receivedRequest).done)
		b.ask(ours, commitOf(committed))
		elapse(time.Second)
		require.Equal(t, time.Second, cleanFor("t:9,1"), "rolled back")
		require.Equal(t, time.Second, cleanFor("t:3"), "its first branch's value was not the committed one")
		require.Equal(t, time.Minute+time.Second, cleanFor("t:2;u:1"), "since the node has started")
	})
}

func TestForgottenDirtyValuesShortenTheProof(t *testing.T) {
	now := time.Unix(0, 0)
	clock := func() time.Time { return now }
	var dirty dirtyRows
	dirty.init(now)
	rollingBack := storage.State{Revision: 1, Global: storage.Global{Status: protocol.StatusRollbacking}}
	for i := range 3 * releasesPerGeneration {
		now = now.Add(time.Millisecond)
		was := rollingBack
		was.Branches = []storage.Branch{{LockKey: fmt.Sprint("t:", i), Locked: true}}
		dirty.noteRelease(&was, &rollingBack, clock)
	}
	require.LessOrEqual(t, len(dirty.young)+len(dirty.old), 2*releasesPerGeneration)
	for _, i := range []int{0, releasesPerGeneration - 1, releasesPerGeneration, 3*releasesPerGeneration - 2} {
		rolledBack := time.Unix(0, 0).Add(time.Duration(i+1) * time.Millisecond)
		require.LessOrEqual(t, dirty.cleanFor([]storage.RowKey{storage.NewRowKey("db", "t", fmt.Sprint(i))}, nil, clock), now.Sub(rolledBack))
	}
}

func TestANodeOnASharedStoreProvesNothing(t *testing.T) {
	withSharedStore(t, Config{}, func(t *testing.T, b *bench) {
		elapse(time.Minute)
		require.Zero(t, b.checkDecided(b.begin(time.Minute), "t:1", ext.CheckDecided{}).CleanFor)
	})
}

func TestAWaitForDecisionsLeavesNoTrace(t *testing.T) {
	inBubble(t, Config{}, func(t *testing.T, b *bench) {
		holder := b.holder("t:1")
		asker := b.begin(time.Minute)
		first := b.checkDecided(asker, "t:1", ext.CheckDecided{})
		require.Equal(t, holder, b.checkDecided(asker, "t:1", ext.CheckDecided{Cursor: first.Cursor}).Holder)
		require.Empty(t, b.checkDecided(holder, "t:1", ext.CheckDecided{}).Holder, "its own row")
		b.requireNoRequests()
		require.Zero(t, b.c.locks.refusal(asker), "its rollback must not look like that after a lock conflict")
	})
}

func TestLaterHoldersDoNotProlongAWaitForDecisions(t *testing.T) {
	withSharing(t, func(t *testing.T, b *bench) {
		b.rms.answerWith((*receivedRequest).done)
		asker := b.begin(time.Minute)
		one := b.sharer()
		two := b.sharer()
		require.Empty(t, b.checkDecided(asker, "t:1", ext.CheckDecided{Shared: 3}).Holder, "it does not depend on debits")
		poll := ext.CheckDecided{Cursor: b.checkDecided(asker, "t:1", ext.CheckDecided{}).Cursor}
		b.sharer()
		for _, x := range []string{one, two} {
			require.Equal(t, x, b.checkDecided(asker, "t:1", poll).Holder)
			b.ask(ours, commitOf(x))
		}
		require.Empty(t, b.checkDecided(asker, "t:1", poll).Holder)
	})
}

func TestAWaitForDecisionsYields(t *testing.T) {
	for name, closeCycle := range map[string]func(b *bench, holder string){
		"to its holder": func(b *bench, holder string) {
			require.Zero(b.t, b.reserve(holder, "t:2", "5000", "").times(), "the holder is not the victim")
		},
		"to its holder behind another": func(b *bench, holder string) {
			b.queueFor("t:2")
			require.Zero(b.t, b.reserve(holder, "t:2", "5000", "").times())
		},
		"to one like itself": func(b *bench, holder string) {
			require.NotEmpty(b.t, b.checkDecided(holder, "t:2", ext.CheckDecided{Cursor: sequenceMask}).Deadlock)
			elapse(lockqueue.RetryWindow)
			require.Empty(b.t, b.checkDecided(holder, "t:2", ext.CheckDecided{Cursor: sequenceMask}).Deadlock)
		},
		"to a stranger whose time runs out": func(b *bench, _ string) {
			b.reserve(b.begin(time.Minute), "t:2", "3000", "")
			elapse(1600 * time.Millisecond)
		},
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, Config{}, func(t *testing.T, b *bench) {
				holder, asker := b.holder("t:1"), b.holder("t:2")
				poll := ext.CheckDecided{Cursor: b.checkDecided(asker, "t:1", ext.CheckDecided{}).Cursor}
				require.Empty(t, b.checkDecided(asker, "t:1", poll).Deadlock)
				closeCycle(b, holder)
				synctest.Wait()
				require.NotEmpty(t, b.checkDecided(asker, "t:1", poll).Deadlock)
			})
		})
	}
}
