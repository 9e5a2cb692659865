package isolation

import (
	"context"
	"database/sql"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/datasource"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/server/servertest"
	"github.com/qiao-tx/qiao/tm"
)

// keepWriting runs transactions of autocommit statements from four callers, until stop is called.
func (b *bank) keepWriting(t *testing.T, statements func(n int64) string) (stop func()) {
	var stopped atomic.Bool
	var count atomic.Int64
	var callers sync.WaitGroup
	for range 4 {
		callers.Go(func() {
			for !stopped.Load() {
				work := inAutocommit(statements(count.Add(1)))
				assert.NoError(t, b.tm.Run(t.Context(), tm.Options{Timeout: patience}, func(ctx context.Context) error { return work(ctx, b.db) }))
			}
		})
	}
	return func() {
		stopped.Store(true)
		callers.Wait()
	}
}

// repeatQuery runs a query several times, in autocommit mode and in a read-only snapshot.
func (b *bank) repeatQuery(t *testing.T, text, want string) {
	for i := range 8 {
		ctx, end := b.begin(t)
		assert.Equal(t, want, resultOf(b.db.QueryContext(ctx, text)))
		tx := b.snapshot(ctx, t, b.driver == "mysql" && i%2 == 0)
		assert.Equal(t, want, resultOf(tx.QueryContext(ctx, text)))
		assert.NoError(t, tx.Rollback())
		end()
	}
}

func TestASumBesideTransfersIsRightAndDoesNotStarve(t *testing.T) {
	inEachBank(t, func(t *testing.T, b *bank) {
		w := b.use(t, datasource.Config{BusyWait: patience})
		defer b.keepWriting(t, func(n int64) string {
			pair := [][2]int{{1, 2}, {2, 3}, {1, 3}}[n%3]
			return fmt.Sprintf("UPDATE account SET n = n - 1 WHERE id = %d;UPDATE account SET n = n + 1 WHERE id = %d", pair[0], pair[1])
		})()
		b.repeatQuery(t, "SELECT sum(n) FROM account WHERE id <= 3", "600")
		assert.Empty(t, w.take())
	})
}

func TestAListOfTheNewestRowsDoesNotStarve(t *testing.T) {
	inEachBank(t, func(t *testing.T, b *bank) {
		run(t.Context(), t, b.plain, "CREATE TABLE line (id INT PRIMARY KEY, n INT)")
		run(t.Context(), t, b.plain, "INSERT INTO line VALUES (-1, 7), (0, 7), (1, 7)")
		b.use(t, datasource.Config{BusyWait: patience})
		defer b.keepWriting(t, func(n int64) string {
			return fmt.Sprintf("INSERT INTO line VALUES (%d, 7);INSERT INTO line VALUES (%d, 7)", 2*n, 2*n+1)
		})()
		b.repeatQuery(t, "SELECT n FROM line ORDER BY id DESC LIMIT 3", "7 7 7")
	})
}

func TestASnapshotShowsNoHalfTransfer(t *testing.T) {
	const (
		debit  = "UPDATE account SET n = n - 30 WHERE id = 1"
		credit = "UPDATE account SET n = n + 30 WHERE id = 2"
		list   = "SELECT n FROM account WHERE id <= 2 ORDER BY id"
	)
	inEachBank(t, func(t *testing.T, b *bank) {
		b.useDefaults(t)
		ctx, end := b.begin(t)
		defer end()
		earlier := b.hold(t, "UPDATE account SET version = 1 WHERE id = 1") // Its undo record stays in the first snapshot.
		before := b.snapshot(ctx, t, true)
		defer before.Rollback()
		require.NoError(t, earlier.Commit(t.Context()))
		transfer := b.hold(t, debit)
		between := b.snapshot(ctx, t, true)
		defer between.Rollback()
		run(xid.NewContext(t.Context(), transfer.XID()), t, b.usual, credit)
		after := b.snapshot(ctx, t, true)
		defer after.Rollback()
		require.NoError(t, transfer.Commit(t.Context()))

		assert.Equal(t, "100 200", resultOf(before.QueryContext(ctx, list)))
		assert.Equal(t, "70 230", resultOf(after.QueryContext(ctx, list)))
		assert.Equal(t, "1 2", resultOf(between.QueryContext(ctx, "SELECT id FROM account WHERE id <= 2 ORDER BY id")))
		if got := resultOf(between.QueryContext(ctx, list)); b.driver == "mysql" {
			assert.Equal(t, "70 230", got)
		} else {
			assert.Contains(t, got, "run it again")
		}
	})
}

