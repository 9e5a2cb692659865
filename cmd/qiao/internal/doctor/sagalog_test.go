package doctor

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/internal/testing/bubble"
	"github.com/qiao-tx/qiao/saga"
	"github.com/qiao-tx/qiao/saga/sagalog"
)

func TestOrphansAreAProblemAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := bubble.NewServer(t)
		dsn := bubble.NewDatabase(t)
		r := startShop(t, s, dsn, 0)
		time.Sleep(time.Second)
		r.stop()
		_, err := r.pool.DB.Exec("DELETE FROM qiao_saga_owner WHERE machine_inst_id = ?", r.ids[0])
		require.NoError(t, err)
		requireOne(t, `^problem: running sagas that have no owner: 1$`, check(t, s, dsn, "saga log"))

		time.Sleep(6 * time.Minute)
		found := check(t, s, dsn, "saga log")
		require.Len(t, found, 2)
		require.Regexp(t, `^problem: sagas that no replica runs: 4,`, found[1], "the orphan is not counted twice")
	})
}

func TestAnOldOrphanDoesNotMakeADeploymentLookStuck(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := bubble.NewServer(t)
		dsn := bubble.NewDatabase(t)
		r := startShop(t, s, dsn, 0)
		time.Sleep(time.Hour)
		r.stop()
		_, err := r.pool.DB.Exec("DELETE FROM qiao_saga_owner WHERE machine_inst_id = ?", r.ids[0])
		require.NoError(t, err)
		time.Sleep(time.Minute)
		requireOne(t, `^problem: running sagas that have no owner: 1$`, check(t, s, dsn, "saga log"))
	})
}

// The saga log schedules the retries of a compensation after a success with the same notice that it uses for an end
// that the coordinator has not acknowledged. Doctor must not confuse the two cases.
func TestRetriesAfterASuccessAreNoUnreportedEnd(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := bubble.NewServer(t)
		dsn := bubble.NewDatabase(t)
		r := startShop(t, s, dsn, 0)
		for _, id := range r.ids {
			require.NoError(t, r.engine.Signal(t.Context(), id, "paid", 1, saga.SignalOptions{}))
		}
		time.Sleep(time.Minute)
		r.releaseFails.Store(true)
		_, err := r.engine.Compensate(t.Context(), r.ids[0], nil)
		require.ErrorAs(t, err, new(*saga.FailedError))
		r.stop()
		time.Sleep(6 * time.Minute)
		requireOne(t, `^note: sagas that are half undone: 1, .*; due for a retry that no replica has made .*: 1$`, check(t, s, dsn, "saga log"))
		cfg := sagalog.Config{DB: r.pool.DB}
		b, err := sagalog.ReadBacklog(t.Context(), cfg)
		require.NoError(t, err)
		require.Equal(t, sagalog.Backlog{Unreported: 1, FailedAfterSuccess: 1}, b)

		stopped, err := sagalog.StopRetries(t.Context(), cfg, r.ids[0])
		require.NoError(t, err)
		require.True(t, stopped)
		requireOne(t, `; retried only if .* the coordinator does so: 1$`, check(t, s, dsn, "saga log"))
	})
}

func TestStepsInDoubtAndLostSignalsAreNotes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, s, dsn := t.Context(), bubble.NewServer(t), bubble.NewDatabase(t)
		pool := bubble.OpenPool(t, dsn)
		require.NoError(t, sagalog.CreateTables(ctx, pool.DB))
		store, err := sagalog.OpenSQL(ctx, sagalog.Config{DB: pool.DB, Node: "a"})
		require.NoError(t, err)
		engine, err := saga.Open(ctx, saga.Config{Store: store, Logger: quiet})
		require.NoError(t, err)
		order := saga.Code("order", "1", func(c *saga.Context, _ int) (int, error) {
			_, _ = saga.Step(c, "charge", func(context.Context) (int, error) { return 0, errors.New("timeout") }, nil)
			return saga.Await[int](c, "paid", time.Minute)
		})
		require.NoError(t, engine.Register(ctx, order))
		started, err := order.Start(ctx, engine, 0, saga.StartOptions{})
		require.NoError(t, err)
		require.NoError(t, engine.Signal(ctx, started.ID, "cancel", 1, saga.SignalOptions{}))
		require.NoError(t, engine.Signal(ctx, started.ID, "paid", 1, saga.SignalOptions{}))
		_, err = started.Wait(ctx)
		require.NoError(t, err)
		require.NoError(t, engine.SignalByKey(ctx, "typo", "paid", 1, saga.SignalOptions{}))
		require.NoError(t, errors.Join(engine.Close(ctx), store.Close()))

		found := check(t, s, dsn, "saga log")
		require.Len(t, found, 3, "the early signal is still young")
		require.Regexp(t, `^ok`, found[0])
		require.Equal(t, "note: succeeded sagas with steps in doubt: 1, such as "+started.ID+" with the step charge", found[1])
		require.Equal(t, "note: sagas that ended with unread signals: 1, such as "+started.ID+" with the signal cancel", found[2])

		s.Stop() // so that the next day passes quickly
		time.Sleep(25 * time.Hour)
		s.Start()
		require.Contains(t, check(t, s, dsn, "saga log"),
			"note: signals that have waited more than a day for their saga: 1; the oldest is paid for the business key typo, sent 25h0m ago")
	})
}
