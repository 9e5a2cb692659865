package isolation

import (
	"context"
	"database/sql"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/datasource"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/rm"
	"github.com/qiao-tx/qiao/server/operator"
	"github.com/qiao-tx/qiao/server/servertest"
	"github.com/qiao-tx/qiao/tm"
)

// These tests are about the values that a query returns by default. The writes that follow a query are tested in
// overwrites_test.go.

// hold runs statements in a new transaction, and leaves it undecided.
func (b *bank) hold(t *testing.T, statements ...string) *tm.Tx {
	tx, err := b.tm.Begin(t.Context(), tm.Options{Timeout: patience})
	require.NoError(t, err)
	for _, statement := range statements {
		run(xid.NewContext(t.Context(), tx.XID()), t, b.usual, statement)
	}
	return tx
}

func TestAQueryGivesThePlainResultWithoutLocks(t *testing.T) {
	inEachBank(t, func(t *testing.T, b *bank) {
		w := b.useDefaults(t)
		b.createFunctions(t)
		for _, q := range queries {
			if q.drivers != "" && !strings.Contains(q.drivers, b.driver) {
				continue
			}
			text, args := b.withArguments(q.text)
			want := b.plainResult(t, text, args)
			var locks string
			if strings.Contains(text, " FOR ") || strings.Contains(text, " LOCK ") {
				locks = q.locks
			}
			for way, query := range b.writableWays(t, text, args...) {
				ctx, end := b.begin(t)
				assert.Equal(t, []string{want, locks}, []string{query(ctx), b.locked(ctx)}, "%s: %s", way, text)
				end()
			}
		}
		assert.Empty(t, w.take())
	})
}

const (
	updateAccount = "UPDATE account SET n = 7 WHERE id = 3"
	deleteAccount = "DELETE FROM account WHERE id = 3"
	insertAccount = "INSERT INTO account VALUES (6, 6, 2, 7, 0)"
)

// undecidedReads lists a change, a query that it affects, and the query's result after the change is rolled back.
var undecidedReads = [][3]string{
	{updateAccount, "SELECT n FROM account WHERE id = 3", "300"},
	{updateAccount, "SELECT n FROM account WHERE code = 3 AND n > 7", "300"},
	{updateAccount, "SELECT (SELECT SUM(n) FROM account WHERE owner = 2)", "300"},
	{updateAccount, "SELECT n FROM owner JOIN account ON owner = owner.id WHERE name = 'bob'", "300"},
	{deleteAccount, "SELECT n FROM account WHERE id = 3", "300"},
	{deleteAccount, "SELECT count(*) FROM account WHERE code = 3", "1"},
	{insertAccount, "SELECT n FROM account WHERE owner = 2", "300"},
}

func TestAQueryReturnsNoValueThatIsRolledBack(t *testing.T) {
	inEachBank(t, func(t *testing.T, b *bank) {
		w := b.useDefaults(t)
		for _, c := range undecidedReads {
			for way, query := range b.writableWays(t, c[1]) {
				holder := b.hold(t, c[0])
				reader, end := b.begin(t)
				read := make(chan string, 1)
				go func() { read <- query(reader) }()
				b.awaitWaitingOr(t, xid.FromContext(reader), read)
				require.NoError(t, holder.Rollback(t.Context()))
				assert.Equal(t, c[2], <-read, "%s: %s", way, c[1])
				assert.Empty(t, b.locked(reader))
				end()
			}
		}
		assert.Empty(t, w.take())
	})
}

