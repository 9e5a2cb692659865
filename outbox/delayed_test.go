package outbox

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestDelayedMessagesLeaveWhenDue(t *testing.T) {
	onAll(t, func(g *rig) {
		g.now = time.Now().Add(time.Hour)
		start := g.now
		after := func(d time.Duration) Message {
			return Message{ID: d.String(), Topic: "t", Key: "k", Due: start.Add(d)}
		}
		plain := Message{ID: "plain", Topic: "t", Key: "k"}
		require.ErrorContains(g, g.Put(g.Context(), g.pool.DB, plain, after(0)), "qiao outbox-table --delayed")
		g.round()
		require.Empty(g, g.sent, "nothing of the refused call")

		require.NoError(g, CreateDelayedTables(g.Context(), g.pool.DB, g.driver)) // while the relay runs
		g.put(after(time.Hour), after(8002*time.Millisecond), after(8001*time.Millisecond), plain)
		g.await(2)
		require.WithinRange(g, g.now, start.Add(8001*time.Millisecond), start.Add(9*time.Second))
		g.idle(time.Second)
		require.Equal(g, []string{"plain", "8.001s", "8.002s"}, g.sent)
		require.Equal(g, 1, g.number("SELECT COUNT(*) FROM qiao_outbox_delayed"))

		g.exec(g.pool.DB, "ALTER TABLE qiao_outbox_delayed RENAME COLUMN due TO broken")
		g.put(plain)
		require.Less(g, g.await(4), time.Second)
	})
}

func TestDelayedMessagesPassThoseOfAnOpenTransaction(t *testing.T) {
	onAll(t, func(g *rig) {
		const held = maxPerStatement + 10
		g.now = time.Now().Add(time.Hour)
		require.NoError(g, CreateDelayedTables(g.Context(), g.pool.DB, g.driver))
		g.fill(held+1, func(i int) Message { return Message{ID: fmt.Sprint(i), Topic: "t", Due: time.Unix(1, 0)} })
		g.putGlobal(g.pool.DB)
		g.exec(g.pool.DB, fmt.Sprintf("UPDATE qiao_outbox_delayed SET xid = 'tc:8091:1' WHERE message_id <> '%d'", held))
		g.idle(2 * time.Second)
		require.Equal(g, []string{fmt.Sprint(held)}, g.sent)
		backlog, err := g.Backlog(g.Context())
		require.NoError(g, err)
		require.Equal(g, held, backlog.Overdue, "they stay where a rollback finds them")

		g.exec(g.pool.DB, "DELETE FROM undo_log")
		g.await(held + 2)
		g.idle(time.Second)
		require.Len(g, g.sent, held+2)
	})
}
