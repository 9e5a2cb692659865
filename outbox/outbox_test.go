package outbox_test

import (
	"context"
	"database/sql"
	"errors"
	"log/slog"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	_ "github.com/go-sql-driver/mysql"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/client"
	"github.com/qiao-tx/qiao/datasource"
	"github.com/qiao-tx/qiao/internal/testing/leaks"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/outbox"
	"github.com/qiao-tx/qiao/server/servertest"
	"github.com/qiao-tx/qiao/tm"
)

func TestMain(m *testing.M) { leaks.VerifyTestMain(m) }

// testTimeout limits a wait, so that a hanging test fails.
const testTimeout = time.Minute

var databases = map[string]struct {
	driver string
	dsn    func(testing.TB) string
}{
	"MariaDB": {"mysql", testenv.MariaDB}, "MySQL": {"mysql", testenv.MySQL},
	"PostgreSQL": {"pgx", testenv.PostgreSQL}, "SQLite": {"sqlite", testenv.SQLite},
}

// testDatabase is a database with an outbox.
type testDatabase struct {
	driver, dsn string
	plain       *sql.DB
	out         *outbox.Outbox
}

func newTestDatabase(t *testing.T, driver, dsn string) *testDatabase {
	t.Helper()
	p := &testDatabase{driver: driver, dsn: dsn}
	var err error
	p.plain, err = sql.Open(driver, dsn)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, p.plain.Close()) })
	_, err = outbox.Open(t.Context(), p.plain, driver)
	require.ErrorContains(t, err, "with qiao ", "it tells how to create what is missing")
	dialect, err := datasource.DialectOf(driver)
	require.NoError(t, err)
	require.NoError(t, datasource.CreateUndoTable(t.Context(), p.plain, dialect))
	for range 2 { // the second call must accept the existing tables
		require.NoError(t, outbox.CreateTables(t.Context(), p.plain, driver))
	}
	p.out, err = outbox.Open(t.Context(), p.plain, driver)
	require.NoError(t, err)
	return p
}

// relay starts a relay that calls take for each message. Messages for which take returns nil go to the returned
// channel.
func (p *testDatabase) relay(t *testing.T, take func(outbox.Message) error) <-chan outbox.Message {
	t.Helper()
	sent := make(chan outbox.Message, 100)
	relay, err := outbox.StartRelay(p.out, outbox.RelayConfig{Poll: 5 * time.Millisecond, Attempts: 1, Logger: slog.New(slog.NewTextHandler(t.Output(), nil)), Send: func(_ context.Context, messages []outbox.Message) error {
		for _, m := range messages {
			if err := take(m); err != nil {
				return err
			}
			sent <- m
		}
		return nil
	}})
	require.NoError(t, err)
	t.Cleanup(relay.Close)
	return sent
}

func acceptAll(outbox.Message) error { return nil }

func next(t *testing.T, sent <-chan outbox.Message) outbox.Message {
	t.Helper()
	select {
	case m := <-sent:
		return m
	case <-time.After(testTimeout):
		require.Fail(t, "no message comes")
		return outbox.Message{}
	}
}

// A message is sent only after its global transaction has committed; the local commit is not enough. It is never sent
// after a rollback.
func TestMessagesWaitForTheGlobalTransaction(t *testing.T) {
	coordinator := servertest.Start(t)
	c, err := client.Open(t.Context(), client.Config{Addresses: []string{coordinator}, ApplicationID: "outbox"})
	require.NoError(t, err)
	t.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.Background(), testTimeout)
		defer cancel()
		require.NoError(t, c.Close(ctx))
	})
	for name, on := range databases {
		t.Run(name, func(t *testing.T) {
			p := newTestDatabase(t, on.driver, on.dsn(t))
			db, err := datasource.Open(t.Context(), c.RM(), datasource.Config{Driver: p.driver, DSN: p.dsn})
			require.NoError(t, err)
			t.Cleanup(func() { require.NoError(t, db.Close()) })
			sent := p.relay(t, acceptAll)
			errStop := errors.New("stop")

			order := func(id string, outcome error) error {
				return c.TM().Run(t.Context(), tm.Options{Name: "order", Timeout: 5 * testTimeout}, func(ctx context.Context) error {
					require.ErrorIs(t, p.out.Put(ctx, p.plain, outbox.Message{Topic: "orders"}), outbox.ErrTakesNoPart)
					tx, err := db.BeginTx(ctx, nil)
					require.NoError(t, err)
					require.NoError(t, p.out.Put(ctx, tx, outbox.Message{ID: id, Topic: "orders", Key: "7", Headers: map[string]string{"kind": "new '?'"}, Body: []byte{0, 0xff}}))
					// A statement belongs to the global transaction of its local transaction, even if its own context
					// has no XID.
					require.NoError(t, p.out.Put(t.Context(), tx, outbox.Message{ID: id + "-more", Topic: "orders"}, outbox.Message{ID: id + "-last", Topic: "orders"}))
					require.NoError(t, tx.Commit())

					// Show that the relay has seen these messages: it sends a later message that is outside the global
					// transaction.
					require.NoError(t, p.out.Put(t.Context(), p.plain, outbox.Message{ID: "outside", Topic: "orders"}))
					assert.Equal(t, "outside", next(t, sent).ID)
					var backlog outbox.Backlog
					require.Eventually(t, func() bool {
						var err error
						backlog, err = p.out.Backlog(ctx)
						return assert.NoError(t, err) && backlog.Waiting == 3
					}, testTimeout, 5*time.Millisecond)
					assert.WithinDuration(t, time.Now(), backlog.Oldest, testTimeout)
					return outcome
				})
			}
			require.ErrorIs(t, order("never", errStop), errStop)
			require.NoError(t, order("first", nil))
			m := next(t, sent)
			assert.Equal(t, "first", m.ID)
			assert.Equal(t, "7", m.Key)
			assert.Equal(t, []byte{0, 0xff}, m.Body)
			assert.Equal(t, map[string]string{"kind": "new '?'"}, m.Headers)
			assert.Contains(t, m.XID, coordinator)
			assert.Equal(t, "first-more", next(t, sent).ID)
			assert.Equal(t, "first-last", next(t, sent).ID)
		})
	}
}