// The local transaction's snapshot still contains a dirty value, although the global transaction that wrote it ended
// long before the query.
func TestAQueryLeavesADirtySnapshot(t *testing.T) {
	for _, s := range servers[1:3] {
		t.Run(s.name, func(t *testing.T) {
			b := openBank(t, testDatabase{s.name, s.driver, s.dsn(t)}, servertest.Start(t))
			b.useDefaults(t)
			for _, c := range []struct{ earlier, query, want string }{
				{"INSERT INTO pg_fees VALUES (2)", "SELECT n FROM account WHERE owner = 1 ORDER BY id", "100 200"},
				{"UPDATE account SET n = 0 WHERE id = 2", "SELECT n FROM account WHERE id = 1", "100"},
				{"SAVEPOINT s;UPDATE account SET n = 0 WHERE id = 1;ROLLBACK TO s", "SELECT n FROM account WHERE id = 1", "100"},
				// These results depend on the local transaction's own state, so no other connection can produce them.
				{"UPDATE account SET n = 0 WHERE id = 2", "SELECT n FROM account WHERE id IN (1, 2) ORDER BY id", "100 0"},
				{"UPDATE account SET n = 0 WHERE id = 2", "SELECT n FROM account WHERE owner = 1 ORDER BY id", "100 0"},
				{"INSERT INTO pg_fees VALUES (100)", "SELECT (SELECT count(*) FROM pg_fees f WHERE f.id = a.n) FROM account a WHERE id = 1", "1"},
				{"SET div_precision_increment = 1", "SELECT n / 3 FROM account WHERE id = 1", "33.3"},
			} {
				holder := b.hold(t, "UPDATE account SET n = 7 WHERE id = 1")
				ctx, end := b.begin(t)
				tx, err := b.db.BeginTx(ctx, nil)
				require.NoError(t, err)
				run(ctx, t, tx, "SELECT * FROM owner")
				require.NoError(t, holder.Rollback(t.Context()))
				for statement := range strings.SplitSeq(c.earlier, ";") {
					run(ctx, t, tx, statement)
				}
				assert.Equal(t, []string{c.want, ""}, []string{resultOf(tx.QueryContext(ctx, c.query)), b.locked(ctx)}, c.query)
				require.NoError(t, tx.Rollback())
				end()
			}
		})
	}
}

// A locking read would take gap locks here, and two transactions that did so would deadlock.
func TestAQueryListsItsOwnInsertsInADirtySnapshot(t *testing.T) {
	const insert = "INSERT INTO account VALUES (6, 6, 2, 7, 0)"
	for _, s := range servers[1:3] {
		t.Run(s.name, func(t *testing.T) {
			b := openBank(t, testDatabase{s.name, s.driver, s.dsn(t)}, servertest.Start(t))
			w := b.useDefaults(t)
			for _, c := range []struct {
				undone, query string
				args          []any
				want          string
			}{
				{insert, "SELECT n FROM account WHERE owner = ? OR n = ? ORDER BY id DESC LIMIT ?", []any{2, -1, 2}, "1 300"},
				{insert, "SELECT SUM(n) = ? FROM account a WHERE a.owner = ? -- total", []any{301, 2}, "1"},
				{insert, "SELECT SUM(n = 7), SUM(n = 1) > 0 FROM account", nil, "0 1"},
				// Even if the inserted row were filtered out, the snapshot would still lack the deleted row.
				{insert + ";DELETE FROM account WHERE id = 3", "SELECT n FROM account WHERE owner = 2 ORDER BY id", nil, "300 1"},
			} {
				holder := b.hold(t, strings.Split(c.undone, ";")...)
				ctx, end := b.begin(t)
				tx, err := b.db.BeginTx(ctx, nil)
				require.NoError(t, err)
				run(ctx, t, tx, "SELECT * FROM owner")
				require.NoError(t, holder.Rollback(t.Context()))
				run(ctx, t, tx, "INSERT INTO account VALUES (7, 7, 2, 1, 0)")
				assert.Equal(t, []string{c.want, ""}, []string{resultOf(tx.QueryContext(ctx, c.query, c.args...)), b.locked(ctx)}, c.query)
				require.NoError(t, tx.Rollback())
				end()
			}
			assert.Empty(t, w.take())
		})
	}
}

// Row 8 has an undo record in the snapshot and no longer exists, just like row 6, which was rolled back. But the insert
// of row 8 was committed, so the query must return it.
func TestAQueryKeepsACommittedInsertInItsSnapshot(t *testing.T) {
	b := openBank(t, testDatabase{"MariaDB", "mysql", testenv.MariaDB(t)}, servertest.Start(t))
	b.useDefaults(t)
	undone := b.hold(t, "INSERT INTO account VALUES (6, 6, 2, 7, 0)")
	committed := b.hold(t, "INSERT INTO account VALUES (8, 8, 2, 80, 0)")
	ctx, end := b.begin(t)
	defer end()
	tx, err := b.db.BeginTx(ctx, nil)
	require.NoError(t, err)
	defer tx.Rollback()
	run(ctx, t, tx, "SELECT * FROM owner")
	require.NoError(t, undone.Rollback(t.Context()))
	require.NoError(t, committed.Commit(t.Context()))
	run(t.Context(), t, b.plain, "DELETE FROM account WHERE id = 8")
	run(ctx, t, tx, "INSERT INTO account VALUES (7, 7, 2, 1, 0)")
	assert.Equal(t, "300 1 80", resultOf(tx.QueryContext(ctx, "SELECT n FROM account WHERE owner = 2 ORDER BY id")))
}

