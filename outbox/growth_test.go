package outbox

import (
	"flag"
	"fmt"
	"maps"
	"runtime"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

var growth = flag.Int("growth", 100, "the smaller number of messages in tests of growth")

// cost runs work, and returns the number of its allocations and the number of rows that it makes the database server
// read.
func (g *rig) cost(work func()) (allocations, rows int) {
	g.pool.DB.SetMaxOpenConns(1) // the server keeps these counters for each session
	count := func() (allocations, rows int) {
		if g.driver == "mysql" {
			for _, name := range []string{"Handler_read_key", "Handler_read_next", "Handler_read_rnd_next"} {
				var n int
				require.NoError(g, g.pool.DB.QueryRowContext(g.Context(), "SHOW SESSION STATUS LIKE '"+name+"'").Scan(&name, &n))
				rows += n
			}
		}
		if g.driver == "pgx" {
			g.exec(g.pool.DB, "SELECT pg_stat_force_next_flush()")
			rows = g.number("SELECT seq_tup_read + idx_tup_fetch FROM pg_stat_user_tables WHERE relid = 'qiao_outbox'::regclass")
		}
		var stats runtime.MemStats
		runtime.ReadMemStats(&stats)
		return int(stats.Mallocs), rows
	}
	allocationsBefore, rowsBefore := count()
	work()
	allocations, rows = count()
	g.Logf("%d allocations, %d rows read", allocations-allocationsBefore, rows-rowsBefore)
	return allocations - allocationsBefore, rows - rowsBefore
}

// obstacles holds functions that each write n messages that cannot be sent, each for a different reason.
var obstacles = map[string]func(g *rig, n int){
	"nothing": func(*rig, int) {},
	"an open transaction": func(g *rig, n int) {
		g.putGlobal(g.pool.DB)
		g.fill(n-1, func(int) Message { return Message{Topic: "t", Key: "held"} })
	},
	"set aside": func(g *rig, n int) {
		g.fill(n, func(int) Message { return Message{Topic: "t"} })
		g.exec(g.pool.DB, "UPDATE qiao_outbox SET set_aside = 1")
	},
	"a held key": func(g *rig, n int) {
		g.fill(n, func(i int) Message { return Message{ID: fmt.Sprint(i), Topic: "t", Key: "held"} })
		g.exec(g.pool.DB, "UPDATE qiao_outbox SET set_aside = 1 WHERE message_id = '0'")
	},
	"a failing topic": func(g *rig, n int) {
		g.failBad(errBroker, 0)
		g.fill(n, func(int) Message { return Message{Topic: "bad"} })
	},
}

func (g *rig) clear() {
	g.exec(g.pool.DB, "DELETE FROM qiao_outbox")
	g.exec(g.pool.DB, "DELETE FROM undo_log")
	g.sent = nil
	g.relay.queue = queue{}
}

func TestABacklogCostsTheSameForEachMessage(t *testing.T) {
	onAll(t, func(g *rig) {
		if g.driver == "pgx" { // new statistics would change the plans at a random moment
			g.exec(g.pool.DB, "ALTER TABLE qiao_outbox SET (autovacuum_enabled = false)")
		}
		g.relay.cfg.Batch = min(*growth/10, 100)
		g.relay.minSnapshotRows = min(*growth/3, 1000)
		for _, name := range slices.Sorted(maps.Keys(obstacles)) {
			drain := func(n int) (allocations, rows int) {
				g.Logf("%d behind %s", n, name)
				g.clear()
				obstacles[name](g, n)
				g.fill(n, func(int) Message { return Message{Topic: "t"} })
				return g.cost(func() { g.await(n) })
			}
			allocations, rows := drain(*growth)
			moreAllocations, moreRows := drain(10 * *growth)
			require.Less(g, moreAllocations, 16*allocations, name)
			require.LessOrEqual(g, moreRows, 16*rows, name)
		}
	})
}

func TestAnIdleRelayDoesNotReadWhatCannotBeSent(t *testing.T) {
	onAll(t, func(g *rig) {
		const n = 2000
		g.relay.cfg.Poll = 20 * time.Millisecond
		for name, release := range map[string]string{
			"set aside": "UPDATE qiao_outbox SET set_aside = 0", "an open transaction": "DELETE FROM undo_log",
		} {
			g.clear()
			obstacles[name](g, n)
			g.idle(3 * g.relay.cfg.Poll)
			allocations, rows := g.cost(func() { g.idle(10 * g.relay.cfg.Poll) })
			require.Less(g, allocations, 2*n, name)
			require.Less(g, rows, n/10, name)
			g.put(Message{Topic: "t"})
			require.Zero(g, g.await(1), "a new message does not wait")
			g.idle(3 * g.relay.cfg.Poll)
			g.exec(g.pool.DB, release)
			require.LessOrEqual(g, g.await(2), n*idlePace, name)
		}
	})
}
