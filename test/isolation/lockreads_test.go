package isolation

import (
	"cmp"
	"context"
	"database/sql"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/client"
	"github.com/qiao-tx/qiao/datasource"
	qiaopgx "github.com/qiao-tx/qiao/datasource/pgx"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/rm"
	"github.com/qiao-tx/qiao/server/servertest"
	"github.com/qiao-tx/qiao/tm"
)

// bank is a test fixture with three pools on one database. db uses LockReads until a test replaces it, usual protects its
// queries as by default, and plain bypasses Qiao.
type bank struct {
	shop
	*branchLog
	tm               *tm.Manager
	db, usual, plain *sql.DB
	// statusRequests counts those of the fallback's data source.
	statusRequests atomic.Int32
}

// branchLog wraps a coordinator, and records the lock keys of the branches that only hold locks, by XID.
type branchLog struct {
	rm.Coordinator
	mu   sync.Mutex
	keys map[string][]string
}

func (l *branchLog) Unwrap() rm.Coordinator { return l.Coordinator }

func (l *branchLog) RegisterBranch(ctx context.Context, r rm.Registration) (int64, error) {
	id, err := l.Coordinator.RegisterBranch(ctx, r)
	l.mu.Lock()
	defer l.mu.Unlock()
	if err == nil && ext.LocksOnly(r.ApplicationData) {
		l.keys[r.XID] = append(l.keys[r.XID], r.LockKey)
	}
	return id, err
}

// locked lists the rows that the transaction in ctx has locked by reading, such as "a1 a2 o1". Each entry is the
// table's first letter and a key. A row appears once for each branch that locked it.
func (l *branchLog) locked(ctx context.Context) string {
	l.mu.Lock()
	defer l.mu.Unlock()
	var rows []string
	for _, part := range strings.FieldsFunc(strings.Join(l.keys[xid.FromContext(ctx)], ";"), func(c rune) bool { return c == ';' }) {
		table, keys, _ := strings.Cut(part, ":")
		for key := range strings.SplitSeq(keys, ",") {
			rows = append(rows, table[:1]+key)
		}
	}
	slices.Sort(rows)
	return strings.Join(rows, " ")
}

var servers = []struct {
	name, driver string
	dsn          func(testing.TB) string
}{
	{"SQLite", "sqlite", testenv.SQLite}, {"MariaDB", "mysql", testenv.MariaDB},
	{"MySQL", "mysql", testenv.MySQL}, {"PostgreSQL", "pgx", testenv.PostgreSQL},
}

func inEachBank(t *testing.T, test func(t *testing.T, b *bank)) {
	for _, s := range servers {
		t.Run(s.name, func(t *testing.T) {
			t.Parallel()
			test(t, openBank(t, testDatabase{s.name, s.driver, s.dsn(t)}, servertest.Start(t)))
		})
	}
}

func openBank(t testing.TB, p testDatabase, address string) *bank {
	p.create(t, "CREATE TABLE owner (id INT PRIMARY KEY, name VARCHAR(9) NOT NULL UNIQUE)",
		"CREATE TABLE account (id INT PRIMARY KEY, code INT NOT NULL UNIQUE, owner INT, n INT NOT NULL, version INT NOT NULL, "+
			"FOREIGN KEY (owner) REFERENCES owner (id))",
		"CREATE TABLE pg_fees (id INT PRIMARY KEY)", "CREATE TABLE keyless (n INT)",
		"CREATE VIEW totals AS SELECT SUM(n) AS n FROM account", "CREATE VIEW owned AS SELECT id, n FROM account WHERE owner = 1",
		"CREATE VIEW named AS SELECT id FROM account WHERE owner IN (SELECT id FROM owner WHERE name = 'bob')",
		"INSERT INTO owner VALUES (1, 'ann'), (2, 'bob')", "INSERT INTO pg_fees VALUES (1)",
		"INSERT INTO account VALUES (1, 1, 1, 100, 0), (2, 2, 1, 200, 0), (3, 3, 2, 300, 0), (4, 4, NULL, 400, 0), (5, 5, NULL, 500, 0)")
	cfg := datasource.Config{Driver: p.driver, DSN: p.dsn, LockWait: patience, BusyWait: patience, Counters: "account.n"}
	c := start(t, address, nil, cfg).client
	b := &bank{
		shop: shop{testDatabase: p, nodes: []string{address}}, tm: c.TM(), usual: start(t, address, []testDatabase{p}, cfg).dbs[0],
		branchLog: &branchLog{Coordinator: c.RM(), keys: map[string][]string{}},
	}
	b.plain = p.openPlain(t)
	cfg.Isolation = datasource.LockReads
	var err error
	b.db, err = datasource.Open(t.Context(), b.branchLog, cfg)
	require.NoError(t, err)
	t.Cleanup(func() { assert.NoError(t, b.db.Close()) })
	return b
}