func TestAQueryChecksTheRowsAroundACorrelatedSubquery(t *testing.T) {
	inEachBank(t, func(t *testing.T, b *bank) {
		b.useDefaults(t)
		ctx, end := b.begin(t)
		defer end()
		run(ctx, t, b.db, "SELECT n FROM account a WHERE id = 1 AND EXISTS (SELECT 1 FROM owner o WHERE o.id = a.owner)")
		require.NoError(t, b.hold(t, "UPDATE account SET n = 7 WHERE id = 1").Commit(t.Context()))
		assert.ErrorIs(t, autocommit("UPDATE account SET n = 101 WHERE id = 1")(ctx, b.db), rm.ErrLockConflict)
	})
}

func TestReadersBlockNobody(t *testing.T) {
	inEachBank(t, func(t *testing.T, b *bank) {
		locking, end := b.begin(t)
		run(locking, t, b.db, "SELECT * FROM owner") // b.db still uses LockReads here
		defer end()
		w := b.use(t, datasource.Config{LockWait: time.Millisecond})
		for id := range 2 {
			ctx, end := b.begin(t)
			defer end()
			run(ctx, t, b.db, "SELECT * FROM owner")
			run(ctx, t, b.db, fmt.Sprint("SELECT n FROM account WHERE id = ", 1+id))
			run(ctx, t, b.db, fmt.Sprint("SELECT n FROM account WHERE id = ", 2-id))
			run(ctx, t, b.db, fmt.Sprintf("INSERT INTO pg_fees VALUES (%d)", 2+id))
			assert.Equal(t, "2", resultOf(b.db.QueryContext(ctx, "SELECT count(*) FROM pg_fees")))
			assert.Equal(t, "2", resultOf(b.db.QueryContext(ctx, "SELECT count(*) FROM pg_fees WHERE id > 0")))
		}
		assert.Empty(t, w.take())
		writer, end := b.begin(t)
		defer end()
		run(writer, t, b.db, "UPDATE account SET n = 0")
	})
}

func TestACycleOfReadersEndsWithCommittedValues(t *testing.T) {
	inEachBank(t, func(t *testing.T, b *bank) {
		b.useDefaults(t)
		one, endOne := b.begin(t)
		defer endOne()
		other, endOther := b.begin(t)
		run(one, t, b.db, "UPDATE account SET n = 0 WHERE id = 1")
		run(other, t, b.db, "UPDATE account SET n = 0 WHERE id = 2")
		read := make(chan string)
		go func() { read <- resultOf(b.db.QueryContext(one, "SELECT n FROM account WHERE id = 2")) }()
		b.awaitWaiting(t, xid.FromContext(one))
		assert.Equal(t, "100", resultOf(b.db.QueryContext(other, "SELECT n FROM account WHERE id = 1")))
		endOther()
		assert.Equal(t, "200", <-read)
	})
}

func TestAReadersTurnCausesNoDeadlock(t *testing.T) {
	b := openBank(t, testDatabase{"SQLite", "sqlite", testenv.SQLite(t)}, servertest.Start(t))
	b.useDefaults(t)
	const load = "SELECT n FROM account WHERE id = 1"
	for _, closesCycle := range []string{"SELECT n FROM account WHERE id = 2", "UPDATE account SET n = n + 1 WHERE id = 2"} {
		for range 3 { // repeated so that AT learns to queue the query for its row
			ctx, end := b.begin(t)
			require.NoError(t, inLocalTx(load+";UPDATE account SET n = 5 WHERE id = 1")(ctx, b.db))
			end()
		}
		reader, endReader := b.begin(t)
		writer, endWriter := b.begin(t)
		run(reader, t, b.db, load)
		run(writer, t, b.db, "UPDATE account SET n = n + 1 WHERE id = 2")
		written := make(chan error, 1)
		go func() {
			written <- autocommit("UPDATE account SET n = n + 1 WHERE id = 1")(withShortTimeout(t, writer), b.db)
		}()
		b.awaitWaiting(t, xid.FromContext(writer))
		closed := make(chan error, 1)
		go func() { closed <- autocommit(closesCycle)(reader, b.db) }()
		require.NoError(t, <-written)
		endWriter()
		require.NoError(t, <-closed)
		endReader()
	}
}