func TestASnapshotMayEndBetweenBranchesIfTheQueryShowsNoneOfThem(t *testing.T) {
	inEachBank(t, func(t *testing.T, b *bank) {
		b.useDefaults(t)
		ctx, end := b.begin(t)
		defer end()
		writer := b.hold(t, "UPDATE account SET version = 1 WHERE id = 1")
		between := b.snapshot(ctx, t, true)
		defer between.Rollback()
		run(xid.NewContext(t.Context(), writer.XID()), t, b.usual, "UPDATE account SET n = n + 30 WHERE id = 2")
		run(xid.NewContext(t.Context(), writer.XID()), t, b.usual, "INSERT INTO account VALUES (0, 0, NULL, 5, 0)")
		require.NoError(t, writer.Commit(t.Context()))

		assert.Equal(t, "100 200", resultOf(between.QueryContext(ctx, "SELECT n FROM account WHERE id <= 2 ORDER BY id")))
		assert.Equal(t, "300", resultOf(between.QueryContext(ctx, "SELECT sum(n) FROM account WHERE id <= 2")))
		assert.Equal(t, "2", resultOf(between.QueryContext(ctx, "SELECT count(*) FROM account WHERE id <= 2")))
		if got := resultOf(between.QueryContext(ctx, "SELECT n + version FROM account WHERE id <= 2 ORDER BY id")); b.driver == "mysql" {
			assert.Equal(t, "5 101 230", got)
		} else {
			assert.Contains(t, got, "run it again")
		}
	})
}

// A restart of the local transaction would not undo the function's side effects.
func TestTheFallbackRunsAListWithSideEffectsOnce(t *testing.T) {
	b := openBank(t, testDatabase{"PostgreSQL", "pgx", testenv.PostgreSQL(t)}, servertest.Start(t))
	run(t.Context(), t, b.plain, "CREATE SEQUENCE tickets")
	run(t.Context(), t, b.plain, "CREATE FUNCTION next_ticket() RETURNS bigint LANGUAGE sql AS $$ SELECT nextval('tickets') $$")
	b.useFallback(t, fallbackMode{}, datasource.Config{})
	ctx, end := b.begin(t)
	defer end()
	tx, err := b.db.BeginTx(ctx, &sql.TxOptions{Isolation: sql.LevelRepeatableRead})
	require.NoError(t, err)
	defer tx.Rollback()
	assert.Equal(t, "1", resultOf(tx.QueryContext(ctx, "SELECT next_ticket() FROM account WHERE n = 100")))
}

// As in one database, a claim is invisible until it commits, and only SKIP LOCKED passes over the claimed job.
func TestAQueueWorkerDoesNotWaitForAClaimedJob(t *testing.T) {
	inEachBank(t, func(t *testing.T, b *bank) {
		const next = "SELECT id FROM account WHERE version = 0 ORDER BY id LIMIT 1"
		b.useDefaults(t)
		claim := b.hold(t, "UPDATE account SET version = 1 WHERE id = 1")
		defer claim.Rollback(t.Context())
		ctx, end := b.begin(t)
		defer end()
		ctx = withShortTimeout(t, ctx)
		assert.Equal(t, "1", resultOf(b.db.QueryContext(ctx, next)))
		if b.driver != "sqlite" {
			assert.Equal(t, "2", resultOf(b.db.QueryContext(ctx, next+" FOR UPDATE SKIP LOCKED")))
		}
	})
}

// A worker that has only selected its job keeps it until its global transaction ends, although the database has no lock left.
func TestAQueueWorkerSkipsJobsThatOthersHaveOnlySelected(t *testing.T) {
	const next = "SELECT id FROM job WHERE worker = 0 ORDER BY id LIMIT %d FOR UPDATE SKIP LOCKED"
	inEachServerBank(t, func(t *testing.T, b *bank) {
		run(t.Context(), t, b.plain, "CREATE TABLE job (id INT PRIMARY KEY, worker INT NOT NULL)")
		for id := 1; id <= 16; id++ {
			run(t.Context(), t, b.plain, fmt.Sprintf("INSERT INTO job VALUES (%d, 0)", id))
		}
		b.use(t, datasource.Config{LockWait: 50 * time.Millisecond})
		defer b.hold(t, "SELECT id FROM job WHERE id <= 12 AND id <> 2 FOR UPDATE", "UPDATE job SET worker = 0 WHERE id = 2").Rollback(t.Context())
		claims := map[string]string{fmt.Sprintf(next, 1): "13", fmt.Sprintf(next, 2): "13 14", fmt.Sprintf(next, 100): "13 14 15 16"}
		claims["SELECT j.id FROM job j JOIN job k ON k.id = j.id - 2 ORDER BY j.id LIMIT 1 FOR UPDATE SKIP LOCKED"] = "15"
		if b.driver == "pgx" {
			claims["UPDATE job SET worker = 1 WHERE id = ("+fmt.Sprintf(next, 1)+") RETURNING id"] = "13"
		}
		for text, want := range claims {
			for way, claim := range b.writableWays(t, text) {
				ctx, end := b.begin(t)
				assert.Equal(t, want, claim(ctx), "%s: %s", way, text)
				end()
			}
		}
	})
}

func TestASkippedRowIsNotBlamedForALaterFailure(t *testing.T) {
	inEachServerBank(t, func(t *testing.T, b *bank) {
		b.useDefaults(t)
		defer b.hold(t, insertAccount).Rollback(t.Context())
		err := b.tm.Run(t.Context(), tm.Options{}, func(ctx context.Context) error {
			assert.NoError(t, inLocalTx("SELECT id FROM account WHERE n = 7 FOR UPDATE SKIP LOCKED")(ctx, b.db))
			return errDeclined
		})
		assert.ErrorIs(t, err, errDeclined)
		assert.NotErrorIs(t, err, tm.ErrLockConflict)
	})
}
