package upgrade

import (
	"context"
	"database/sql"
	"os"
	"path/filepath"
	"testing"

	goredis "github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/rm"
	"github.com/qiao-tx/qiao/rm/tcc/fence"
	fenceredis "github.com/qiao-tx/qiao/rm/tcc/fence/redis"
)

// The records that a release has left in the fence must admit each outstanding phase, and must stop each repeated or
// late call.
func TestFencesStillGuard(t *testing.T) {
	const file = "fence.db"
	branch := func(id int64) rm.Branch { return rm.Branch{XID: "127.0.0.1:8091:1", ID: id, ResourceID: "reserve"} }
	toConfirm, toCancel, confirmed, canceled, neverTried := branch(1), branch(2), branch(3), branch(4), branch(5)
	eachSample(t, file, func(t *testing.T, dir string, snapshot func()) {
		ctx := t.Context()
		db := openSQLite(t, dir, file)
		require.NoError(t, fence.CreateTable(ctx, db, "sqlite"))
		f, err := fence.New(db, "")
		require.NoError(t, err)
		work := func(*sql.Tx) error { return nil }
		for _, b := range []rm.Branch{toConfirm, toCancel, confirmed, canceled} {
			require.NoError(t, f.Try(ctx, b, work))
		}
		require.NoError(t, f.Confirm(ctx, confirmed, work))
		require.NoError(t, f.Cancel(ctx, canceled, work))
		require.NoError(t, f.Cancel(ctx, neverTried, work))
		step := func(context.Context, *sql.Tx) error { return nil }
		require.NoError(t, f.Step(ctx, "step that ran", "charge", step))
		require.NoError(t, f.Compensate(ctx, "late step", step))
		snapshot()
	}, func(t *testing.T, dir string) {
		ctx := t.Context()
		f, err := fence.New(openSQLite(t, dir, file), "")
		require.NoError(t, err)
		calls := 0
		work := func(*sql.Tx) error {
			calls++
			return nil
		}
		step := func(_ context.Context, tx *sql.Tx) error { return work(tx) }

		require.NoError(t, f.Confirm(ctx, confirmed, work))
		require.NoError(t, f.Cancel(ctx, canceled, work))
		require.ErrorIs(t, f.Cancel(ctx, confirmed, work), fence.ErrContradiction)
		require.ErrorIs(t, f.Try(ctx, neverTried, work), fence.ErrSuspended)
		require.NoError(t, f.Step(ctx, "step that ran", "charge", step))
		require.ErrorIs(t, f.Step(ctx, "late step", "charge", step), fence.ErrSuspended)
		require.Zero(t, calls, "repeated and late calls")

		require.NoError(t, f.Confirm(ctx, toConfirm, work))
		require.NoError(t, f.Cancel(ctx, toCancel, work))
		require.NoError(t, f.Compensate(ctx, "step that ran", step))
		require.Equal(t, 3, calls, "outstanding phases")
	})
}

// The same must hold for the fence in Redis.
func TestRedisFencesStillGuard(t *testing.T) {
	const file = "fence.rdb.zst"
	branch := func(id int64) rm.Branch { return rm.Branch{XID: "127.0.0.1:8091:1", ID: id, ResourceID: "reserve"} }
	toConfirm, toCancel, confirmed, neverTried := branch(1), branch(2), branch(3), branch(4)
	count, keys := fenceredis.NewScript(`redis.call('INCR', KEYS[1])`), []string{"calls"}
	open := func(t *testing.T, dir string) (*fenceredis.Fence, *goredis.Client) {
		client := goredis.NewClient(&goredis.Options{Addr: testenv.Redis(t, "--dir", dir, "--appendonly", "no").Addr()})
		t.Cleanup(func() { require.NoError(t, client.Close()) })
		f, err := fenceredis.New(client, fenceredis.Config{Keep: century})
		require.NoError(t, err)
		return f, client
	}
	ctx := t.Context()
	if *write != "" {
		dir := t.TempDir()
		f, client := open(t, dir)
		for _, b := range []rm.Branch{toConfirm, toCancel, confirmed} {
			require.NoError(t, f.Try(ctx, b, count, keys))
		}
		require.NoError(t, f.Confirm(ctx, confirmed, count, keys))
		require.NoError(t, f.Cancel(ctx, neverTried, count, keys))
		require.NoError(t, client.Set(ctx, "calls", 0, 0).Err())
		require.NoError(t, client.Save(ctx).Err())
		dump, err := os.ReadFile(filepath.Join(dir, "dump.rdb"))
		require.NoError(t, err)
		writeCompressed(t, filepath.Join("testdata", *write, file), dump)
	}
	dumps, err := filepath.Glob(filepath.Join("testdata", "*", file))
	require.NoError(t, err)
	require.NotEmpty(t, dumps)
	for _, dump := range dumps {
		dir := t.TempDir()
		require.NoError(t, os.WriteFile(filepath.Join(dir, "dump.rdb"), unpack(t, dump), 0o644))
		f, client := open(t, dir)
		require.NoError(t, f.Confirm(ctx, confirmed, count, keys))
		require.ErrorIs(t, f.Cancel(ctx, confirmed, count, keys), fence.ErrContradiction)
		require.ErrorIs(t, f.Try(ctx, neverTried, count, keys), fence.ErrSuspended)
		require.Equal(t, "0", client.Get(ctx, "calls").Val(), "repeated and late calls")
		require.NoError(t, f.Confirm(ctx, toConfirm, count, keys))
		require.NoError(t, f.Cancel(ctx, toCancel, count, keys))
		require.Equal(t, "2", client.Get(ctx, "calls").Val(), "outstanding phases")
	}
}