func TestAQueryNeedsOnlyThePrivilegeToSelect(t *testing.T) {
	_, dsn := testenv.OwnPostgreSQL(t)
	b := openBank(t, testDatabase{"PostgreSQL", "pgx", dsn}, servertest.Start(t))
	w := b.use(t, datasource.Config{LockWait: time.Millisecond})
	run(t.Context(), t, b.plain, "CREATE ROLE viewer; GRANT SELECT ON account TO viewer")
	defer b.hold(t, "UPDATE account SET n = 7 WHERE id = 1").Rollback(t.Context())
	ctx, end := b.begin(t)
	defer end()
	tx, err := b.db.BeginTx(ctx, nil)
	require.NoError(t, err)
	defer tx.Rollback()
	run(ctx, t, tx, "SET LOCAL ROLE viewer")
	assert.Equal(t, "100", resultOf(tx.QueryContext(ctx, "SELECT n FROM account WHERE id = 1")))
	assert.Equal(t, "200", resultOf(tx.QueryContext(ctx, "SELECT n FROM account WHERE id = 2")))
	assert.Empty(t, b.locked(ctx))
	assert.Empty(t, w.take())
}

func TestAListIsCheckedWhateverItsLength(t *testing.T) {
	b := openBank(t, testDatabase{"SQLite", "sqlite", testenv.SQLite(t)}, servertest.Start(t))
	run(t.Context(), t, b.plain, "WITH RECURSIVE g(n) AS (SELECT 2 UNION ALL SELECT n + 1 FROM g WHERE n < 600) INSERT INTO pg_fees SELECT n FROM g")
	b.use(t, datasource.Config{LockWait: time.Millisecond})
	for query, limit := range map[string]int{"SELECT id FROM pg_fees WHERE id < ? ORDER BY id": 500, "SELECT MIN(id) FROM pg_fees WHERE id < ?": 100} {
		for _, bound := range []int{limit, limit + 2} {
			want := resultOf(b.plain.QueryContext(t.Context(), query, bound))
			holder := b.hold(t, "INSERT INTO pg_fees VALUES (0)")
			ctx, end := b.begin(t)
			for range 2 { // The second run expects a long result.
				assert.Equal(t, want, resultOf(b.db.QueryContext(ctx, query, bound)))
			}
			end()
			require.NoError(t, holder.Rollback(t.Context()))
		}
	}
}

func TestQueriesStayCheckedAfterAColumnIsDropped(t *testing.T) {
	inEachBank(t, func(t *testing.T, b *bank) {
		w := b.use(t, datasource.Config{LockWait: time.Millisecond})
		ctx, end := b.begin(t)
		defer end()
		run(ctx, t, b.db, "SELECT * FROM account WHERE id = 1")
		run(t.Context(), t, b.plain, "ALTER TABLE account DROP COLUMN version")
		defer b.hold(t, "UPDATE account SET n = 7 WHERE id = 1").Rollback(t.Context())
		assert.Equal(t, "1 1 1 100", resultOf(b.db.QueryContext(ctx, "SELECT * FROM account WHERE id = 1")))
		assert.Empty(t, w.take())
	})
}

func TestARewrittenQueryReturnsAColumnThatWasJustAdded(t *testing.T) {
	inEachBank(t, func(t *testing.T, b *bank) {
		const query = "SELECT * FROM account WHERE n = 300"
		b.useDefaults(t)
		ctx, end := b.begin(t)
		defer end()
		run(ctx, t, b.db, query)
		holder := b.hold(t, updateAccount)
		run(t.Context(), t, b.plain, "ALTER TABLE account ADD points INT DEFAULT 9")
		read := make(chan string, 1)
		go func() { read <- resultOf(b.db.QueryContext(ctx, query)) }()
		b.awaitWaitingOr(t, xid.FromContext(ctx), read)
		require.NoError(t, holder.Rollback(t.Context()))
		assert.Equal(t, "3 3 2 300 0 9", <-read)
	})
}

