package outbox

import (
	"context"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/internal/testing/testenv"
)

// No statement of the relay may wait for an uncommitted row, because its round would then fail. The test uses several
// table sizes, because the query plans depend on the size.
func TestAnOpenLocalTransactionStopsNothing(t *testing.T) {
	onServers(t, func(g *rig) {
		g.relay.cfg.Batch, g.relay.minSnapshotRows = 2000, 2000
		for _, n := range []int{1, 2, 3, 20, 100, 1200} {
			g.clear()
			before, after := g.begin(), g.begin()
			g.putGlobal(before)
			g.fill(n, func(int) Message { return Message{Topic: "t"} })
			require.NoError(g, g.Put(g.Context(), after, Message{Topic: "t"}))
			g.relay.batchSize = n
			g.await(n)
			require.Zero(g, g.number("SELECT COUNT(*) FROM qiao_outbox"))

			g.failBad(ErrRefused, 0)
			g.put(Message{ID: "a", Topic: "bad"}, Message{ID: "b", Topic: "bad"}, Message{ID: "c", Topic: "bad"})
			for _, settle := range []func(context.Context, ...string) (int64, error){g.Retry, g.Discard} {
				g.idle(time.Second)
				settled, err := settle(g.Context(), "a", "b", "c")
				require.NoError(g, err)
				require.EqualValues(g, 3, settled)
			}
			require.NoError(g, before.Rollback())
			require.NoError(g, after.Commit())
			g.await(n + 1)
		}
	})
}

func TestSafeUpdateMode(t *testing.T) {
	for _, dsn := range []string{testenv.MariaDB(t), testenv.MySQL(t)} {
		g := newRig(t, "mysql", testenv.WithParameters(dsn, "sql_safe_updates=1"))
		g.fill(15, func(int) Message { return Message{Topic: "t"} })
		g.await(15)
		require.Zero(t, g.number("SELECT COUNT(*) FROM qiao_outbox"))
	}
}

func TestALateCommitIsSentAndNotOvertaken(t *testing.T) {
	onServers(t, func(g *rig) {
		first, second := g.begin(), g.begin()
		require.NoError(g, g.Put(g.Context(), first, Message{ID: "1", Topic: "t"}))
		require.NoError(g, g.Put(g.Context(), second, Message{ID: "2", Topic: "t", Key: "k"}))
		obstacles["an open transaction"](g, 1500)
		g.idle(time.Second)
		require.NoError(g, first.Commit())
		g.await(1)
		require.NoError(g, second.Commit())
		g.put(Message{ID: "3", Topic: "t", Key: "k"})
		g.await(3)
		require.Equal(g, []string{"1", "2", "3"}, g.sent)
	})
}

func TestASnapshotThatIsOutOfDate(t *testing.T) {
	g := sqliteRig(t)
	g.relay.batchSize = 1
	g.put(Message{ID: "1", Topic: "t"}, Message{ID: "2", Topic: "t"})
	g.await(1)
	g.exec(g.pool.DB, "DELETE FROM qiao_outbox; UPDATE sqlite_sequence SET seq = 1")
	g.putGlobal(g.pool.DB) // reuses the row ID of the second message
	g.idle(time.Second)
	require.Equal(t, []string{"1"}, g.sent)
}

// start runs a relay with the default settings.
func (g *rig) start(send func(context.Context, []Message) error) *Relay {
	r, err := StartRelay(g.Outbox, RelayConfig{Send: send, Logger: slog.New(slog.DiscardHandler)})
	require.NoError(g, err)
	g.Cleanup(r.Close)
	return r
}

func (g *rig) leased() bool {
	return g.number("SELECT COUNT(*) FROM qiao_outbox_relay WHERE owner <> ''") == 1
}

// inBubble runs a test on a fake clock, with one connection so that SQLite never waits for a lock.
func inBubble(t *testing.T, name string, test func(*rig)) {
	t.Run(name, func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			g := sqliteRig(t)
			g.pool.DB.SetMaxOpenConns(1)
			test(g)
		})
	})
}

func sleep(ctx context.Context, d time.Duration) error {
	select {
	case <-ctx.Done():
		return ctx.Err()
	case <-time.After(d):
		return nil
	}
}

