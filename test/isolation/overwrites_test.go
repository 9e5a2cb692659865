package isolation

import (
	"cmp"
	"context"
	"database/sql"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/datasource"
	qiaopgx "github.com/qiao-tx/qiao/datasource/pgx"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/rm"
	"github.com/qiao-tx/qiao/server/servertest"
	"github.com/qiao-tx/qiao/tm"
)

// replica opens the database with a separate client, as another replica of the service would.
func (b *bank) replica(t *testing.T) *sql.DB {
	db, err := datasource.Open(t.Context(), newRM(t, b.nodes[0]), datasource.Config{Driver: b.driver, DSN: b.dsn, LockWait: patience})
	require.NoError(t, err)
	t.Cleanup(func() { assert.NoError(t, db.Close()) })
	return db
}

// In these statements, # is the id of a row with n = 100, and #0 is an id that no row has.
const (
	load       = "SELECT * FROM wallet WHERE id = #"
	save       = "UPDATE wallet SET n = 101 WHERE id = #"
	increment  = "UPDATE wallet SET n = n + 1, version = version + 1, updated_at = {now} - 1 WHERE id = #"
	insertNew  = "INSERT INTO wallet VALUES (#0, #0, 1, 0, 0, 0)"
	loadNew    = "SELECT * FROM wallet WHERE id = #0"
	saveNew    = "UPDATE wallet SET n = 2 WHERE id = #0"
	upsertSame = "INSERT INTO wallet VALUES (#, #, 101, 0, 0, 0) {upsert} "
)

// overwrite is a test case: one transaction reads, a second transaction commits a change, and the first then writes
// through another replica.
type overwrite struct {
	read, other, write string
	refused            bool
}

var overwrites = []overwrite{
	{load, "", save, false},
	{load, "", increment + ";" + load + ";" + save + ";" + increment + ";" + save, false},
	{load, increment, save, true}, // refused although the row already has the value being saved
	{load, increment, "UPDATE wallet SET n = 100, note = 1 WHERE id = #", true},
	{load, increment, "UPDATE wallet SET n = 101, version = version + 1 WHERE code = #", true},
	{load, increment, "UPDATE wallet SET n = CASE WHEN id > 0 THEN 101 ELSE n END WHERE id = #", true},
	{load, increment, "DELETE FROM wallet WHERE id = #", true},
	{load, increment, upsertSame + "n = {new}", true},
	{load, increment, increment + ";" + save, true},
	{load, increment, load + ";" + save, true}, // the saved value could come from either query
	{load, increment, "SELECT id FROM wallet WHERE id = # FOR UPDATE;" + save, true},
	{"SELECT count(*) FROM wallet WHERE id = # AND n > 0", increment, save, true},
	{load, increment, "UPDATE wallet SET n = n - 1, updated_at = 2 WHERE id = #", true}, // That is not the current time.
	{"SELECT DISTINCT n FROM wallet WHERE code = #", increment, save, true},
	{"SELECT w.n FROM pg_fees LEFT JOIN wallet w ON w.code = #", increment, save, true},
	{load, "DELETE FROM wallet WHERE id = #", upsertSame + "n = {new}", true},
	{load, increment, save + ";" + load + " FOR UPDATE", true},
	{load, increment, "SELECT id FROM wallet WHERE id = # AND n > 0 FOR UPDATE;" + save, true},
	{load, "UPDATE wallet SET n = 5, note = 1 WHERE id = #", load + ";UPDATE wallet SET n = 101, note = 7 WHERE id = # AND note = 1", true},
	{"SELECT n FROM wallet WHERE code = #", "DELETE FROM wallet WHERE id = #;INSERT INTO wallet VALUES (#0, #, 5, 0, 0, 0)", "UPDATE wallet SET n = 101 WHERE code = #", true},

	// These writes replace no value that has changed since the transaction read it.
	{load, increment, "UPDATE wallet SET n = n - 1, updated_at = {now} WHERE id = #", false},
	{load, increment, upsertSame + "n = wallet.n + {new}", false},
	{load, increment, "UPDATE wallet SET note = 1 WHERE id = #", false},
	{"SELECT note FROM wallet WHERE id = #", increment, save, false},
	{load, increment, load + " FOR UPDATE;" + save, false},
	{load, increment, load + ";UPDATE wallet SET n = 102, version = version + 1 WHERE id = # AND version = 1", false},
	{load, increment, increment + ";" + load + " FOR UPDATE;" + save, false},
	{load, increment, "UPDATE wallet SET n = COALESCE(NULL, n), note = COALESCE(1, note) WHERE id = #", false},
	{load, increment, "UPDATE wallet SET n = 0 WHERE id = # AND n = 101", false},

	// The query finds no row.
	{loadNew, insertNew, saveNew + ";" + loadNew, true},
	{loadNew, insertNew, "SELECT id FROM wallet;" + saveNew, true},
	{loadNew, insertNew, saveNew, true},
	{"SELECT n FROM wallet WHERE code = #0 AND note = 0", insertNew, insertNew + " {upsert} n = {new}", true},
	{loadNew, insertNew, loadNew + ";" + saveNew, false},
	{loadNew, insertNew, loadNew + " FOR UPDATE;" + saveNew, false},
	{loadNew, "", insertNew + ";" + saveNew + ";" + loadNew + ";" + saveNew, false},
	{load + " AND n < 0", "", save, false},
	{load, "", "UPDATE wallet SET code = #0 WHERE id = #;SELECT n FROM wallet WHERE code = #;" + save, false},
	{"SELECT 1", "", "DELETE FROM wallet WHERE id = #;" + load + ";" + upsertSame + "n = {new};" + save, false},
}