// The snapshot has a change that was rolled back before the local transaction changed the same row.
func TestARewriteKeepsTheTransactionsOwnChanges(t *testing.T) {
	for _, s := range servers[1:3] {
		b := openBank(t, testDatabase{s.name, s.driver, s.dsn(t)}, servertest.Start(t))
		b.useDefaults(t)
		for own, want := range map[string]string{"UPDATE account SET n = n + 1 WHERE id = 3": "1501", deleteAccount: "1200"} {
			holder := b.hold(t, updateAccount)
			ctx, end := b.begin(t)
			tx, err := b.db.BeginTx(ctx, nil)
			require.NoError(t, err)
			run(ctx, t, tx, "SELECT count(*) FROM owner")
			require.NoError(t, holder.Rollback(t.Context()))
			run(ctx, t, tx, own)
			assert.Equal(t, want, resultOf(tx.QueryContext(ctx, "SELECT sum(n) FROM account")), "%s: %s", s.name, own)
			require.NoError(t, tx.Rollback())
			end()
		}
	}
}

// InnoDB shows the transaction's own version of the row, which includes a debit that is newer than the snapshot.
func TestASnapshotLeavesOutAPendingDebitBelowItsOwn(t *testing.T) {
	b := openBank(t, testDatabase{"MariaDB", "mysql", testenv.MariaDB(t)}, servertest.Start(t))
	b.use(t, datasource.Config{Counters: "account.n"})
	ctx, end := b.begin(t)
	defer end()
	tx, err := b.db.BeginTx(ctx, nil)
	require.NoError(t, err)
	defer tx.Rollback()
	run(ctx, t, tx, "SELECT * FROM owner")
	pending := b.hold(t, "UPDATE account SET n = n - 30 WHERE id = 1")
	run(ctx, t, tx, "UPDATE account SET n = n - 1 WHERE id = 1")
	assert.Equal(t, "99", resultOf(tx.QueryContext(ctx, "SELECT n FROM account WHERE id = 1")))
	require.NoError(t, tx.Rollback())
	require.NoError(t, pending.Rollback(t.Context()))
}

func TestARewriteKeepsMariaDBsJSON(t *testing.T) {
	b := openBank(t, testDatabase{"MariaDB", "mysql", testenv.MariaDB(t)}, servertest.Start(t))
	run(t.Context(), t, b.plain, `ALTER TABLE account ADD doc JSON DEFAULT '[1]'`)
	b.useDefaults(t)
	assert.Equal(t, "[[1]]", b.readBesideRollback(t, b.db, "SELECT JSON_ARRAY(doc) FROM account WHERE n = 100"))
}

func TestARewriteRespectsAPolicyThatWasJustAdded(t *testing.T) {
	const query = "SELECT id FROM account WHERE n = 100"
	b := openBank(t, testDatabase{"PostgreSQL", "pgx", testenv.PostgreSQL(t)}, servertest.Start(t))
	b.dsn = b.newUser(t, "SELECT ON account")
	b.useDefaults(t)
	ctx, end := b.begin(t)
	defer end()
	require.Equal(t, "1", resultOf(b.db.QueryContext(ctx, query)))
	run(t.Context(), t, b.plain, "ALTER TABLE account ENABLE ROW LEVEL SECURITY; CREATE POLICY others ON account USING (id > 1)")
	assert.Empty(t, b.readBesideRollback(t, b.db, query))
}

// The other transaction commits locally while the DELETE waits for its row in the database.
func TestALaterWriteReturnsNoUndecidedRow(t *testing.T) {
	b := openBank(t, testDatabase{"MariaDB", "mysql", testenv.MariaDB(t)}, servertest.Start(t))
	b.useDefaults(t)
	writer, rollBack := b.begin(t)
	writing, err := b.usual.BeginTx(writer, nil)
	require.NoError(t, err)
	run(writer, t, writing, "UPDATE account SET version = 7 WHERE id = 3")
	ctx, end := b.begin(t)
	defer end()
	tx, err := b.db.BeginTx(ctx, nil)
	require.NoError(t, err)
	defer tx.Rollback()
	run(ctx, t, tx, "SELECT 1")
	read := make(chan string, 1)
	go func() {
		defer tx.Rollback()
		read <- resultOf(tx.QueryContext(ctx, "DELETE FROM account WHERE version = 7 RETURNING id"))
	}()
	require.Eventually(t, func() bool {
		const blocked = "SELECT count(*) FROM information_schema.processlist WHERE db = DATABASE() AND info LIKE '%version = 7%' AND id <> CONNECTION_ID()"
		return resultOf(b.plain.Query(blocked)) == "1"
	}, patience, 5*time.Millisecond)
	require.NoError(t, writing.Commit())
	b.awaitWaitingOr(t, xid.FromContext(ctx), read)
	rollBack()
	assert.NotEqual(t, "3", <-read)
}

