package outbox

import (
	"context"
	"database/sql"
	"log/slog"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/datasource"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
)

// rig is a test fixture with an outbox and a relay. The test runs the relay's rounds and controls its clock.
type rig struct {
	*testing.T
	*Outbox
	relay  *Relay
	now    time.Time
	broker func(Message) error
	sent   []string
}

func newRig(t *testing.T, driver, dsn string) *rig {
	db, err := sql.Open(driver, dsn)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, db.Close()) })
	dialect, err := datasource.DialectOf(driver)
	require.NoError(t, err)
	require.NoError(t, datasource.CreateUndoTable(t.Context(), db, dialect))
	require.NoError(t, CreateTables(t.Context(), db, driver))
	g := &rig{T: t, now: time.Unix(1e9, 0), broker: func(Message) error { return nil }}
	g.Outbox, err = Open(t.Context(), db, driver)
	require.NoError(t, err)
	cfg := RelayConfig{Batch: 10, Lease: historyLease, Logger: slog.New(slog.DiscardHandler), Send: g.send}
	g.relay, err = newRelay(g.Outbox, cfg, func() time.Time { return g.now })
	require.NoError(t, err)
	return g
}

// onServers runs a test on the databases that allow concurrent writers.
func onServers(t *testing.T, test func(*rig)) {
	t.Run("MariaDB", func(t *testing.T) { test(newRig(t, "mysql", testenv.MariaDB(t))) })
	t.Run("MySQL", func(t *testing.T) { test(newRig(t, "mysql", testenv.MySQL(t))) })
	t.Run("PostgreSQL", func(t *testing.T) { test(newRig(t, "pgx", testenv.PostgreSQL(t))) })
}

func onAll(t *testing.T, test func(*rig)) {
	onServers(t, test)
	t.Run("SQLite", func(t *testing.T) { test(sqliteRig(t)) })
}

func (g *rig) send(_ context.Context, messages []Message) error {
	for _, m := range messages {
		if err := g.broker(m); err != nil {
			return err
		}
		g.sent = append(g.sent, m.ID)
	}
	return nil
}

func (g *rig) exec(on Execer, statement string) {
	_, err := on.ExecContext(g.Context(), statement)
	require.NoError(g, err, statement)
}

func (g *rig) number(query string) (n int) {
	require.NoError(g, g.pool.DB.QueryRowContext(g.Context(), query).Scan(&n), query)
	return n
}

func (g *rig) begin() *sql.Tx {
	tx, err := g.pool.DB.BeginTx(g.Context(), nil)
	require.NoError(g, err)
	return tx
}

func (g *rig) put(messages ...Message) {
	require.NoError(g, g.Put(g.Context(), g.pool.DB, messages...))
}

func (g *rig) fill(n int, message func(int) Message) {
	messages := make([]Message, n)
	for i := range messages {
		messages[i] = message(i)
	}
	g.put(messages...)
}

// putGlobal writes a message with the key "held" and an undo record, as a branch of an unfinished global transaction
// would.
func (g *rig) putGlobal(on Execer) {
	g.exec(on, "INSERT INTO qiao_outbox (message_id, xid, topic, ordering_key, headers, body, created) "+
		"VALUES ('global', 'tc:8091:1', 't', 'held', '', '', 0)")
	g.exec(on, "INSERT INTO undo_log (branch_id, xid, context, rollback_info, log_status, log_created, log_modified) "+
		"VALUES (1, 'tc:8091:1', '', '', 0, '2020-01-01', '2020-01-01')")
}

func (g *rig) round() {
	wait, err := g.relay.round(g.Context())
	require.NoError(g, err)
	g.now = g.now.Add(wait)
}

// await runs the relay until it has sent n messages in total, and returns how long that took on the relay's clock.
func (g *rig) await(n int) time.Duration {
	began := g.now
	for len(g.sent) < n {
		g.round()
		require.Less(g, g.now.Sub(began), time.Hour, "%d of %d messages were sent", len(g.sent), n)
	}
	return g.now.Sub(began)
}

func (g *rig) idle(d time.Duration) {
	for end := g.now.Add(d); g.now.Before(end); {
		g.round()
	}
}
