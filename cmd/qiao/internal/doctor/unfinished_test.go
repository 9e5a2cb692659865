package doctor

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/datasource"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/internal/testing/bubble"
	"github.com/qiao-tx/qiao/outbox"
	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/rm/tcc"
	"github.com/qiao-tx/qiao/saga"
	"github.com/qiao-tx/qiao/saga/sagalog"
	"github.com/qiao-tx/qiao/server/operator"
	"github.com/qiao-tx/qiao/tm"
)

var quiet = slog.New(slog.DiscardHandler)

// check runs doctor, and returns the findings of one check as "verdict: text".
func check(t *testing.T, s *bubble.Server, dsn, name string) (found []string) {
	cfg := Config{
		Server: bubble.Address, Client: s.Operator(), Driver: "sqlite", DSN: dsn,
		Connect: func(string) (*operator.Client, error) { return s.Operator(), nil },
	}
	for _, f := range Run(t.Context(), cfg) {
		verdict := "ok"
		if !f.OK {
			verdict = "problem"
		} else if f.Remedy != "" {
			verdict = "note"
		}
		if f.Check == name {
			found = append(found, verdict+": "+f.Found)
		}
	}
	return found
}

func requireOne(t *testing.T, pattern string, found []string) {
	t.Helper()
	require.Len(t, found, 1)
	require.Regexp(t, pattern, found[0])
}

var failingPayment = tcc.Action[int]{
	Name:    "pay",
	Try:     func(context.Context, int) error { return nil },
	Confirm: func(context.Context, int) error { return errors.New("the ledger is closed") },
	Cancel:  func(context.Context, int) error { return nil },
}

func TestFailingPhaseTwoHasItsAgeAndReason(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := bubble.NewServer(t)
		c := s.Client("shop")
		pay, err := tcc.Register(t.Context(), c.RM(), failingPayment)
		require.NoError(t, err)
		_ = c.TM().Run(t.Context(), tm.Options{Name: "order"}, func(ctx context.Context) error { return pay.Try(ctx, 1) })
		time.Sleep(6 * time.Minute)
		s.Stop()
		s.Start()
		time.Sleep(time.Minute)
		requireOne(t, `^problem: pay .* begun 7m.*the ledger is closed`, check(t, s, "", "services"))
	})
}

// shop is a replica with five sagas that wait for the signal "paid".
type shop struct {
	releaseFails atomic.Bool
	pool         *bubble.Pool
	engine       *saga.Engine
	ids          []string
	stop         func()
}

// startShop starts a replica and its sagas. The first failedAttempts attempts of the sagas' step fail, and the
// coordinator retries the affected sagas.
func startShop(t *testing.T, s *bubble.Server, dsn string, failedAttempts int32) *shop {
	pool := bubble.OpenPool(t, dsn)
	require.NoError(t, sagalog.CreateTables(t.Context(), pool.DB))
	store, err := sagalog.OpenSQL(t.Context(), sagalog.Config{DB: pool.DB, Node: "a"})
	require.NoError(t, err)
	engine, err := saga.Open(t.Context(), saga.Config{Store: store, Coordinator: s.Client("shop").Saga(), Logger: quiet})
	require.NoError(t, err)
	r := &shop{pool: pool, engine: engine, stop: sync.OnceFunc(func() {
		pool.Heal()
		require.NoError(t, errors.Join(engine.Close(context.Background()), store.Close()))
	})}
	t.Cleanup(r.stop)
	var attempts atomic.Int32
	reserve := func(context.Context) (int, error) {
		if attempts.Add(1) <= failedAttempts {
			return 0, errors.New("503 Service Unavailable")
		}
		return 1, nil
	}
	release := func(context.Context, int) error {
		if r.releaseFails.Load() {
			return errors.New("503 Service Unavailable")
		}
		return nil
	}
	order := saga.Code("order", "1", func(c *saga.Context, _ int) (int, error) {
		if _, err := saga.Step(c, "reserve", reserve, release); err != nil {
			return 0, saga.Halt(err)
		}
		return saga.Await[int](c, "paid", 24*time.Hour)
	})
	order.Timeout = 48 * time.Hour
	require.NoError(t, engine.Register(t.Context(), order))
	for i := range 5 {
		started, err := order.Start(t.Context(), engine, i, saga.StartOptions{})
		require.NoError(t, err)
		r.ids = append(r.ids, started.ID)
	}
	return r
}