// unprotected opens a data source without the safeguard CommittedReads.
func (b *bank) unprotected(t testing.TB) *sql.DB {
	cfg := datasource.Config{LockWait: patience, Counters: "account.n", Without: client.CommittedReads}
	return start(t, b.nodes[0], []testDatabase{b.testDatabase}, cfg).dbs[0]
}

// begin returns the context of a new global transaction, and a function that rolls the transaction back.
func (b *bank) begin(t *testing.T) (context.Context, func()) {
	tx, err := b.tm.Begin(t.Context(), tm.Options{Name: "bank", Timeout: patience})
	require.NoError(t, err)
	ctx, cancel := tx.Bind(t.Context())
	t.Cleanup(cancel)
	return ctx, func() { require.NoError(t, tx.Rollback(t.Context())) }
}

type querier interface {
	ExecContext(context.Context, string, ...any) (sql.Result, error)
	QueryContext(context.Context, string, ...any) (*sql.Rows, error)
	QueryRowContext(context.Context, string, ...any) *sql.Row
}

func run(ctx context.Context, t *testing.T, q querier, statement string) {
	t.Helper()
	_, err := q.ExecContext(ctx, statement)
	require.NoError(t, err, statement)
}

// resultOf formats the result of a query, or its error, as a string.
func resultOf(rows *sql.Rows, err error) string {
	if err != nil {
		return err.Error()
	}
	defer rows.Close()
	var all []string
	for columns, _ := rows.Columns(); rows.Next(); {
		values := make([]any, len(columns))
		for i := range values {
			values[i] = new(sql.NullString)
		}
		err = errors.Join(err, rows.Scan(values...))
		for _, v := range values {
			all = append(all, v.(*sql.NullString).String)
		}
	}
	err = errors.Join(err, rows.Err())
	if err != nil {
		return err.Error()
	}
	return strings.Join(all, " ")
}

const refused = "refused"