func TestWordsInAQueryDoNotChangeItsProtection(t *testing.T) {
	b := openBank(t, testDatabase{"PostgreSQL", "pgx", testenv.PostgreSQL(t)}, servertest.Start(t))
	run(t.Context(), t, b.plain, `CREATE FUNCTION grand_total(x INT) RETURNS INT IMMUTABLE LANGUAGE sql AS 'SELECT x';
		CREATE FUNCTION lock_fee(x INT) RETURNS INT STABLE LANGUAGE sql AS 'SELECT x';
		CREATE SEQUENCE s; CREATE FUNCTION next_block() RETURNS BIGINT LANGUAGE sql AS $$SELECT nextval('s')$$`)
	defer b.hold(t, "UPDATE account SET n = 7 WHERE id = 1").Rollback(t.Context())
	for name, use := range protections {
		run(t.Context(), t, b.plain, "ALTER SEQUENCE s RESTART")
		use(b, t, datasource.Config{LockWait: time.Millisecond})
		ctx, end := b.begin(t)
		for _, list := range []string{"n, 'skip locked'", "n /* SKIP LOCKED */", `n AS "skip locked"`, "grand_total(n)", "lock_fee(n)", "n, clock_timestamp()"} {
			tx, err := b.db.BeginTx(ctx, &sql.TxOptions{ReadOnly: true})
			require.NoError(t, err)
			want := map[string]string{"checked": `^100\b`, "fallback": "lock conflict"}[name]
			assert.Regexp(t, want, resultOf(tx.QueryContext(ctx, "SELECT "+list+" FROM account WHERE id = 1")), "%s: %s", name, list)
			require.NoError(t, tx.Rollback())
		}
		assert.Equal(t, "1", resultOf(b.db.QueryContext(ctx, "SELECT next_block() FROM account WHERE code = 2")), "it runs once")
		end()
	}
}

func TestAConflictSaysThatAReadHoldsTheRow(t *testing.T) {
	inEachBank(t, func(t *testing.T, b *bank) {
		b.useFallback(t, fallbackMode{}, datasource.Config{LockWait: 50 * time.Millisecond})
		holder, end := b.begin(t)
		defer end()
		run(holder, t, b.db, "SELECT n FROM account WHERE id = 1")
		run(holder, t, b.db, "UPDATE account SET n = 0 WHERE id = 2")
		ctx, end := b.begin(t)
		defer end()
		for _, statement := range []string{"SELECT n FROM account WHERE id = ", "UPDATE account SET n = 1 WHERE id = "} {
			for _, way := range []func(string) sale{autocommit, inLocalTx} {
				assert.Regexp(t, "a read holds this row.*AllowDirty.*LockReads", way(statement+"1")(ctx, b.db))
				assert.NotContains(t, way(statement+"2")(ctx, b.db).Error(), "a read holds")
			}
		}
		overview, err := (&operator.Client{Server: b.nodes[0]}).Overview(t.Context())
		require.NoError(t, err)
		require.Len(t, overview.HotRows, 2)
		for _, row := range overview.HotRows {
			assert.Equal(t, row.Key == "1", row.HeldByRead)
		}
	})
}

// inLocalTx runs statements, which are separated by semicolons, in one local transaction.
func inLocalTx(statements string) sale {
	return func(ctx context.Context, db *sql.DB) error {
		tx, err := db.BeginTx(ctx, nil)
		if err != nil {
			return err
		}
		defer tx.Rollback()
		for statement := range strings.SplitSeq(statements, ";") {
			if _, err := tx.ExecContext(ctx, statement); err != nil {
				return err
			}
		}
		return tx.Commit()
	}
}