// A saga that was resumed by a retried commit keeps the status CommitRetrying at the coordinator for as long as it
// waits. Doctor must not report it as stuck.
func TestResumedSagasThatWaitAreNoProblem(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := bubble.NewServer(t)
		dsn := bubble.NewDatabase(t)
		r := startShop(t, s, dsn, 5)
		time.Sleep(10 * time.Minute)
		details, err := s.Operator().Transaction(t.Context(), r.ids[0])
		require.NoError(t, err)
		require.Equal(t, "CommitRetrying", details.Status)
		require.Empty(t, check(t, s, "", "services"))
		requireOne(t, `^ok: 5 are open`, check(t, s, "", "transactions"))

		pay, err := tcc.Register(t.Context(), s.Client("payments").RM(), failingPayment)
		require.NoError(t, err)
		_ = s.Client("orders").TM().Run(t.Context(), tm.Options{Name: "order"}, func(ctx context.Context) error { return pay.Try(ctx, 1) })
		time.Sleep(time.Minute)
		requireOne(t, `^problem: pay `, check(t, s, "", "services"))
		require.Empty(t, check(t, s, "", "transactions"), "the sagas are not counted beside a real problem")
	})
}

func TestSagasOfALog(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := bubble.NewServer(t)
		dsn := bubble.NewDatabase(t)
		require.Empty(t, check(t, s, dsn, "saga log"), "there is none")
		r := startShop(t, s, dsn, 0)
		time.Sleep(6 * time.Minute)
		requireOne(t, `^ok`, check(t, s, dsn, "saga log"))

		s.Stop()
		require.NoError(t, r.engine.Signal(t.Context(), r.ids[0], "paid", 1, saga.SignalOptions{}))
		time.Sleep(6 * time.Minute)
		requireOne(t, `^note: sagas whose end the coordinator has not learned: 1;`, check(t, s, dsn, "saga log"))
		s.Start()
		time.Sleep(2 * time.Minute)

		r.stop()
		time.Sleep(time.Minute)
		requireOne(t, `^ok`, check(t, s, dsn, "saga log")) // a short absence is normal during a deployment
		time.Sleep(5 * time.Minute)
		requireOne(t, `^problem: sagas that no replica runs: 4, some of them for 6m`, check(t, s, dsn, "saga log"))
	})
}

// The coordinator does not know about a compensation that fails after the saga has succeeded, because the global
// transaction has already ended. The saga engine retries the compensation by itself.
func TestAFailedCompensationAfterASuccess(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := bubble.NewServer(t)
		dsn := bubble.NewDatabase(t)
		r := startShop(t, s, dsn, 0)
		id := r.ids[0]
		require.NoError(t, r.engine.Signal(t.Context(), id, "paid", 1, saga.SignalOptions{}))
		time.Sleep(time.Minute)
		r.releaseFails.Store(true)
		_, err := r.engine.Compensate(t.Context(), id, nil)
		require.ErrorAs(t, err, new(*saga.FailedError))
		time.Sleep(10 * time.Minute)
		synctest.Wait() // a retry may be due right now, and the saga counts as running until the retry has failed
		requireOne(t, `^note: sagas that are half undone: 1, such as `+id+`; being retried by the engines: 1$`, check(t, s, dsn, "saga log"))

		r.releaseFails.Store(false)
		time.Sleep(time.Minute)
		require.Contains(t, check(t, s, dsn, "saga log"), "note: undone sagas with signals that no undo covers: 1, such as "+id+" with the signal paid")
		_, err = r.engine.Settle(t.Context(), id)
		require.NoError(t, err)
		requireOne(t, `^ok`, check(t, s, dsn, "saga log"))
	})
}

func TestSagasWhoseLogIsDown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := bubble.NewServer(t)
		pool := startShop(t, s, bubble.NewDatabase(t), 0).pool
		time.Sleep(time.Second)
		pool.Fail("")
		require.Empty(t, check(t, s, "", "sagas"), "they are young")
		pool.Heal()
		time.Sleep(2 * time.Minute)
		require.Empty(t, check(t, s, "", "sagas"), "they only wait")
		pool.Fail("")
		requireOne(t, `^problem: shop cannot read 3 of the 3 .*the database is down`, check(t, s, "", "sagas"))
		pool.Hang()
		requireOne(t, `^problem: shop cannot read 3 of the 3 `, check(t, s, "", "sagas"))
	})
}