const createWallet = "CREATE TABLE wallet (id INT PRIMARY KEY, code INT UNIQUE, n INT, note INT, version INT, updated_at INT)"

// newWallet inserts a row, and returns a function that fills in a statement's placeholders for that row.
func (b *bank) newWallet(t *testing.T, id int) func(string) string {
	words := []string{"#", fmt.Sprint(id), "{upsert}", "ON CONFLICT (id) DO UPDATE SET", "{new}", "excluded.n", "{now}", fmt.Sprint(time.Now().Unix())}
	if b.driver == "mysql" {
		words[3], words[5] = "ON DUPLICATE KEY UPDATE", "VALUES(n)"
	}
	fill := strings.NewReplacer(words...).Replace
	run(t.Context(), t, b.plain, fill("INSERT INTO wallet VALUES (#, #, 100, 0, 0, 0)"))
	return fill
}

func TestOnlyStaleOverwritesAreRefused(t *testing.T) {
	inEachBank(t, func(t *testing.T, b *bank) {
		run(t.Context(), t, b.plain, createWallet)
		w := b.useDefaults(t)
		id := 100
		for way, write := range b.waysToWrite(t) {
			for _, c := range overwrites {
				id++
				fill := b.newWallet(t, id)
				ctx, end := b.begin(t)
				run(ctx, t, b.db, fill(c.read))
				if c.other != "" {
					require.NoError(t, b.hold(t, strings.Split(fill(c.other), ";")...).Commit(t.Context()))
				}
				before := resultOf(b.plain.QueryContext(t.Context(), "SELECT * FROM wallet ORDER BY id"))
				err := write(withShortTimeout(t, ctx), fill(c.write))
				if !c.refused {
					assert.NoError(t, err, "%s: %v", way, c)
				} else if assert.ErrorIs(t, err, rm.ErrLockConflict, "%s: %v", way, c) {
					assert.Regexp(t, fill(`row wallet:#.*\[SELECT .*wallet`), err)
				}
				end()
				assert.Equal(t, before, resultOf(b.plain.QueryContext(t.Context(), "SELECT * FROM wallet ORDER BY id")))
			}
		}
		assert.Empty(t, w.take())
	})
}