// queries lists test queries and the rows that each must lock. The placeholders get the arguments 1, 2 and so on. An
// empty drivers field means all drivers.
var queries = []struct{ text, locks, drivers string }{
	{"SELECT * FROM account WHERE account.id = ? ORDER BY account.id LIMIT ?", "a1", ""},
	{"-- name: Get\nSELECT n FROM account a WHERE code = ? -- why", "a1", ""},
	{"SELECT n FROM account WHERE id IN (?, 9);", "a1 a9", ""},
	{"SELECT n FROM account WHERE code = 9", "", ""},
	{"SELECT id, n AS m FROM account ORDER BY m DESC, id LIMIT 2 OFFSET 1", "a3 a4", ""},
	{"SELECT count(*) + ? FROM account WHERE owner = ?", "a3", ""},
	{"SELECT owner, SUM(n) FROM account WHERE n < 400 GROUP BY owner HAVING SUM(n) > ? ORDER BY 1 LIMIT 1", "a1 a2 a3", ""},
	{"SELECT DISTINCT owner FROM account WHERE n < 300", "a1 a2", ""},
	{"SELECT id, rank() OVER (ORDER BY n) FROM account WHERE owner = 1 ORDER BY id LIMIT 1", "a1 a2", ""},
	{"SELECT a.n, o.name FROM account a LEFT JOIN owner o ON o.id = a.owner WHERE a.code IN (3, 4) ORDER BY 1", "a3 a4 o2", ""},
	{"SELECT count(*) FROM (account a JOIN owner o ON o.id = a.owner), pg_fees WHERE name = 'bob'", "a3 o2 p1", ""},
	{"SELECT EXISTS (SELECT 1 FROM account WHERE code = ?)", "a1", ""},
	{"SELECT count(*) FROM (SELECT name FROM owner GROUP BY name) AS x", "o1 o2", ""},
	{"SELECT n FROM account WHERE n > ? AND owner IN (SELECT owner.id FROM owner WHERE owner.id >= ?)", "a3 o2", ""},
	{"WITH x AS (SELECT n FROM account WHERE code = 2) SELECT * FROM x", "a2", ""},
	{"WITH owner AS (SELECT * FROM owner WHERE name = 'bob') SELECT * FROM owner", "o2", "mysql pgx"},
	{"(SELECT n FROM account WHERE code = 2)", "a2", "mysql pgx"},
	{"SELECT n FROM owned ORDER BY n", "a1 a2", "mysql pgx"},
	{"SELECT * FROM pg_fees", "p1", ""},
	{"SELECT n FROM account WHERE code = 2 FOR UPDATE", "a2", ""},
	{"SELECT n FROM account WHERE id IN (1, 2) ORDER BY id LIMIT 1 FOR UPDATE SKIP LOCKED", "a1", "mysql pgx"},
	{"SELECT n FROM account FORCE INDEX (PRIMARY) WHERE code = 2 LOCK IN SHARE MODE", "a2", "mysql"},
	{"SELECT n FROM account ORDER BY id FOR SHARE LIMIT 1", "a1", "pgx"},
	{"SELECT n FROM account a JOIN owner o ON o.id = a.owner WHERE code = 3 FOR UPDATE OF a", "a3 o2", "pgx"},
	{"SELECT array_agg(n ORDER BY n) FROM account, generate_series(1, 2) AS g WHERE id = g", "a1 a2", "pgx"},
	{"SELECT unnest(ARRAY[n, id]) FROM account WHERE code = 2", "a2", "pgx"},
	{"SELECT 1 UNION SELECT 1", "", ""},
	{"SELECT EXTRACT(YEAR FROM DATE '2020-01-01') FROM DUAL", "", "mysql"},
	{"SELECT count(*) FROM information_schema.schemata WHERE schema_name = 'none'", "", "mysql pgx"},
	{"SELECT count(*) FROM pg_class c WHERE EXISTS (SELECT 1 FROM pg_catalog.pg_index WHERE indrelid = c.oid) AND relname = 'owner'", "", "pgx"},
	{"SELECT count(*) FROM sqlite_master, pragma_foreign_keys", "", "sqlite"},
	{"SELECT twice(n) FROM account WHERE id = 1", "a1", "mysql pgx"},
	{"SELECT wrapped()", refused, "mysql pgx"},
	{"SELECT n FROM keyless", refused, ""},
	{"SELECT id FROM account JOIN keyless ON keyless.n = id", refused, ""},
	{"SELECT id FROM named", refused, ""},
	{"SELECT n FROM totals", refused, ""},
	{"SELECT 1 UNION SELECT id FROM pg_fees", refused, ""},
	{"SELECT id FROM owner o WHERE EXISTS (SELECT 1 FROM account WHERE account.owner = o.id) ORDER BY 1", refused, ""},
	{"SELECT id FROM owner WHERE EXISTS (SELECT 1 FROM account WHERE name = 'ann')", refused, ""},
	{"TABLE pg_fees", refused, "pgx"},
	{"SELECT 1 IN pg_fees", refused, "sqlite"},
	{"SET @n = (SELECT n FROM account WHERE id = 1)", refused, "mysql"},
}

// createFunctions creates the stored functions that the test queries call.
func (b *bank) createFunctions(t *testing.T) {
	if form := map[string]string{"mysql": "READS SQL DATA RETURN %s", "pgx": "STABLE LANGUAGE sql AS 'SELECT %s'"}[b.driver]; form != "" {
		for _, f := range [][2]string{{"twice(x INT)", "2 * x"}, {"richest()", "(SELECT MAX(n) FROM account)"}, {"wrapped()", "richest()"}} {
			run(t.Context(), t, b.plain, fmt.Sprintf("CREATE FUNCTION %s RETURNS INT "+form, f[0], f[1]))
		}
	}
}

func (b *bank) withArguments(text string) (string, []any) {
	args := []any{1, 2}[:strings.Count(text, "?")]
	if b.driver == "pgx" {
		text = strings.Replace(strings.Replace(text, "?", "$1", 1), "?", "$2", 1)
	}
	return text, args
}