func TestMessagesOfAnOutbox(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, s, dsn := t.Context(), bubble.NewServer(t), bubble.NewDatabase(t)
		pool := bubble.OpenPool(t, dsn)
		require.NoError(t, datasource.CreateUndoTable(ctx, pool.DB, schema.SQLite))
		require.Empty(t, check(t, s, dsn, "outbox"), "there is none")
		require.NoError(t, outbox.CreateDelayedTables(ctx, pool.DB, "sqlite"))
		c := s.Client("shop")
		db, err := datasource.Open(ctx, c.RM(), datasource.Config{Driver: "sqlite", DSN: dsn, Log: quiet})
		require.NoError(t, err)
		defer db.Close()
		box, err := outbox.Open(ctx, db, "sqlite")
		require.NoError(t, err)

		require.NoError(t, box.Put(datasource.AllowLocal(ctx), db, outbox.Message{Topic: "reminders", Due: time.Now().Add(24 * time.Hour)}))
		err = c.TM().Run(ctx, tm.Options{Name: "slow", Timeout: time.Hour}, func(ctx context.Context) error {
			require.NoError(t, box.Put(ctx, db, outbox.Message{ID: "m1", Topic: "orders"}))
			requireOne(t, `^ok`, check(t, s, dsn, "outbox"))
			time.Sleep(6 * time.Minute)
			requireOne(t, `^note: .* may wait for its global transaction`, check(t, s, dsn, "outbox"))
			return nil
		})
		require.NoError(t, err)
		time.Sleep(6 * time.Minute)
		requireOne(t, `^problem: messages that are not sent: 1; the oldest has been due for`, check(t, s, dsn, "outbox"))

		relay, err := outbox.StartRelay(box, outbox.RelayConfig{Logger: quiet, Send: func(context.Context, []outbox.Message) error {
			return fmt.Errorf("%w: too large", outbox.ErrRefused)
		}})
		require.NoError(t, err)
		defer relay.Close()
		time.Sleep(20 * time.Second)
		requireOne(t, `^problem: messages that are set aside.*: 1; the oldest is m1 of the topic orders.*too large`, check(t, s, dsn, "outbox"))

		_, err = box.Discard(ctx, "m1")
		require.NoError(t, err)
		requireOne(t, `^ok`, check(t, s, dsn, "outbox"))
	})
}

func TestAMessageOfALostTransactionIsAProblem(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, s, dsn := t.Context(), bubble.NewServer(t), bubble.NewDatabase(t)
		pool := bubble.OpenPool(t, dsn)
		require.NoError(t, datasource.CreateUndoTable(ctx, pool.DB, schema.SQLite))
		require.NoError(t, outbox.CreateTables(ctx, pool.DB, "sqlite"))
		c := s.Client("shop")
		db, err := datasource.Open(ctx, c.RM(), datasource.Config{Driver: "sqlite", DSN: dsn, Log: quiet})
		require.NoError(t, err)
		defer db.Close()
		box, err := outbox.Open(ctx, db, "sqlite")
		require.NoError(t, err)
		tx, err := c.TM().Begin(ctx, tm.Options{Name: "order", Timeout: time.Hour})
		require.NoError(t, err)
		require.NoError(t, box.Put(xid.NewContext(ctx, tx.XID()), db, outbox.Message{Topic: "orders", Key: "7"}))
		require.NoError(t, box.Put(datasource.AllowLocal(ctx), db, outbox.Message{Topic: "orders", Key: "7"}))
		var sent atomic.Int64
		relay, err := outbox.StartRelay(box, outbox.RelayConfig{Logger: quiet, Send: func(_ context.Context, messages []outbox.Message) error {
			sent.Add(int64(len(messages)))
			return nil
		}})
		require.NoError(t, err)
		defer relay.Close()

		emptied := bubble.NewServer(t)
		time.Sleep(6 * time.Minute)
		require.Zero(t, sent.Load())
		requireOne(t, `^problem: messages of lost transactions.*: 1; .*`+tx.XID(), check(t, emptied, dsn, "outbox"))

		_, err = pool.DB.ExecContext(ctx, "DELETE FROM undo_log WHERE xid = ?", tx.XID()) // The operator keeps the transaction.
		require.NoError(t, err)
		time.Sleep(20 * time.Second)
		require.EqualValues(t, 2, sent.Load())
		requireOne(t, `^ok`, check(t, emptied, dsn, "outbox"))
	})
}

func TestWhatCannotBeReadIsANote(t *testing.T) {
	pool := bubble.OpenPool(t, bubble.NewDatabase(t))
	pool.Fail("")
	d := doctor{Config: Config{Driver: "sqlite"}}
	d.checkOutbox(t.Context(), pool.DB)
	d.checkSagaLog(t.Context(), pool.DB)
	require.Len(t, d.findings, 2)
	for _, f := range d.findings {
		require.True(t, f.OK)
		require.Contains(t, f.Found, "unknown")
	}
}