func TestASlowBrokerCausesNoDuplicates(t *testing.T) {
	for _, each := range []time.Duration{120 * time.Millisecond, time.Second, 3 * time.Second} {
		inBubble(t, fmt.Sprint(each), func(g *rig) {
			g.fill(300, func(int) Message { return Message{Topic: "t"} })
			var delivered atomic.Int64
			for range 2 {
				g.start(func(ctx context.Context, messages []Message) error {
					for range messages {
						if err := sleep(ctx, each); err != nil {
							return err
						}
						delivered.Add(1)
					}
					return nil
				})
			}
			time.Sleep(310 * each)
			require.EqualValues(g, 300, delivered.Load())
			require.Zero(g, g.number("SELECT COUNT(*) FROM qiao_outbox"))
		})
	}
}

// startSending starts a relay with ten messages, and returns it as soon as it has called send.
func (g *rig) startSending(send func(context.Context) error) *Relay {
	g.fill(10, func(int) Message { return Message{Topic: "t"} })
	called := make(chan struct{})
	signal := sync.OnceFunc(func() { close(called) })
	r := g.start(func(ctx context.Context, _ []Message) error {
		signal()
		return send(ctx)
	})
	<-called
	return r
}

func TestRenewalEnds(t *testing.T) {
	inBubble(t, "when Send hangs", func(g *rig) {
		g.startSending(func(context.Context) error { return sleep(g.Context(), time.Hour) })
		g.start(g.send)
		time.Sleep(time.Minute + 16*time.Second)
		require.Zero(g, g.number("SELECT COUNT(*) FROM qiao_outbox"), "the other relay has taken over")
	})
	inBubble(t, "when the database hangs", func(g *rig) {
		ended := make(chan error, 10)
		began := time.Now()
		r := g.startSending(func(ctx context.Context) error { ended <- sleep(ctx, time.Hour); return nil })
		tx := g.begin()
		require.Error(g, <-ended)
		require.Equal(g, r.cfg.Lease, time.Since(began))
		require.NoError(g, tx.Rollback())
	})
}

func TestStoppingDuringSend(t *testing.T) {
	heeds := func(ctx context.Context) error { return sleep(ctx, 30*time.Second) }
	ignores := func(context.Context) error { return heeds(context.Background()) }
	for name, c := range map[string]struct {
		send         func(context.Context) error
		limit, takes time.Duration // if limit is zero, the test calls Close instead of Shutdown
		left         int
		leased       bool
	}{
		"Close cancels":     {send: heeds, takes: 10 * time.Second, left: 10},
		"Close waits":       {send: ignores, takes: 30 * time.Second},
		"Shutdown waits":    {send: heeds, limit: time.Minute, takes: 30 * time.Second},
		"Shutdown cancels":  {send: heeds, limit: time.Second, takes: time.Second, left: 10},
		"Shutdown gives up": {send: ignores, limit: time.Second, takes: 2 * time.Second, left: 10, leased: true},
	} {
		inBubble(t, name, func(g *rig) {
			r := g.startSending(c.send)
			began := time.Now()
			if c.limit == 0 {
				r.Close()
			} else {
				ctx, cancel := context.WithTimeout(g.Context(), c.limit)
				defer cancel()
				err := r.Shutdown(ctx)
				require.ErrorIs(g, err, ctx.Err())
			}
			require.Equal(g, c.takes, time.Since(began))
			require.Equal(g, c.left, g.number("SELECT COUNT(*) FROM qiao_outbox"))
			require.Equal(g, c.leased, g.leased())
			<-r.stopped
			require.False(g, g.leased())
		})
	}
	inBubble(t, "the database hangs", func(g *rig) {
		r := g.startSending(func(ctx context.Context) error { return sleep(ctx, time.Second) })
		began := time.Now()
		tx := g.begin()
		r.Close()
		require.Equal(g, time.Second+closeTimeout+abortTimeout, time.Since(began))
		require.NoError(g, tx.Rollback())
	})
}

func TestCloseWhileTheTableIsLocked(t *testing.T) {
	onServers(t, func(g *rig) {
		lock := "LOCK TABLE qiao_outbox"
		waiting := "pg_locks WHERE NOT granted AND relation = 'qiao_outbox'::regclass"
		tx := g.begin()
		defer func() { require.NoError(g, tx.Rollback()) }()
		if g.driver == "mysql" {
			lock = lock + " WRITE"
			waiting = "information_schema.processlist WHERE db = DATABASE() AND state LIKE 'Waiting for table%'"
			defer g.exec(tx, "UNLOCK TABLES")
		}
		g.exec(tx, lock)
		r := g.start(g.send)
		require.Eventually(g, func() bool { return g.number("SELECT COUNT(*) FROM "+waiting) > 0 }, time.Minute, 5*time.Millisecond)
		began := time.Now()
		r.Close()
		require.Less(g, time.Since(began), databaseTimeout/2)
		require.False(g, g.leased())
	})
}