// plainResult returns the result of a query without Qiao.
func (b *bank) plainResult(t *testing.T, text string, args []any) string {
	if b.driver == "sqlite" { // Only AT accepts this clause on SQLite.
		text = strings.TrimSuffix(text, " FOR UPDATE")
	}
	return resultOf(b.plain.QueryContext(t.Context(), text, args...))
}

// However a query is run, it returns the same result as without LockReads, and locks each of its rows once.
func TestQueriesLockTheirRows(t *testing.T) {
	inEachBank(t, func(t *testing.T, b *bank) {
		b.createFunctions(t)
		for _, q := range queries {
			if q.drivers != "" && !strings.Contains(q.drivers, b.driver) {
				continue
			}
			text, args := b.withArguments(q.text)
			want := b.plainResult(t, text, args)
			ctx, end := b.begin(t)
			assert.Equal(t, want, resultOf(b.db.QueryContext(datasource.AllowDirty(ctx), text, args...)), text)
			assert.Empty(t, b.locked(ctx), text)
			end()
			for way, query := range b.ways(t, text, args) {
				ctx, end := b.begin(t)
				if q.locks == refused {
					assert.Contains(t, query(ctx), "datasource.AllowDirty", "%s: %s", way, text)
				} else {
					assert.Equal(t, []string{want, want, q.locks}, []string{query(ctx), query(ctx), b.locked(ctx)}, "%s: %s", way, text)
				}
				end()
			}
		}
		assert.Equal(t, "0", resultOf(b.db.QueryContext(t.Context(), "SELECT count(*) FROM undo_log")))
	})
}

func TestWritesLockWhatTheyRead(t *testing.T) {
	inEachBank(t, func(t *testing.T, b *bank) {
		for _, w := range []struct{ text, locks, drivers string }{
			{"INSERT INTO pg_fees SELECT n FROM account WHERE code = 2", "a2", ""},
			{"INSERT INTO pg_fees SELECT n FROM account WHERE code = 2 ON CONFLICT DO NOTHING RETURNING id", "a2", "pgx"},
			{"INSERT INTO owner SELECT n, 'x' FROM account WHERE code = 2 ON DUPLICATE KEY UPDATE name = 'y'", "a2", "mysql"},
			{"UPDATE account SET n = (SELECT count(*) FROM owner), version = 1 WHERE id = 1", "o1 o2", ""},
			{"DELETE FROM account WHERE owner IN (SELECT id FROM owner WHERE name = 'bob')", "o2", ""},
			{"DELETE FROM account WHERE id > 3 ORDER BY n, id LIMIT 1", "", "mysql"},
			{"UPDATE account SET n = v.n FROM (VALUES (1, 2)) AS v (id, n) WHERE v.id = account.id RETURNING v.n, code", "", "pgx"},
			{"UPDATE account SET n = (SELECT count(*) FROM owner WHERE owner.id = account.owner) WHERE id = 3", refused, ""},
			{"UPDATE account JOIN owner o ON o.id = owner SET n = 0 WHERE name = 'bob'", refused, "mysql"},
			{"UPDATE account SET n = 0 FROM owner o WHERE o.id = account.owner AND name = 'bob'", refused, "pgx sqlite"},
			{"DELETE FROM account USING owner o WHERE o.id = account.owner AND name = 'bob'", refused, "pgx"},
		} {
			if w.drivers != "" && !strings.Contains(w.drivers, b.driver) {
				continue
			}
			ctx, end := b.begin(t)
			if w.locks == refused {
				assert.ErrorContains(t, autocommit(w.text)(ctx, b.db), "datasource.AllowDirty", w.text)
				ctx = datasource.AllowDirty(ctx)
				w.locks = ""
			}
			result, err := b.db.ExecContext(ctx, w.text)
			require.NoError(t, err, w.text)
			changed, _ := result.RowsAffected()
			assert.Equal(t, []any{int64(1), w.locks}, []any{changed, b.locked(ctx)}, w.text)
			end()
		}
		assert.Equal(t, "1500 1", resultOf(b.db.QueryContext(t.Context(), "SELECT n, id FROM totals, pg_fees")))
	})
}