func (b *bank) waysToWrite(t *testing.T) map[string]func(ctx context.Context, statements string) error {
	db := b.replica(t)
	ways := map[string]func(context.Context, string) error{
		"local transaction": func(ctx context.Context, statements string) error { return inLocalTx(statements)(ctx, db) },
		"autocommit":        func(ctx context.Context, statements string) error { return inAutocommit(statements)(ctx, db) },
	}
	if b.driver != "pgx" {
		return ways
	}
	pool, err := qiaopgx.Open(t.Context(), newRM(t, b.nodes[0]), datasource.Config{DSN: b.dsn})
	require.NoError(t, err)
	t.Cleanup(pool.Close)
	ways["native batch"] = func(ctx context.Context, statements string) error {
		var batch pgx.Batch
		for statement := range strings.SplitSeq(statements+";UPDATE account SET n = n + 1 WHERE id = 5", ";") {
			batch.Queue(statement)
		}
		return pool.SendBatch(ctx, &batch).Close()
	}
	return ways
}

func TestTheOverwriteCheckNoticesEveryKindOfWriter(t *testing.T) {
	inEachBank(t, func(t *testing.T, b *bank) {
		run(t.Context(), t, b.plain, createWallet)
		b.useDefaults(t)
		other := b.unprotected(t)
		local := datasource.AllowLocal(t.Context())
		for id, c := range []struct {
			writer  func(reader context.Context) context.Context
			then    string
			refused bool
		}{
			{func(context.Context) context.Context { return local }, save + ";" + load, true},
			{func(context.Context) context.Context { return datasource.WithGlobalLocks(local) }, save, true},
			{func(context.Context) context.Context { return datasource.WithGlobalLocks(local) }, load + ";" + save, true},
			// A service without CommittedReads changes the row for the same transaction.
			{func(reader context.Context) context.Context { return reader }, save, true},
			{func(reader context.Context) context.Context { return reader }, load + ";" + save, false},
		} {
			fill := b.newWallet(t, id+1)
			ctx, end := b.begin(t)
			run(ctx, t, b.db, fill(load))
			run(c.writer(ctx), t, other, fill(increment))
			if err := inLocalTx(fill(c.then))(ctx, b.db); c.refused {
				assert.ErrorIs(t, err, rm.ErrLockConflict, id)
				assert.ErrorIs(t, inLocalTx(fill(save+";"+load))(ctx, b.db), rm.ErrLockConflict, "the same values stay stale")
				assert.NoError(t, inLocalTx(fill(load+";"+save))(ctx, b.db), "a new load helps")
			} else {
				assert.NoError(t, err, id)
			}
			end()
		}
	})
}

func TestTheOverwriteCheckLeavesCountersSharedAndProtectsTheirSaves(t *testing.T) {
	inEachBank(t, func(t *testing.T, b *bank) {
		w := b.use(t, datasource.Config{Counters: "account.n"})
		debit := b.hold(t, "UPDATE account SET n = n - 1 WHERE id = 1")
		ctx, end := b.begin(t)
		defer end()
		ctx = withShortTimeout(t, ctx)
		run(ctx, t, b.db, "SELECT code FROM account WHERE id = 1")
		require.Equal(t, "100", resultOf(b.db.QueryContext(ctx, "SELECT n FROM account WHERE id = 1")))
		require.Empty(t, w.take())
		run(ctx, t, b.db, "UPDATE account SET n = n - 1 WHERE id = 1")
		require.NoError(t, debit.Commit(t.Context()))
		require.ErrorContains(t, autocommit("UPDATE account SET n = 108 WHERE id = 1")(ctx, b.db), "column n of row account:1")
	})
}

func TestReadersQueueForARowThatTheyUsuallySave(t *testing.T) {
	inEachBank(t, func(t *testing.T, b *bank) {
		b.useDefaults(t)
		saver := b.replica(t)
		const load = "SELECT n FROM account WHERE id = 1"
		for range 2 {
			ctx, end := b.begin(t)
			require.NoError(t, inLocalTx(load+";UPDATE account SET n = 0 WHERE id = 1")(ctx, b.db))
			end()
		}
		n := 100
		for way, query := range b.writableWays(t, load) {
			if b.driver == "pgx" && way == "later, repeatable read" { // its snapshot hides the newer value
				continue
			}
			first := b.hold(t)
			firstCtx := xid.NewContext(t.Context(), first.XID())
			run(firstCtx, t, b.db, load)
			second, end := b.begin(t)
			read := make(chan string, 1)
			go func() { read <- query(second) }()
			b.awaitWaiting(t, xid.FromContext(second))

			lister, endLister := b.begin(t)
			run(withShortTimeout(t, lister), t, b.db, "SELECT n FROM account")
			endLister()
			n++
			run(firstCtx, t, saver, fmt.Sprintf("UPDATE account SET n = %d WHERE id = 1", n))
			require.NoError(t, first.Commit(t.Context()))
			require.Equal(t, fmt.Sprint(n), <-read, way)
			run(second, t, saver, "UPDATE account SET n = 0 WHERE id = 1")
			require.Empty(t, b.locked(second))
			end()
		}
	})
}