// A message that the broker does not accept is set aside. It blocks the later messages with its key, until an operator
// retries or discards it.
func TestPoisonIsSetAside(t *testing.T) {
	p := newTestDatabase(t, "sqlite", testenv.SQLite(t))
	put := func(id, key string) {
		require.NoError(t, p.out.Put(t.Context(), p.plain, outbox.Message{ID: id, Topic: "t", Key: key}))
	}
	put("huge", "a")
	put("odd", "b")
	put("after huge", "a")
	put("after odd", "b")
	sent := p.relay(t, func(m outbox.Message) error {
		switch m.ID {
		case "huge":
			return errors.Join(outbox.ErrRefused, errors.New("too large"))
		case "odd":
			panic("cannot encode this")
		}
		return nil
	})
	// A failure of the message "odd" counts as an attempt only if other messages are being sent.
	var aside []outbox.Aside
	for len(aside) < 2 {
		put("other", "")
		require.Equal(t, "other", next(t, sent).ID)
		var err error
		aside, err = p.out.SetAside(t.Context(), 10)
		require.NoError(t, err)
	}
	assert.Equal(t, "huge", aside[0].ID)
	assert.Contains(t, aside[0].LastError, "too large")
	assert.Equal(t, "odd", aside[1].ID)
	assert.Equal(t, 1, aside[1].Attempts)
	assert.Contains(t, aside[1].LastError, "cannot encode this")

	n, err := p.out.Discard(t.Context(), "huge", "after odd")
	require.NoError(t, err)
	assert.EqualValues(t, 1, n, "only what was set aside")
	assert.Equal(t, "after huge", next(t, sent).ID)
	n, err = p.out.Retry(t.Context(), "odd")
	require.NoError(t, err)
	assert.EqualValues(t, 1, n)
	aside, err = p.out.SetAside(t.Context(), 10)
	require.NoError(t, err)
	assert.Empty(t, aside)
}

// A service without the SDK may write rows to the outbox. A row that is not a valid message is set aside, and blocks no
// other message.
func TestARowThatIsNoMessage(t *testing.T) {
	p := newTestDatabase(t, "sqlite", testenv.SQLite(t))
	for _, id := range []string{"first", "second"} {
		_, err := p.plain.ExecContext(t.Context(), "INSERT INTO qiao_outbox (message_id, xid, topic, ordering_key, headers, body, created) "+
			`VALUES (?, '', 't', '', '{"retries": 3}', x'00', 0)`, id)
		require.NoError(t, err)
		require.NoError(t, p.out.Put(t.Context(), p.plain, outbox.Message{ID: "after " + id, Topic: "t"}))
	}
	sent := p.relay(t, acceptAll)
	assert.Equal(t, "after first", next(t, sent).ID)
	assert.Equal(t, "after second", next(t, sent).ID)
	aside, err := p.out.SetAside(t.Context(), 10)
	require.NoError(t, err)
	require.Len(t, aside, 2)
	assert.Equal(t, "first", aside[0].ID)
	assert.Contains(t, aside[0].LastError, "no JSON object of texts")
}