// ways returns, by name, a function for each way in which a program can run the query.
func (b *bank) ways(t *testing.T, text string, args []any) map[string]func(context.Context) string {
	inTx := func(begin, ctx context.Context, o sql.TxOptions, before ...string) string {
		tx, err := b.db.BeginTx(begin, &o)
		if err != nil {
			return err.Error()
		}
		defer func() { assert.NoError(t, tx.Rollback()) }()
		for _, query := range before {
			assert.Equal(t, "5", resultOf(tx.QueryContext(datasource.AllowDirty(ctx), query)))
		}
		return resultOf(tx.QueryContext(ctx, text, args...))
	}
	return map[string]func(context.Context) string{
		"autocommit": func(ctx context.Context) string { return resultOf(b.db.QueryContext(ctx, text, args...)) },
		"prepared": func(ctx context.Context) string {
			s, err := b.db.PrepareContext(ctx, text)
			if err != nil {
				return err.Error()
			}
			defer s.Close()
			return resultOf(s.QueryContext(ctx, args...))
		},
		"joined late": func(ctx context.Context) string {
			return inTx(t.Context(), ctx, sql.TxOptions{ReadOnly: true, Isolation: sql.LevelRepeatableRead})
		},
		"after a snapshot": func(ctx context.Context) string {
			return inTx(ctx, ctx, sql.TxOptions{ReadOnly: true}, "SELECT count(*) FROM account")
		},
	}
}

// A reader queues for the row without blocking the writer's rollback, and does not see the change that is rolled back.
func TestAReadWaitsForARollback(t *testing.T) {
	inEachBank(t, func(t *testing.T, b *bank) {
		const change = "UPDATE account SET n = 7 WHERE id = 3"
		for _, story := range [][2]string{
			{change, "SELECT n FROM account WHERE code = 3"},
			{change, "SELECT SUM(n) FROM account WHERE owner = 2"},
			{change, "SELECT (SELECT n FROM account WHERE code = 3)"},
			{change, "SELECT SUM(n) FROM (SELECT n FROM account WHERE code = 3) AS x"},
			{change, "WITH x AS (SELECT DISTINCT n FROM account WHERE code = 3) SELECT n FROM x"},
			{change, "SELECT n FROM owner o LEFT JOIN account a ON a.owner = o.id WHERE name = 'bob'"},
			{change, "SELECT n FROM account WHERE id = 3 AND n > 7"},
			{"UPDATE account SET n = n - 1 WHERE id = 3", "SELECT n FROM account WHERE id = 3"},
			{"DELETE FROM account WHERE id = 3; INSERT INTO account VALUES (6, 6, 1, 0, 0)", "SELECT n FROM account WHERE id = 3"},
		} {
			for way, query := range b.ways(t, story[1], nil) {
				writer, rollBack := b.begin(t)
				for statement := range strings.SplitSeq(story[0], ";") {
					run(writer, t, b.usual, statement)
				}
				reader, end := b.begin(t)
				if b.driver == "sqlite" && way == "after a snapshot" { // the reader has locked the whole file, so it cannot wait
					assert.Contains(t, query(reader), "lock conflict")
					rollBack()
				} else {
					read := make(chan string, 1)
					go func() { read <- query(reader) }()
					b.awaitWaiting(t, xid.FromContext(reader))
					rollBack()
					assert.Equal(t, "300", <-read, "%s: %s", way, story)
				}
				end()
			}
		}
	})
}

// LockReads locks rows, not conditions, so phantom reads remain possible, as the reference manual says.
func TestPhantomsRemainUnderLockReads(t *testing.T) {
	inEachBank(t, func(t *testing.T, b *bank) {
		const count = "SELECT count(*) FROM account WHERE owner = 2"
		reader, end := b.begin(t)
		defer end()
		require.Equal(t, "1", resultOf(b.db.QueryContext(reader, count)))
		require.NoError(t, b.hold(t, "UPDATE account SET owner = 2 WHERE id = 4").Commit(t.Context()))
		require.Equal(t, "2", resultOf(b.db.QueryContext(reader, count)))
	})
}

