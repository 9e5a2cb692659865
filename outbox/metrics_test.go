package outbox

import (
	"bytes"
	"context"
	"database/sql"
	"fmt"
	"log/slog"
	"runtime"
	"strings"
	"testing"
	"time"
	"weak"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/internal/backlog"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
)

// gauge collects the metrics, and returns the outbox's sample of one kind, or nil.
func (g *rig) gauge(kind backlog.Kind) *tally {
	for _, s := range backlog.Collect(g.Context()) {
		if s.Kind == kind && s.Resource == g.name {
			return &tally{s.Size, s.Oldest}
		}
	}
	return nil
}

func (g *rig) putRow(table, timeColumn, xid string, millis int64) {
	g.exec(g.pool.DB, fmt.Sprintf("INSERT INTO %s (message_id, xid, topic, ordering_key, headers, body, %s) VALUES ('m', '%s', 't', '', '', '', %d)",
		table, timeColumn, xid, millis))
}

// No relay runs in this test.
func TestTheGaugesCountWhatIsDue(t *testing.T) {
	onAll(t, func(g *rig) {
		require.NotEqual(g, g.driver, g.name)
		require.Equal(g, &tally{}, g.gauge(backlog.Outbox))
		require.NoError(g, CreateDelayedTables(g.Context(), g.pool.DB, g.driver))
		g.putRow("qiao_outbox", "created", "", 1000)
		g.exec(g.pool.DB, "UPDATE qiao_outbox SET set_aside = 1")
		g.putGlobal(g.pool.DB)
		g.putRow(delayedTable, "due", "tc:8091:1", 2000)
		g.put(Message{Topic: "t", Due: time.Now().Add(time.Hour)})
		require.Equal(g, &tally{}, g.gauge(backlog.Outbox), "set aside, undecided or delayed")
		require.Equal(g, &tally{1, time.UnixMilli(1000)}, g.gauge(backlog.OutboxSetAside))

		g.putRow("qiao_outbox", "created", "tc:8091:2", 4000)
		require.Equal(g, &tally{1, time.UnixMilli(4000)}, g.gauge(backlog.Outbox))
		g.putRow(delayedTable, "due", "", 3000)
		require.Equal(g, &tally{2, time.UnixMilli(3000)}, g.gauge(backlog.Outbox))
		g.exec(g.pool.DB, "DELETE FROM undo_log")
		require.Equal(g, &tally{4, time.UnixMilli(0)}, g.gauge(backlog.Outbox))
	})
}

func TestAMessageIsCountedOnce(t *testing.T) {
	dsn := testenv.SQLite(t)
	g := newRig(t, "sqlite", dsn)
	newRig(t, "sqlite", dsn)
	g.failBad(errBroker, 0)
	g.put(Message{Topic: "bad"})
	g.idle(time.Second)
	require.Equal(t, 1, g.gauge(backlog.Outbox).size, "with two pools and a relay that fails")
}

func TestACensusOfALongTable(t *testing.T) {
	defer func(n int) { censusWindow = n }(censusWindow)
	censusWindow = 20
	onAll(t, func(g *rig) {
		obstacles["set aside"](g, 2000)
		if g.driver == "pgx" { // as autovacuum would; without statistics, PostgreSQL sorts a table as small as this
			g.exec(g.pool.DB, "ANALYZE qiao_outbox")
		}
		require.Equal(g, &tally{}, g.gauge(backlog.Outbox))
		g.putRow("qiao_outbox", "created", "", 1000)
		require.Equal(g, &tally{1, time.UnixMilli(1000)}, g.gauge(backlog.Outbox), "behind the set-aside ones")
		g.fill(100, func(int) Message { return Message{Topic: "t"} })
		require.Equal(g, &tally{censusWindow, time.UnixMilli(1000)}, g.gauge(backlog.Outbox), "it is not lost from sight")
		allocations, rows := g.cost(func() { g.gauge(backlog.Outbox) })
		require.Less(g, allocations, 2000)
		require.Less(g, rows, 1000)
	})
}

func TestAnUnknownBacklogIsNotZero(t *testing.T) {
	for name, fail := range map[string]func(*rig) (repair func()){
		"the database hangs": func(g *rig) func() {
			tx := g.begin()
			return func() { require.NoError(g, tx.Rollback()) }
		},
		"the database refuses": func(g *rig) func() {
			g.exec(g.pool.DB, "ALTER TABLE qiao_outbox RENAME TO away")
			return func() { g.exec(g.pool.DB, "ALTER TABLE away RENAME TO qiao_outbox") }
		},
	} {
		inBubble(t, name, func(g *rig) {
			obstacles["set aside"](g, 3)
			require.Equal(g, &tally{}, g.gauge(backlog.Outbox))
			repair := fail(g)
			began := time.Now()
			for range 5 {
				asked := time.Now()
				require.Equal(g, &tally{1, began}, g.gauge(backlog.Outbox))
				require.LessOrEqual(g, time.Since(asked), collectTimeout)
				time.Sleep(45 * time.Second) // on the fake clock
			}
			require.Equal(g, 3, g.gauge(backlog.OutboxSetAside).size)
			repair()
			require.Equal(g, &tally{}, g.gauge(backlog.Outbox))
		})
	}
}

func TestAClosedPoolLeavesTheMetrics(t *testing.T) {
	dsn := testenv.SQLite(t)
	g := newRig(t, "sqlite", dsn)
	require.NotNil(t, g.gauge(backlog.Outbox))
	require.NoError(t, g.pool.DB.Close())
	require.Nil(t, g.gauge(backlog.Outbox))

	db, err := sql.Open("sqlite", dsn)
	require.NoError(t, err)
	_, err = Open(t.Context(), db, "sqlite")
	require.NoError(t, err)
	require.NoError(t, db.Close())
	pool := weak.Make(db)
	require.Eventually(t, func() bool {
		runtime.GC()
		monitors.Lock()
		defer monitors.Unlock()
		return monitors.byPool[pool] == nil
	}, time.Minute, time.Millisecond, "also if metrics are never collected")
}

func TestALastingFailureIsLoggedInSummary(t *testing.T) {
	for name, c := range map[string]struct {
		messages    int
		table, text string
	}{
		"one message":   {messages: 1, text: "was not sent"},
		"many messages": {messages: 200, text: "was not sent"},
		"the database":  {table: "qiao_outbox_relay", text: "cannot work"},
	} {
		inBubble(t, name, func(g *rig) {
			g.fill(c.messages, func(int) Message { return Message{Topic: "t"} })
			if c.table != "" {
				g.exec(g.pool.DB, "ALTER TABLE "+c.table+" RENAME TO away")
			}
			var log bytes.Buffer
			repaired := time.Now().Add(3 * time.Minute)
			r, err := StartRelay(g.Outbox, RelayConfig{Poll: time.Second, Logger: slog.New(slog.NewTextHandler(&log, nil)),
				Send: func(context.Context, []Message) error {
					if time.Now().Before(repaired) {
						return errBroker
					}
					return nil
				}})
			require.NoError(g, err)
			time.Sleep(time.Until(repaired)) // on the fake clock
			if c.table != "" {
				g.exec(g.pool.DB, "ALTER TABLE away RENAME TO "+c.table)
			}
			time.Sleep(time.Minute) // on the fake clock
			r.Close()
			require.LessOrEqual(g, strings.Count(log.String(), c.text), 30)
			require.GreaterOrEqual(g, strings.Count(log.String(), "failing="), 3)
			require.Equal(g, 1, strings.Count(log.String(), "the failures have ended"))
		})
	}
}