// PostgreSQL allows 1,664 result columns, so there is no room for the hidden columns that AT adds to check the row.
func TestASaveIsCheckedAfterAQueryWithoutRoomForHiddenColumns(t *testing.T) {
	b := openBank(t, testDatabase{"PostgreSQL", "pgx", testenv.PostgreSQL(t)}, servertest.Start(t))
	w := b.useDefaults(t)
	for way, query := range b.writableWays(t, "SELECT *"+strings.Repeat(", n", 1655)+" FROM account WHERE id = 1") {
		ctx, end := b.begin(t)
		assert.Regexp(t, "^1 1 1 100 0 100 ", query(ctx), way)
		require.NoError(t, b.hold(t, "UPDATE account SET n = 7 WHERE id = 1", "UPDATE account SET n = 100 WHERE id = 1").Commit(t.Context()))
		assert.ErrorIs(t, autocommit("UPDATE account SET n = 101 WHERE id = 1")(ctx, b.db), rm.ErrLockConflict, way)
		end()
	}
	assert.Empty(t, w.take())
}

// The database cannot convert this key to the column's type. That error must not abort the local transaction.
func TestAQueryLooksForAKeyThatNoRowCanHave(t *testing.T) {
	b := openBank(t, testDatabase{"PostgreSQL", "pgx", testenv.PostgreSQL(t)}, servertest.Start(t))
	run(t.Context(), t, b.plain, "CREATE TABLE rate (k NUMERIC(3,1) PRIMARY KEY); INSERT INTO rate VALUES (1.5)")
	w := b.useDefaults(t)
	for way, query := range b.writableWays(t, "SELECT k FROM rate WHERE k IN ($1, $2)", "1.5", "12345") {
		ctx, end := b.begin(t)
		assert.Equal(t, []string{"1.5", ""}, []string{query(ctx), b.locked(ctx)}, way)
		end()
	}
	assert.Empty(t, w.take())
}

func TestAStoredFunctionWithEffectsRunsOnce(t *testing.T) {
	b := openBank(t, testDatabase{"MariaDB", "mysql", testenv.MariaDB(t)}, servertest.Start(t))
	run(t.Context(), t, b.plain, "CREATE FUNCTION try_lock() RETURNS INT NO SQL RETURN GET_LOCK(DATABASE(), 0)")
	run(t.Context(), t, b.plain, "CREATE FUNCTION random_order() RETURNS TEXT NO SQL RETURN MD5(UUID())")
	for name, locks := range map[string]int{"fallback": 1, "checked": 0} {
		protections[name](b, t, datasource.Config{})
		b.db.SetMaxOpenConns(1)
		for range 5 {
			ctx, end := b.begin(t)
			run(ctx, t, b.db, "SELECT id FROM account ORDER BY random_order() LIMIT 1")
			assert.Len(t, strings.Fields(b.locked(ctx)), locks)
			run(ctx, t, b.db, "SELECT try_lock() FROM owner WHERE name = 'ann'")
			assert.Equal(t, "1 1", resultOf(b.db.QueryContext(ctx, "SELECT RELEASE_LOCK(DATABASE()), IS_FREE_LOCK(DATABASE())")))
			end()
		}
	}
}

// A checked query runs again after it has waited for a writer. If this query ran twice, it would skip a ticket number.
func TestAQueryAdvancesASequenceInAFunctionOnce(t *testing.T) {
	b := openBank(t, testDatabase{"MariaDB", "mysql", testenv.MariaDB(t)}, servertest.Start(t))
	run(t.Context(), t, b.plain, "CREATE SEQUENCE tickets")
	run(t.Context(), t, b.plain, "CREATE FUNCTION ticket() RETURNS INT RETURN NEXT VALUE FOR tickets")
	b.useDefaults(t)
	holder := b.hold(t, "UPDATE account SET n = 7 WHERE id = 1")
	ctx, end := b.begin(t)
	defer end()
	read := make(chan string, 1)
	go func() { read <- resultOf(b.db.QueryContext(ctx, "SELECT ticket(), n FROM account WHERE id = 1")) }()
	b.awaitWaiting(t, xid.FromContext(ctx))
	require.NoError(t, holder.Rollback(t.Context()))
	assert.Equal(t, "1 100", <-read)
}