func TestLocalTransactionsUnderLockReads(t *testing.T) {
	inEachBank(t, func(t *testing.T, b *bank) {
		ctx, end := b.begin(t)
		tx, err := b.db.BeginTx(ctx, &sql.TxOptions{ReadOnly: true})
		require.NoError(t, err)
		_, err = tx.ExecContext(ctx, "DELETE FROM pg_fees")
		require.ErrorContains(t, err, "read-only")
		require.NoError(t, tx.Rollback())

		tx, err = b.db.BeginTx(datasource.AllowDirty(ctx), nil)
		require.NoError(t, err)
		require.Equal(t, "1500", resultOf(tx.QueryContext(ctx, "SELECT n FROM totals")))
		require.NoError(t, tx.Commit())

		run(ctx, t, b.db, "UPDATE account SET version = 1 WHERE id = 1")
		run(ctx, t, b.db, "UPDATE account SET n = n - 1 WHERE id = 2")
		require.Equal(t, "299", resultOf(b.db.QueryContext(ctx, "SELECT SUM(n) FROM account WHERE owner = 1")))
		require.Equal(t, "a2", b.locked(ctx), "a change has locked its row, and a debit only shares it")
		if b.driver != "mysql" {
			run(ctx, t, b.db, "SELECT 1; SELECT * FROM pg_fees")
			require.Equal(t, "a2 p1", b.locked(ctx))
		}

		other, endOther := b.begin(t)
		var debit sync.WaitGroup
		debit.Go(func() {
			assert.NoError(t, autocommit("UPDATE account SET n = n - 1 WHERE id = 2")(other, b.usual))
		})
		b.awaitWaiting(t, xid.FromContext(other))
		end()
		debit.Wait()
		endOther()
	})
}

func TestLockReadsOnPostgreSQL(t *testing.T) {
	b := openBank(t, testDatabase{"PostgreSQL", "pgx", testenv.PostgreSQL(t)}, servertest.Start(t))
	log := &branchLog{Coordinator: start(t, b.nodes[0], nil, datasource.Config{}).client.RM(), keys: map[string][]string{}}
	pool, err := qiaopgx.Open(t.Context(), log, datasource.Config{DSN: b.dsn, Isolation: datasource.LockReads})
	require.NoError(t, err)
	defer pool.Close()
	ctx, end := b.begin(t)
	defer end()
	var n, sum int
	batch := new(pgx.Batch)
	batch.Queue("SELECT n FROM account WHERE code = @code", pgx.NamedArgs{"code": 3}).QueryRow(func(r pgx.Row) error { return r.Scan(&n) })
	batch.Queue("SELECT SUM(n) FROM account WHERE id = ANY($1)", []int{1, 2, 3}).QueryRow(func(r pgx.Row) error { return r.Scan(&sum) })
	require.NoError(t, pool.SendBatch(ctx, batch).Close())
	require.Equal(t, []any{300, 600, "a1 a2 a3"}, []any{n, sum, log.locked(ctx)})
	tag, err := pool.Exec(ctx, "SELECT * FROM owner")
	require.NoError(t, err)
	require.Equal(t, "SELECT 2", tag.String())

	for _, stale := range []string{"SELECT n FROM account WHERE id = 4", "SELECT SUM(n) FROM account"} {
		err = pgx.BeginTxFunc(ctx, pool, pgx.TxOptions{IsoLevel: pgx.RepeatableRead, AccessMode: pgx.ReadOnly}, func(tx pgx.Tx) error {
			require.NoError(t, tx.QueryRow(ctx, "SELECT n FROM account WHERE id = 5").Scan(&n))
			run(t.Context(), t, b.plain, "UPDATE account SET n = n + 1 WHERE id = 4")
			return tx.QueryRow(ctx, stale).Scan(&n)
		})
		require.ErrorIs(t, err, rm.ErrLockConflict, stale)
	}

	for _, cfg := range []datasource.Config{{Mode: datasource.XA}, {AlsoXA: true}} {
		cfg.Driver = b.driver
		cfg.DSN = b.dsn
		cfg.Isolation = datasource.LockReads
		_, err := datasource.Open(t.Context(), log, cfg)
		require.ErrorContains(t, err, "Isolation is for the mode AT")
	}
}

var errStale = errors.New("the version has changed")

// deposit uses optimistic locking. It reads an account, and returns a function that writes the increased balance if the
// version is unchanged.
func deposit(ctx context.Context, q querier, where string, amount int) (write func() error) {
	var id, n, version int
	err := q.QueryRowContext(ctx, "SELECT id, n, version FROM account WHERE "+where).Scan(&id, &n, &version)
	return func() error {
		if err != nil {
			return err
		}
		result, err := q.ExecContext(ctx, fmt.Sprintf("UPDATE account SET n = %d, version = version + 1 WHERE id = %d AND version = %d", n+amount, id, version))
		if err != nil {
			return err
		}
		if changed, _ := result.RowsAffected(); changed == 0 {
			return errStale
		}
		return nil
	}
}