func TestNoDepositIsLostByDefault(t *testing.T) {
	inEachBank(t, func(t *testing.T, b *bank) {
		w := b.use(t, datasource.Config{BusyWait: patience})
		var all sync.WaitGroup
		for worker := range 8 {
			all.Go(func() {
				for i := range 15 {
					outcome := map[bool]error{true: errDeclined}[i%5 == 4]
					where := fmt.Sprint(" WHERE code = ", 1+(worker+i)%3)
					err := b.tm.Run(t.Context(), tm.Options{Timeout: patience, Retries: 10}, func(ctx context.Context) error {
						n := resultOf(b.db.QueryContext(ctx, "SELECT n FROM account"+where))
						return cmp.Or(autocommit("UPDATE account SET n = 1 + "+n+where)(ctx, b.db), outcome)
					})
					assert.ErrorIs(t, err, outcome)
				}
			})
		}
		all.Wait()
		require.Equal(t, fmt.Sprint(1500+8*12), resultOf(b.db.QueryContext(t.Context(), "SELECT n FROM totals")))
		require.Empty(t, w.take())
	})
}

// The initiator sees only that a call has failed, so the coordinator must report that a conflict was the cause.
func TestAConflictInACalledServiceIsRetried(t *testing.T) {
	b := openBank(t, testDatabase{"SQLite", "sqlite", testenv.SQLite(t)}, servertest.Start(t))
	b.use(t, datasource.Config{LockWait: 20 * time.Millisecond})
	defer b.hold(t, "UPDATE account SET n = 0 WHERE id = 2").Rollback(t.Context())
	for statement, attempts := range map[string]int{
		"UPDATE account SET n = 0 WHERE id = 1":  2,
		"UPDATE account SET n = 0 WHERE n = 200": 2,
		"SELECT n FROM account WHERE id = 2":     1, // this query continues after its wait
	} {
		err := b.tm.Run(t.Context(), tm.Options{Retries: 1}, func(ctx context.Context) error {
			attempts--
			callee := xid.NewContext(t.Context(), xid.FromContext(ctx))
			run(callee, t, b.db, "SELECT n FROM account WHERE id = 1")
			run(t.Context(), t, b.plain, "UPDATE account SET n = n + 1 WHERE id = 1")
			_, _ = b.db.ExecContext(callee, statement)
			return errDeclined
		})
		assert.ErrorIs(t, err, errDeclined)
		assert.Zero(t, attempts, statement)
	}
}

// afterMemoryIsLost reads a row, calls lose to destroy the coordinator's record of that read, and then continues the
// transaction.
func (b *bank) afterMemoryIsLost(t *testing.T, lose func()) {
	b.useDefaults(t)
	saver := b.replica(t)
	require.Eventually(t, func() bool { // a new cluster must first hear from all its nodes
		ctx, end := b.begin(t)
		defer end()
		run(ctx, t, b.db, "SELECT * FROM owner")
		return b.locked(ctx) == ""
	}, patience, 100*time.Millisecond)
	ctx, end := b.begin(t)
	defer end()
	run(ctx, t, b.db, "SELECT n FROM account WHERE id = 1")
	run(ctx, t, b.db, "INSERT INTO account VALUES (6, 6, 1, 0, 0)")
	lose()
	run(ctx, t, b.db, "SELECT n FROM account WHERE id = 1")
	run(ctx, t, saver, "UPDATE account SET n = n + 1 WHERE id = 1")
	run(ctx, t, saver, "UPDATE account SET n = 5 WHERE id = 6")
	err := autocommit("UPDATE account SET n = 5 WHERE id = 1")(ctx, saver)
	require.ErrorIs(t, err, rm.ErrLockConflict)
	require.Regexp(t, "lost the reads.*row account:1", err)

	later, end := b.begin(t)
	defer end()
	require.NoError(t, inLocalTx("SELECT n FROM account WHERE id = 2;UPDATE account SET n = 5 WHERE id = 2")(later, saver))
}

