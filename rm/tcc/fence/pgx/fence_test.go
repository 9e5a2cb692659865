package fencepgx_test

import (
	"context"
	"database/sql"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/internal/testing/leaks"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/rm"
	"github.com/qiao-tx/qiao/rm/tcc/fence"
	fencepgx "github.com/qiao-tx/qiao/rm/tcc/fence/pgx"
)

func TestMain(m *testing.M) { leaks.VerifyTestMain(m) }

func TestFenceSharesThePgxTransaction(t *testing.T) {
	ctx := t.Context()
	config, err := pgxpool.ParseConfig(testenv.PostgreSQL(t))
	require.NoError(t, err)
	config.MaxConns = 1
	config.ConnConfig.DefaultQueryExecMode = pgx.QueryExecModeExec
	pool, err := pgxpool.NewWithConfig(ctx, config)
	require.NoError(t, err)
	defer pool.Close()
	db := fencepgx.OpenDB(pool)
	defer db.Close()
	require.NoError(t, fence.CreateTable(ctx, db, "pgx"))
	f, err := fence.NewPostgreSQL(db, "")
	require.NoError(t, err)
	_, err = pool.Exec(ctx, "CREATE TABLE done (id serial, phase text)")
	require.NoError(t, err)

	phase := fencepgx.Phase(func(ctx context.Context, tx pgx.Tx, name string) error {
		_, err := tx.Exec(ctx, "INSERT INTO done (phase) VALUES ($1)", name)
		switch name {
		case "fail":
			return assert.AnError
		case "panic":
			panic(name)
		}
		return err
	})
	run := func(name string) func(*sql.Tx) error { return func(tx *sql.Tx) error { return phase(ctx, tx, name) } }
	first := rm.Branch{XID: "x", ID: 1, ResourceID: "a"}
	second := rm.Branch{XID: "x", ID: 2, ResourceID: "a"}
	assert.ErrorIs(t, f.Try(ctx, first, run("fail")), assert.AnError)
	assert.Panics(t, func() { _ = f.Try(ctx, first, run("panic")) })
	short, cancel := context.WithCancel(ctx)
	defer cancel()
	assert.Error(t, f.Try(short, first, func(tx *sql.Tx) error { defer cancel(); return phase(ctx, tx, "timeout") }))
	assert.NoError(t, f.Try(ctx, first, run("try")))
	assert.NoError(t, f.Confirm(ctx, first, run("confirm")))
	assert.NoError(t, f.Confirm(ctx, first, run("repeated")))
	assert.ErrorIs(t, f.Cancel(ctx, first, run("cancel")), fence.ErrContradiction)
	assert.NoError(t, f.Cancel(ctx, second, run("empty")))
	assert.ErrorIs(t, f.Try(ctx, second, run("late")), fence.ErrSuspended)

	var done []string
	require.NoError(t, pool.QueryRow(ctx, "SELECT array_agg(phase ORDER BY id) FROM done").Scan(&done))
	assert.Equal(t, []string{"try", "confirm"}, done)

	_, err = pool.Exec(ctx, "UPDATE tcc_fence_log SET gmt_create = '2000-01-01', gmt_modified = '2000-01-01'")
	require.NoError(t, err)
	deleted, err := f.Clean(ctx, time.Hour)
	require.NoError(t, err)
	assert.EqualValues(t, 2, deleted)
}
