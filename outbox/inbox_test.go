package outbox_test

import (
	"context"
	"database/sql"
	"errors"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/client"
	"github.com/qiao-tx/qiao/datasource"
	"github.com/qiao-tx/qiao/outbox"
	"github.com/qiao-tx/qiao/server/servertest"
	"github.com/qiao-tx/qiao/tm"
)

func onEachInbox(t *testing.T, test func(t *testing.T, p *testDatabase)) {
	for name, on := range databases {
		t.Run(name, func(t *testing.T) {
			p := newTestDatabase(t, on.driver, on.dsn(t))
			_, err := outbox.OpenInbox(t.Context(), p.plain, p.driver, "points")
			require.ErrorContains(t, err, "qiao inbox-table")
			require.NoError(t, outbox.CreateInboxTable(t.Context(), p.plain, p.driver))
			test(t, p)
		})
	}
}

func TestAnInboxAppliesEachMessageOnce(t *testing.T) {
	onEachInbox(t, func(t *testing.T, p *testDatabase) {
		ctx, long := t.Context(), strings.Repeat("长", 300)
		ids := []string{"a", "A", "a ", "\xff", "\x00", long + "1", long + "2"}
		work := func(tx *sql.Tx) error { return p.out.Put(ctx, tx, outbox.Message{Topic: "t"}) }
		var box *outbox.Inbox
		var applied atomic.Int64
		for _, consumer := range []string{"points", "Points"} {
			var err error
			box, err = outbox.OpenInbox(ctx, p.plain, p.driver, consumer)
			require.NoError(t, err)
			_, err = box.Apply(ctx, "a", func(tx *sql.Tx) error {
				require.NoError(t, work(tx))
				_, err := tx.Exec("INSERT INTO qiao_outbox_relay (id, owner, beat) VALUES (1, '', 0)")
				return err
			})
			require.Error(t, err, "a duplicate key in the work is no repeated message")
			var deliveries sync.WaitGroup
			for i := range 3 * len(ids) {
				deliveries.Go(func() {
					if first, err := box.Apply(ctx, ids[i/3], work); assert.NoError(t, err) && first {
						applied.Add(1)
					}
				})
			}
			deliveries.Wait()
		}
		_, err := box.Apply(ctx, "", work)
		require.ErrorContains(t, err, "no id")
		backlog, err := p.out.Backlog(ctx)
		require.NoError(t, err)
		require.Equal(t, 2*len(ids), backlog.Waiting)
		require.EqualValues(t, 2*len(ids), applied.Load())

		for keep, want := range map[time.Duration]int{time.Hour: 0, -time.Hour: len(ids)} {
			deleted, err := box.Clean(ctx, keep)
			require.NoError(t, err)
			require.EqualValues(t, want, deleted)
		}
	})
}

func TestInboxAndDelayedMessagesRollBackWithTheGlobalTransaction(t *testing.T) {
	coordinator := servertest.Start(t)
	onEachInbox(t, func(t *testing.T, p *testDatabase) {
		c, err := client.Open(t.Context(), client.Config{Addresses: []string{coordinator}, ApplicationID: "inbox"})
		require.NoError(t, err)
		db, err := datasource.Open(t.Context(), c.RM(), datasource.Config{Driver: p.driver, DSN: p.dsn, LockWait: 100 * time.Millisecond})
		require.NoError(t, err)
		defer db.Close()
		defer c.Close(t.Context())
		box, err := outbox.OpenInbox(t.Context(), db, p.driver, "points")
		require.NoError(t, err)
		consume := func(reply string, then func(applied bool) error) error {
			return c.TM().Run(t.Context(), tm.Options{Name: "consume", Timeout: 5 * testTimeout}, func(ctx context.Context) error {
				applied, err := box.Apply(ctx, "m", func(tx *sql.Tx) error {
					return p.out.Put(ctx, tx, outbox.Message{ID: reply, Topic: "t", Due: time.Now()})
				})
				if err != nil {
					return err
				}
				return then(applied)
			})
		}
		expect := func(want bool) func(bool) error {
			return func(applied bool) error { assert.Equal(t, want, applied); return nil }
		}
		require.ErrorContains(t, consume("no table", expect(false)), "--delayed")
		require.NoError(t, outbox.CreateDelayedTables(t.Context(), p.plain, p.driver))
		sent := p.relay(t, acceptAll)
		errStop := errors.New("stop")
		require.ErrorIs(t, consume("never", func(bool) error {
			assert.ErrorIs(t, consume("meanwhile", expect(false)), tm.ErrLockConflict, "it must not be acknowledged yet")
			_, err := box.Apply(t.Context(), "m", nil)
			assert.ErrorIs(t, err, tm.ErrLockConflict, "nor outside of a global transaction")
			return errStop
		}), errStop)
		require.NoError(t, consume("once", expect(true)))
		require.NoError(t, consume("twice", expect(false)))
		require.Equal(t, "once", next(t, sent).ID)
	})
}