func TestARestartRefusesOverwritesThatItCannotCheck(t *testing.T) {
	testenv.Integration(t)
	c := testenv.Qiao(t)
	for _, s := range servers {
		t.Run(s.name, func(t *testing.T) {
			openBank(t, testDatabase{s.name, s.driver, s.dsn(t)}, c.Address()).afterMemoryIsLost(t, func() {
				c.Kill()
				c.Restart()
			})
		})
	}
}

func TestANewLeaderRefusesOverwritesThatItCannotCheck(t *testing.T) {
	testenv.Integration(t)
	leader, others := testenv.QiaoCluster(t).Leader()
	openBank(t, testDatabase{"SQLite", "sqlite", testenv.SQLite(t)}, others[0].Address()).afterMemoryIsLost(t, leader.Kill)
}

func TestQueriesLockTheirRowsBesideAnOutsider(t *testing.T) {
	b := openBank(t, testDatabase{"MariaDB", "mysql", testenv.MariaDB(t)}, startBesideAnOutsider(t)[0])
	w := b.useDefaults(t)
	b.deposits(t, b.db, 4, 5, nil)
	require.Equal(t, fmt.Sprint(1500+4*4), resultOf(b.db.QueryContext(t.Context(), "SELECT n FROM totals")))
	ctx, end := b.begin(t)
	defer end()
	run(ctx, t, b.db, "SELECT count(*) FROM owner")
	require.Equal(t, "o1 o2", b.locked(ctx))
	lines := w.take()
	require.Len(t, lines, 1)
	require.Contains(t, lines[0], "so queries lock their rows")
}

func TestALargeBranchIsCheckedToItsLastRow(t *testing.T) {
	b := openBank(t, testDatabase{"SQLite", "sqlite", testenv.SQLite(t)}, servertest.Start(t))
	run(t.Context(), t, b.plain, createWallet)
	run(t.Context(), t, b.plain, "WITH RECURSIVE g(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM g WHERE n < 3000) INSERT INTO wallet (id) SELECT n FROM g")
	b.useDefaults(t)
	ctx, end := b.begin(t)
	defer end()
	run(ctx, t, b.db, "SELECT n FROM wallet WHERE id = 3000")
	run(t.Context(), t, b.plain, "UPDATE wallet SET n = 1 WHERE id = 3000")
	require.ErrorContains(t, autocommit("UPDATE wallet SET n = 0")(ctx, b.db), "row wallet:3000")
}

