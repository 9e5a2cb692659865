package qiao_test

import (
	"context"
	"database/sql"
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao"
	"github.com/qiao-tx/qiao/datasource"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/outbox"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/rm"
	"github.com/qiao-tx/qiao/rm/action"
	"github.com/qiao-tx/qiao/rm/compensation"
	"github.com/qiao-tx/qiao/rm/tcc"
	"github.com/qiao-tx/qiao/tm"
)

// call returns work that registers a compensable call without a fence, and makes that call.
func (w *world) call(do, undo work) work {
	return func(ctx context.Context, _ outbox.Execer) error {
		handle, err := compensation.Register(ctx, w.q.Client().RM(), compensation.Action[int, int]{
			Name:       w.newName(),
			Call:       func(ctx context.Context, _ int) (int, error) { return 0, do(ctx, w.db) },
			Compensate: func(ctx context.Context, _ int) error { return undo(ctx, w.db) },
		})
		if err != nil {
			return err
		}
		_, err = handle.Call(ctx, 0)
		return err
	}
}

func TestAnActionCannotWriteWithoutTheFence(t *testing.T) {
	forEachDatabase(t, func(t *testing.T, driver, dsn string) {
		w := newWorld(t, qiao.DBConfig{Driver: driver, DSN: dsn})
		row := w.newRow(t)
		var voided atomic.Int32 // counts the cancels that have got past their write
		cancel := sequence(add(row, 11), func(context.Context, outbox.Execer) error { voided.Add(1); return nil })
		withoutContext := func(_ context.Context, tx outbox.Execer) error { return add(row, -11)(context.Background(), tx) }
		for name, phaseOne := range map[string]work{
			"a statement":         add(row, -11),
			"a local transaction": w.localTx(withoutContext),
			"a procedure":         statement("CALL take(11)"),
			"an ignored refusal":  new(outcome).absorb(add(row, -11)),
		} {
			for _, act := range []work{w.try(w.action(false, phaseOne, nothing, cancel)), w.call(phaseOne, cancel)} {
				voided.Store(0)
				err := w.runToEnd(t, act)(t.Context(), w.db)
				assert.ErrorIs(t, err, datasource.ErrUnfencedWrite, name)
				assert.ErrorContains(t, err, "fence.Setup", name)
				assert.EqualValues(t, 1, voided.Load(), name)
			}
		}
		beside := func(ctx context.Context, _ outbox.Execer) error { return add(row, -11)(ctx, w.db) }
		assert.ErrorIs(t, w.runToEnd(t, w.try(w.action(true, beside, nothing, cancel)))(t.Context(), w.db), datasource.ErrUnfencedWrite)
		assert.Zero(t, w.balance(t, row))
	})
}

func TestAnUnfencedActionMayReadAndWriteIndependently(t *testing.T) {
	forEachDatabase(t, func(t *testing.T, driver, dsn string) {
		w := newWorld(t, qiao.DBConfig{Driver: driver, DSN: dsn})
		write := func(row int, leave func(context.Context) context.Context) work {
			return func(ctx context.Context, db outbox.Execer) error { return w.localTx(add(row, 1))(leave(ctx), db) }
		}
		for name, build := range map[string]func(row int) work{
			"AllowLocal": func(row int) work { return write(row, qiao.AllowLocal) },
			"Suspend": func(row int) work {
				return write(row, func(ctx context.Context) context.Context { outside, _ := tm.Suspend(ctx); return outside })
			},
			"a call": func(row int) work { return w.remote(add(row, 1)) },
			"a saga": func(row int) work { return w.codeSaga(w.coordinated, add(row, 1), nothing, nothing) },
			"a fence of its own": func(row int) work {
				return func(ctx context.Context, _ outbox.Execer) error {
					return w.fence.Step(ctx, w.newName(), "add", func(_ context.Context, tx *sql.Tx) error { return add(row, 1)(ctx, tx) })
				}
			},
		} {
			row := w.newRow(t)
			phase := sequence(statement("SELECT n FROM account"), build(row))
			if driver == "mysql" {
				phase = sequence(phase, statement("DO RELEASE_LOCK('job')"))
			}
			assert.NoError(t, w.runToEnd(t, w.try(w.action(false, phase, phase, nothing)))(t.Context(), w.db), name)
			assert.Equal(t, 2, w.balance(t, row), name)
		}
	})
}

func TestAConfirmPutsAMessageWithoutTheFence(t *testing.T) {
	w := newWorld(t, qiao.DBConfig{Driver: "sqlite", DSN: testenv.SQLite(t)})
	w.openMessageTables(t, "sqlite")
	put := func(ctx context.Context, db outbox.Execer) error {
		return w.outbox.Put(ctx, db, outbox.Message{Topic: "paid"})
	}
	require.NoError(t, w.runToEnd(t, w.try(w.action(false, nothing, put, nothing)))(t.Context(), w.db))
	assert.Equal(t, 1, w.number(t, "SELECT count(*) FROM qiao_outbox"))
}

// An earlier build has run the try, without a fence and without the check of its writes.
func TestPhaseTwoFinishesATryThatHasWrittenWithoutTheFence(t *testing.T) {
	forEachDatabase(t, func(t *testing.T, driver, dsn string) {
		w := newWorld(t, qiao.DBConfig{Driver: driver, DSN: dsn})
		for _, fencedSince := range []bool{false, true} {
			for rollBack, want := range map[bool]int{false: 1, true: -1} {
				row := w.newRow(t)
				a := w.action(fencedSince, nothing, add(row, 1), add(row, -1))
				_, err := tcc.Register(t.Context(), w.q.Client().RM(), a)
				require.NoError(t, err)
				oldTry := func(ctx context.Context, _ outbox.Execer) error {
					data, encodeErr := action.Encode(action.Environment{Action: a.Name, Try: "try", Confirm: "confirm", Cancel: "cancel", Started: time.Now()}, 0)
					_, err := w.q.Client().RM().RegisterBranch(ctx, rm.Registration{XID: xid.Active(ctx), Type: protocol.TypeTCC, ResourceID: a.Name, ApplicationData: data})
					return errors.Join(encodeErr, err)
				}
				err = w.runToEnd(t, oldTry, failIf(rollBack))(t.Context(), w.db)
				assert.Equal(t, rollBack, err != nil, err)
				assert.Equal(t, want, w.balance(t, row))
			}
		}
	})
}

func TestAFailedTryBehindTheFenceLetsItsFallbackCommit(t *testing.T) {
	forEachDatabase(t, func(t *testing.T, driver, dsn string) {
		w := newWorld(t, qiao.DBConfig{Driver: driver, DSN: dsn})
		row := w.newRow(t)
		declined := w.try(w.action(true, sequence(add(row, 10), decline), add(row, 100), add(row, -10)))
		require.NoError(t, w.runToEnd(t, new(outcome).absorb(declined), add(row, 1))(t.Context(), w.db))
		assert.Equal(t, 1, w.balance(t, row))
	})
}