// After a restart, MySQL 5.7 can give a new message the row ID of a message that another relay has deleted. The new
// message must be sent too.
func TestAnIDThatComesAgain(t *testing.T) {
	p := newTestDatabase(t, "sqlite", testenv.SQLite(t))
	put := func(id string) {
		require.NoError(t, p.out.Put(t.Context(), p.plain, outbox.Message{ID: id, Topic: "t"}))
	}
	put("old")
	sent := p.relay(t, func(m outbox.Message) error {
		if m.ID == "old" {
			_, err := p.plain.ExecContext(t.Context(), "DELETE FROM qiao_outbox; DELETE FROM sqlite_sequence")
			assert.NoError(t, err)
			put("new")
		}
		return nil
	})
	assert.Equal(t, "old", next(t, sent).ID)
	assert.Equal(t, "new", next(t, sent).ID)
}

// Send may modify its slice. If it filters the slice in place, all messages must still be deleted, so that none is sent
// again.
func TestSendMayChangeItsMessages(t *testing.T) {
	p := newTestDatabase(t, "sqlite", testenv.SQLite(t))
	require.NoError(t, p.out.Put(t.Context(), p.plain, outbox.Message{Topic: "old"}, outbox.Message{Topic: "new"}))
	sent := make(chan struct{}, 1)
	r, err := outbox.StartRelay(p.out, outbox.RelayConfig{Send: func(_ context.Context, m []outbox.Message) error {
		_ = slices.DeleteFunc(m, func(m outbox.Message) bool { return m.Topic == "old" })
		sent <- struct{}{}
		return nil
	}})
	require.NoError(t, err)
	<-sent
	r.Close()
	backlog, err := p.out.Backlog(t.Context())
	require.NoError(t, err)
	assert.Zero(t, backlog)
}

// SQLite allows at most 32,766 values in a statement, so this test uses more messages than that.
func TestALargeBatch(t *testing.T) {
	p := newTestDatabase(t, "sqlite", testenv.SQLite(t))
	const n = 32_800
	tx, err := p.plain.BeginTx(t.Context(), nil)
	require.NoError(t, err)
	messages := make([]outbox.Message, n)
	for i := range messages {
		messages[i].Topic = "t"
	}
	require.NoError(t, p.out.Put(t.Context(), tx, messages...))
	require.NoError(t, tx.Commit())
	sent := make(chan int, 1)
	r, err := outbox.StartRelay(p.out, outbox.RelayConfig{Batch: n, Send: func(_ context.Context, m []outbox.Message) error {
		sent <- len(m)
		return nil
	}})
	require.NoError(t, err)
	for all := 0; all < n; {
		select {
		case some := <-sent:
			all += some
		case <-time.After(time.Minute):
			t.Fatalf("%d of %d messages were sent", all, n)
		}
	}
	r.Close()
	var left int
	require.NoError(t, p.plain.QueryRowContext(t.Context(), "SELECT COUNT(*) FROM qiao_outbox").Scan(&left))
	assert.Zero(t, left)
}

// Put rejects text that the database would truncate or alter, before it writes any message.
func TestPutRefuses(t *testing.T) {
	p := newTestDatabase(t, "sqlite", testenv.SQLite(t))
	for _, m := range []outbox.Message{
		{}, {Topic: strings.Repeat("ä", 256)}, {Topic: "t", ID: strings.Repeat("x", 65)}, {Topic: "t", Key: "\xff"},
		{Topic: "t", Headers: map[string]string{"a": "b\x00"}}, {Topic: "t", Headers: map[string]string{"\xfe": "b"}},
	} {
		many := slices.Repeat([]outbox.Message{{Topic: "t"}}, 120)
		require.ErrorContains(t, p.out.Put(t.Context(), p.plain, append(many, m)...), "it")
	}
	backlog, err := p.out.Backlog(t.Context())
	require.NoError(t, err)
	require.Zero(t, backlog)
	_, err = outbox.Open(t.Context(), p.plain, "oracle")
	require.ErrorContains(t, err, "want mysql, pgx or sqlite")
	_, err = outbox.StartRelay(p.out, outbox.RelayConfig{})
	require.ErrorContains(t, err, "Send is missing")
}

// If the database is busy or unreachable, Open must report that error, and not claim that tables are missing.
func TestOpenNamesTheTroubleOfTheDatabase(t *testing.T) {
	dsn := "file:" + filepath.Join(t.TempDir(), "outbox.db")
	newTestDatabase(t, "sqlite", dsn)
	holder, err := sql.Open("sqlite", dsn+"?_txlock=exclusive")
	require.NoError(t, err)
	defer func() { require.NoError(t, holder.Close()) }()
	tx, err := holder.BeginTx(t.Context(), nil)
	require.NoError(t, err)
	defer func() { require.NoError(t, tx.Rollback()) }()
	busy, err := sql.Open("sqlite", dsn)
	require.NoError(t, err)
	defer func() { require.NoError(t, busy.Close()) }()
	_, err = outbox.Open(t.Context(), busy, "sqlite")
	require.ErrorContains(t, err, "database is locked")
	require.NotContains(t, err.Error(), "create")
}