func TestTheOverwriteCheckKnowsTheFormsOfPostgreSQL(t *testing.T) {
	b := openBank(t, testDatabase{"PostgreSQL", "pgx", testenv.NewestPostgreSQL(t)}, servertest.Start(t))
	run(t.Context(), t, b.plain, createWallet+`; ALTER TABLE wallet ADD doc JSONB DEFAULT '{}', ADD mail TEXT; CREATE UNIQUE INDEX ON wallet (mail) WHERE note = 0;
		CREATE VIEW purse AS SELECT id AS k, n AS m, 2 * n AS twice FROM wallet`)
	w := b.useDefaults(t)
	const merge = "MERGE INTO wallet w USING (VALUES (#)) s (id) ON w.id = s.id WHEN NOT MATCHED THEN INSERT (id) VALUES (s.id) WHEN MATCHED THEN UPDATE SET "
	for id, c := range []overwrite{
		{load, increment, merge + "n = 101", true},
		{load, increment, merge + "n = w.n + 1", false},
		{load, increment, "WITH saved AS (" + save + " RETURNING n) SELECT * FROM saved", true},
		{load, `UPDATE wallet SET doc = '{"a": 5}' WHERE id = #`, `UPDATE wallet SET doc = doc || '{"a": 1}' WHERE id = #`, true},
		{"SELECT j FROM wallet w, to_jsonb(w) j WHERE id = #", increment, save, true},
		{"SELECT m FROM purse WHERE k = #", increment, save, true},
		{"SELECT twice FROM purse WHERE k = #", increment, save, true},
		{"SELECT * FROM purse WHERE k = #", increment, "UPDATE purse SET m = m + 1 WHERE k = #", false},
		{"INSERT INTO wallet (id, mail, note) VALUES (#0, 'a', 1), (#1, 'a', 0); SELECT * FROM wallet WHERE mail = 'a' AND note = 0", increment, saveNew, false},
	} {
		fill := b.newWallet(t, 100+id)
		ctx, end := b.begin(t)
		for statement := range strings.SplitSeq(fill(c.read), ";") {
			run(ctx, t, b.db, statement)
		}
		require.NoError(t, b.hold(t, fill(c.other)).Commit(t.Context()))
		assert.ErrorIs(t, autocommit(fill(c.write))(ctx, b.db), map[bool]error{true: rm.ErrLockConflict}[c.refused], c)
		end()
	}
	assert.Empty(t, w.take())
}

func TestAFailedLocalCommitLeavesTheReadsAsTheyWere(t *testing.T) {
	b := openBank(t, testDatabase{"PostgreSQL", "pgx", testenv.PostgreSQL(t)}, servertest.Start(t))
	run(t.Context(), t, b.plain, "ALTER TABLE account ALTER CONSTRAINT account_owner_fkey DEFERRABLE INITIALLY DEFERRED")
	b.useDefaults(t)
	ctx, end := b.begin(t)
	defer end()
	run(ctx, t, b.db, "SELECT * FROM account")
	require.ErrorContains(t, autocommit("UPDATE account SET n = 1, owner = 9")(ctx, b.db), "account_owner_fkey")
	run(ctx, t, b.db, "UPDATE account SET n = 1 WHERE id = 1")
	run(t.Context(), t, b.plain, "UPDATE account SET n = 1 WHERE id = 2")
	const partial = "UPDATE account SET n = COALESCE($1::int, n) WHERE id = 2"
	_, err := b.db.ExecContext(ctx, partial, sql.NullInt64{})
	require.NoError(t, err)
	_, err = b.db.ExecContext(ctx, partial, 1)
	require.ErrorIs(t, err, rm.ErrLockConflict)
}

func TestTheOverwriteCheckProtectsAColumnThatWasJustAdded(t *testing.T) {
	inEachBank(t, func(t *testing.T, b *bank) {
		b.useDefaults(t)
		ctx, end := b.begin(t)
		defer end()
		run(ctx, t, b.db, "SELECT * FROM account WHERE id = 1")
		run(t.Context(), t, b.plain, "ALTER TABLE account ADD points INT DEFAULT 0")
		run(ctx, t, b.db, "SELECT points FROM account WHERE id = 1")
		run(t.Context(), t, b.plain, "UPDATE account SET points = 5")
		require.ErrorContains(t, autocommit("UPDATE account SET points = 1 WHERE id = 1")(ctx, b.db), "column points")
	})
}

func TestTheOverwriteCheckRemembersAReadThatFollowsADebit(t *testing.T) {
	b := openBank(t, testDatabase{"SQLite", "sqlite", testenv.SQLite(t)}, servertest.Start(t))
	b.use(t, datasource.Config{Counters: "account.n"})
	const debit = "UPDATE account SET n = n - 1 WHERE id = 1"
	ctx, end := b.begin(t)
	defer end()
	require.NoError(t, inLocalTx(debit+";SELECT n FROM account WHERE id = 1")(ctx, b.db))
	require.NoError(t, b.hold(t, debit).Commit(t.Context()))
	require.ErrorContains(t, autocommit("UPDATE account SET n = 109 WHERE id = 1")(ctx, b.db), "column n of")
}
