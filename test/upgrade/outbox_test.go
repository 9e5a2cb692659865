package upgrade

import (
	"context"
	"database/sql"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/datasource"
	"github.com/qiao-tx/qiao/outbox"
)

// A message that an earlier release left in the outbox must be sent. A message that its inbox had applied must not be
// applied again.
func TestOutboxesAreRelayed(t *testing.T) {
	const file = "outbox.db"
	want := outbox.Message{ID: "m1", Topic: "orders", Key: "帽子", Headers: map[string]string{"tenant": "acme"}, Body: []byte{0, 0xff}}
	apply := func(t *testing.T, db *sql.DB) bool {
		inbox, err := outbox.OpenInbox(t.Context(), db, "sqlite", "points")
		require.NoError(t, err)
		applied, err := inbox.Apply(t.Context(), "m0", func(*sql.Tx) error { return nil })
		require.NoError(t, err)
		return applied
	}
	eachSample(t, file, func(t *testing.T, dir string, snapshot func()) {
		db := openSQLite(t, dir, file)
		require.NoError(t, datasource.CreateUndoTable(t.Context(), db, datasource.SQLite))
		require.NoError(t, outbox.CreateTables(t.Context(), db, "sqlite"))
		require.NoError(t, outbox.CreateInboxTable(t.Context(), db, "sqlite"))
		out, err := outbox.Open(t.Context(), db, "sqlite")
		require.NoError(t, err)
		require.NoError(t, out.Put(t.Context(), db, want))
		require.True(t, apply(t, db))
		snapshot()
	}, func(t *testing.T, dir string) {
		db := openSQLite(t, dir, file)
		require.False(t, apply(t, db))
		out, err := outbox.Open(t.Context(), db, "sqlite")
		require.NoError(t, err)
		sent := make(chan []outbox.Message, 1)
		relay, err := outbox.StartRelay(out, outbox.RelayConfig{Send: func(_ context.Context, messages []outbox.Message) error {
			sent <- messages
			return nil
		}})
		require.NoError(t, err)
		defer relay.Close()
		got := <-sent
		require.Len(t, got, 1)
		want.Created = got[0].Created
		require.Equal(t, want, got[0])
	})
}

// A release has left a delayed message, which has since become due, and a dead letter. The first must be sent, and the
// second must wait until it is retried.
func TestDelayedMessagesAndDeadLettersAreKept(t *testing.T) {
	const file = "outbox-delayed.db"
	eachSample(t, file, func(t *testing.T, dir string, snapshot func()) {
		synctest.Test(t, func(t *testing.T) { // The clock starts in the year 2000, so the due time has passed for every reader.
			db := openSQLite(t, dir, file)
			require.NoError(t, datasource.CreateUndoTable(t.Context(), db, datasource.SQLite))
			require.NoError(t, outbox.CreateTables(t.Context(), db, "sqlite"))
			require.NoError(t, outbox.CreateDelayedTables(t.Context(), db, "sqlite"))
			out, err := outbox.Open(t.Context(), db, "sqlite")
			require.NoError(t, err)
			require.NoError(t, out.Put(t.Context(), db,
				outbox.Message{ID: "delayed", Topic: "orders", Body: []byte("later"), Due: time.Now().Add(time.Hour)},
				outbox.Message{ID: "dead", Topic: "orders", Body: []byte("too large")}))
			relay, err := outbox.StartRelay(out, outbox.RelayConfig{Send: func(context.Context, []outbox.Message) error { return outbox.ErrRefused }})
			require.NoError(t, err)
			time.Sleep(time.Minute)
			relay.Close()
		})
		snapshot()
	}, func(t *testing.T, dir string) {
		out, err := outbox.Open(t.Context(), openSQLite(t, dir, file), "sqlite")
		require.NoError(t, err)
		sent := make(chan string, 2)
		relay, err := outbox.StartRelay(out, outbox.RelayConfig{Send: func(_ context.Context, messages []outbox.Message) error {
			for _, m := range messages {
				sent <- m.ID + ": " + string(m.Body)
			}
			return nil
		}})
		require.NoError(t, err)
		defer relay.Close()
		require.Equal(t, "delayed: later", <-sent)
		retried, err := out.Retry(t.Context(), "dead")
		require.NoError(t, err)
		require.EqualValues(t, 1, retried)
		require.Equal(t, "dead: too large", <-sent)
	})
}