// A version column cannot replace CommittedReads: a rollback restores an old version number, and the next writer uses
// the rolled-back number again.
func TestAVersionColumnFailsWithoutCommittedReads(t *testing.T) {
	inEachBank(t, func(t *testing.T, b *bank) {
		db := b.unprotected(t)
		first, rollBack := b.begin(t)
		require.NoError(t, deposit(first, db, "id = 1", 1000)())
		require.NoError(t, b.tm.Run(t.Context(), tm.Options{Name: "reader"}, func(ctx context.Context) error {
			write := deposit(ctx, db, "id = 1", 1)
			rollBack()
			require.NoError(t, b.tm.Run(t.Context(), tm.Options{Name: "lost"}, func(ctx context.Context) error {
				return deposit(ctx, db, "id = 1", 10)()
			}))
			return write()
		}))
		require.Equal(t, "1101", resultOf(b.db.QueryContext(t.Context(), "SELECT n FROM account WHERE id = 1")), "111 would be right")
	})
}

// deposits starts workers that each make a number of deposits to five accounts. Every fifth deposit is large, and is
// rolled back. A deposit that fails with the error retry is repeated.
func (b *bank) deposits(t testing.TB, db *sql.DB, workers, each int, retry error) {
	var all sync.WaitGroup
	for w := range workers {
		all.Go(func() {
			for i := 0; i < each; {
				where := fmt.Sprint([]string{"id", "code"}[i%2], " = ", 1+(w*i+w+i/5)%5)
				err := b.tm.Run(t.Context(), tm.Options{Name: "deposit", Timeout: patience}, func(ctx context.Context) error {
					// RowsAffected waits for the next user of a pooled connection, who may be waiting for this row.
					conn, err := db.Conn(ctx)
					if err != nil {
						return err
					}
					defer conn.Close()
					if i%5 != 4 {
						return deposit(ctx, conn, where, 1)()
					}
					return cmp.Or(deposit(ctx, conn, where, 10_000)(), errDeclined)
				})
				if retry == nil || !errors.Is(err, retry) {
					assert.True(t, err == nil || errors.Is(err, errDeclined), err)
					i++
				}
			}
		})
	}
	all.Wait()
}

func TestNoDepositIsLostUnderLockReads(t *testing.T) {
	inEachBank(t, func(t *testing.T, b *bank) {
		b.deposits(t, b.db, 8, 15, nil)
		require.Eventually(t, func() bool {
			return resultOf(b.db.QueryContext(t.Context(), "SELECT count(*) FROM undo_log")) == "0"
		}, patience, 10*time.Millisecond)
		require.Equal(t, fmt.Sprint(1500+8*12), resultOf(b.db.QueryContext(t.Context(), "SELECT n FROM totals")))
	})
}

// BenchmarkLockReads reports how many times as long deposits take with LockReads as with unprotected queries.
func BenchmarkLockReads(t *testing.B) {
	for _, s := range servers {
		for _, workers := range []int{1, 8} {
			t.Run(fmt.Sprint(s.name, "/", workers), func(t *testing.B) {
				b := openBank(t, testDatabase{s.name, s.driver, s.dsn(t)}, testenv.Qiao(t).Address())
				unprotected := b.unprotected(t)
				took := map[*sql.DB]float64{}
				lost := map[*sql.DB]float64{}
				for t.Loop() {
					for _, db := range []*sql.DB{unprotected, b.db} {
						require.NoError(t, autocommit("UPDATE account SET n = 0")(datasource.WithGlobalLocks(datasource.AllowLocal(t.Context())), db))
						began := time.Now()
						kept := 0
						b.deposits(t, db, workers, 80/workers, errStale)
						took[db] += time.Since(began).Seconds()
						require.NoError(t, db.QueryRowContext(t.Context(), "SELECT n FROM totals").Scan(&kept))
						lost[db] += float64(64 - kept%10_000)
					}
				}
				t.ReportMetric(took[b.db]/took[unprotected], "ratio")
				t.ReportMetric(lost[unprotected], "lost-without")
				t.ReportMetric(lost[b.db], "lost-with")
			})
		}
	}
}
