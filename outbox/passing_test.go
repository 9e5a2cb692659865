package outbox

import (
	"fmt"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// failKeys makes the broker fail messages whose key begins with "bad". Each failed call advances the clock by after.
// The result points to the number of failed calls.
func (g *rig) failKeys(after time.Duration) (failures *int) {
	failures = new(int)
	g.broker = func(m Message) error {
		if !strings.HasPrefix(m.Key, "bad") {
			return nil
		}
		*failures++
		g.now = g.now.Add(after)
		return errBroker
	}
	return failures
}

// fillKeys writes n messages to one topic. Each message has a different key, which is also its ID.
func (g *rig) fillKeys(prefix string, n int) {
	g.exec(g.pool.DB, fmt.Sprintf("WITH RECURSIVE n (i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < %d) "+
		"INSERT INTO qiao_outbox (message_id, xid, topic, ordering_key, headers, body, created) "+
		"SELECT '%s' || i, '', 't', '%[2]s' || i, '', '', 0 FROM n", n, prefix))
}

// unsyncedRig returns an SQLite rig that does not sync to disk, for tests with thousands of writes.
func unsyncedRig(t *testing.T) *rig {
	g := sqliteRig(t)
	g.pool.DB.SetMaxOpenConns(1)
	g.exec(g.pool.DB, "PRAGMA synchronous = OFF")
	g.relay.cfg.Batch, g.relay.minSnapshotRows = 100, 1000 // the defaults
	return g
}

func TestAGoodMessagePassesFailingOnesOfItsTopic(t *testing.T) {
	for _, n := range []int{10 * *growth, 100 * *growth} {
		g := unsyncedRig(t)
		g.failKeys(0)
		g.fillKeys("bad", n)
		g.put(Message{ID: "first", Topic: "t", Key: "good"}, Message{ID: "held", Topic: "t", Key: "bad1"})
		limit := 3*time.Second + time.Duration(n)*busyPace
		require.LessOrEqual(t, g.await(1), limit)
		for i := range probePlaces { // the limit must hold at every position in the rotation of probes
			g.idle(time.Duration(5+i) * time.Second)
			g.put(Message{ID: "later", Topic: "t", Key: "good"})
			require.LessOrEqual(t, g.await(2+i), limit)
		}
		require.Equal(t, []string{"first", "later", "later", "later"}, g.sent)
	}
}

func TestManyGoodMessagesPassFailingOnes(t *testing.T) {
	for name, fill := range map[string]func(*rig){
		"behind": func(g *rig) { g.fillKeys("bad", 1000); g.fillKeys("good", 200) },
		"behind, with one key": func(g *rig) {
			g.fillKeys("bad", 1000)
			g.fill(200, func(i int) Message { return Message{ID: fmt.Sprint(i), Topic: "t", Key: "good"} })
		},
		"between": func(g *rig) { g.fillKeys("bad", 200); g.fillKeys("good", 200); g.fillKeys("bad too", 200) },
		"mixed": func(g *rig) {
			for i := range 100 {
				g.fillKeys(fmt.Sprint("bad", i, "-"), 5)
				g.fillKeys(fmt.Sprint("good", i, "-"), 2)
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			g := unsyncedRig(t)
			g.failKeys(0)
			fill(g)
			began := g.now
			for g.number("SELECT COUNT(*) FROM qiao_outbox WHERE ordering_key LIKE 'good%'") > 0 {
				g.idle(time.Second)
				require.Less(t, g.now.Sub(began), 10*time.Second)
			}
		})
	}
}

func TestKeysThatAreSlowToFailLeaveTimeForOthers(t *testing.T) {
	g := unsyncedRig(t)
	g.failKeys(2 * time.Second)
	g.fillKeys("bad", 1000)
	g.fillKeys("good", 2000)
	require.Less(t, g.await(2000), 45*time.Second)
}

func TestAMessageThatFailedOnceDoesNotWaitForAllUntriedOnes(t *testing.T) {
	g := unsyncedRig(t)
	g.broker = func(Message) error { return errBroker }
	g.put(Message{ID: "unlucky", Topic: "t"})
	g.fillKeys("bad", 1000)
	g.idle(time.Second)
	g.failKeys(0)
	g.put(Message{Topic: "t"})
	g.idle(5 * time.Second)
	require.Contains(t, g.sent, "unlucky")
}

func TestAnOutageAmidFailingKeysIsProbedGently(t *testing.T) {
	g := unsyncedRig(t)
	g.failKeys(0)
	g.fillKeys("bad", 400)
	for i := range 10 { // these successes give the topic the maximum credit
		g.idle(time.Second)
		g.put(Message{Topic: "t"})
		g.await(i + 1)
	}
	calls := 0
	g.broker = func(Message) error { calls++; return errBroker }
	g.relay.cfg.Attempts = 2 // one failure of each failing key may count, as a success has preceded it
	g.fillKeys("good", 200)
	g.idle(20 * time.Second)
	require.LessOrEqual(t, calls, maxCredit+25)
	require.Zero(t, g.number("SELECT COUNT(*) FROM qiao_outbox WHERE ordering_key LIKE 'good%' AND attempts + set_aside > 0"))
}

func TestAfterAnOutageTheOldestGoFirst(t *testing.T) {
	g := unsyncedRig(t)
	g.broker = func(Message) error { return errBroker }
	g.fill(2000, func(i int) Message { return Message{ID: fmt.Sprintf("%04d", i), Topic: "t", Key: fmt.Sprint(i % 10)} })
	g.idle(2 * time.Second)
	g.failKeys(0)
	g.await(2000)
	require.True(t, slices.IsSorted(g.sent[1000:]))
}

// Choosing an attempt must not scan all waiting messages, so the cost per message must stay constant as the backlog
// grows.
func TestFailingKeysCostTheSameForEachMessage(t *testing.T) {
	drain := func(n int) (allocated uint64, failures int) {
		g := unsyncedRig(t)
		failed := g.failKeys(0)
		g.fill(n, func(i int) Message { return Message{Topic: "t", Key: fmt.Sprint([]string{"bad", "good"}[i%2], i)} })
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		g.await(n / 2)
		runtime.ReadMemStats(&after)
		t.Logf("%d messages: %d bytes allocated, %d failed calls", n, after.TotalAlloc-before.TotalAlloc, *failed)
		return after.TotalAlloc - before.TotalAlloc, *failed
	}
	allocated, failures := drain(*growth)
	moreAllocated, moreFailures := drain(10 * *growth)
	require.Less(t, moreAllocated, 13*allocated)
	require.Less(t, moreFailures, 13*failures)
}
