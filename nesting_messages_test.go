package qiao_test

import (
	"context"
	"database/sql"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/outbox"
	"github.com/qiao-tx/qiao/rm/compensation"
	"github.com/qiao-tx/qiao/rm/tcc/fence"
	"github.com/qiao-tx/qiao/tm"
)

func TestNoMessageIsSentForWorkThatACancelUndoes(t *testing.T) {
	w := newWorld(t, impatient("sqlite", testenv.SQLite(t)))
	w.openMessageTables(t, "sqlite")
	put := func(ctx context.Context, db outbox.Execer) error {
		return w.outbox.Put(ctx, db, outbox.Message{Topic: "reserved"})
	}
	suspended := func(ctx context.Context, db outbox.Execer) error {
		ctx, _ = tm.Suspend(ctx)
		return put(ctx, db)
	}
	compensable := func(body work) work {
		call, err := compensation.Register(t.Context(), w.q.Client().RM(), fence.GuardCall(w.fence, fence.Call[int, int]{
			Name:       w.newName(),
			Call:       func(ctx context.Context, tx *sql.Tx, _ int) (int, error) { return 0, body(ctx, tx) },
			Compensate: func(context.Context, *sql.Tx, int) error { return nil },
		}))
		require.NoError(t, err)
		return func(ctx context.Context, _ outbox.Execer) error {
			_, err := call.Call(ctx, 0)
			return err
		}
	}
	for name, place := range map[string]func(work) work{
		"fenced try":                 func(body work) work { return w.try(w.action(true, body, nothing, nothing)) },
		"callee of a try":            func(body work) work { return w.try(w.action(false, w.remote(body), nothing, nothing)) },
		"Run in the callee of a try": func(body work) work { return w.try(w.action(false, w.remote(w.run(body)), nothing, nothing)) },
		"compensable call":           compensable,
		"try without its context": func(body work) work {
			return w.try(w.action(true, func(_ context.Context, tx outbox.Execer) error { return body(t.Context(), tx) }, nothing, nothing))
		},
	} {
		t.Run(name, func(t *testing.T) {
			w.setUp(t, "DELETE FROM qiao_outbox")
			assert.ErrorContains(t, w.runToEnd(t, place(put), decline)(t.Context(), w.db), outbox.ErrInTry.Error())
			assert.Zero(t, w.number(t, "SELECT count(*) FROM qiao_outbox"))

			assert.ErrorIs(t, w.runToEnd(t, place(suspended), decline)(t.Context(), w.db), errDeclined)
			assert.Equal(t, 1, w.number(t, "SELECT count(*) FROM qiao_outbox"))
		})
	}
}
