package isolation

import (
	"context"
	"database/sql"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/client"
	"github.com/qiao-tx/qiao/datasource"
	qiaopgx "github.com/qiao-tx/qiao/datasource/pgx"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/rm"
	"github.com/qiao-tx/qiao/server/servertest"
)

// warnings collects the log lines about the limits of a coordinator that does not track reads.
type warnings struct {
	mu    sync.Mutex
	lines []string
}

func (w *warnings) Write(line []byte) (int, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if strings.Contains(string(line), "a save of them is checked only") || strings.Contains(string(line), "cannot remember reads") {
		w.lines = append(w.lines, string(line))
	}
	return len(line), nil
}

func (w *warnings) take() []string {
	w.mu.Lock()
	defer w.mu.Unlock()
	lines := w.lines
	w.lines = nil
	return lines
}

// newRM connects a new client to the coordinator at address.
func newRM(t *testing.T, address string) rm.Coordinator {
	c, err := client.Open(t.Context(), client.Config{Addresses: []string{address}, ApplicationID: "bank"})
	require.NoError(t, err)
	t.Cleanup(func() { assert.NoError(t, c.Close(context.Background())) })
	return c.RM()
}

// use replaces b.db with a data source of a new client. It returns the data source's warnings.
func (b *bank) use(t *testing.T, cfg datasource.Config) *warnings {
	return b.useCoordinator(t, newRM(t, b.nodes[0]), cfg)
}

func (b *bank) useDefaults(t *testing.T) *warnings { return b.use(t, datasource.Config{}) }

// protections holds the two ways in which the default settings protect a query. Each function replaces b.db.
var protections = map[string]func(*bank, *testing.T, datasource.Config) *warnings{
	"checked": (*bank).use,
	"fallback": func(b *bank, t *testing.T, cfg datasource.Config) *warnings {
		return b.useFallback(t, fallbackMode{}, cfg)
	},
}

func (b *bank) useCoordinator(t *testing.T, c rm.Coordinator, cfg datasource.Config) *warnings {
	w := new(warnings)
	b.branchLog = &branchLog{Coordinator: c, keys: map[string][]string{}}
	cfg.Driver, cfg.DSN = b.driver, b.dsn
	cfg.Log = slog.New(slog.NewTextHandler(w, nil))
	if cfg.LockWait == 0 {
		cfg.LockWait = patience
	}
	db, err := datasource.Open(t.Context(), b.branchLog, cfg)
	require.NoError(t, err)
	require.NoError(t, b.db.Close())
	b.db = db
	return w
}

// writableWays returns functions that run a query in autocommit mode, as the first statement of a local transaction,
// and as a later statement.
func (b *bank) writableWays(t *testing.T, text string, args ...any) map[string]func(context.Context) string {
	inTx := func(level sql.IsolationLevel, later bool) func(context.Context) string {
		return func(ctx context.Context) string {
			tx, err := b.db.BeginTx(ctx, &sql.TxOptions{Isolation: level})
			if err != nil {
				return err.Error()
			}
			if later {
				assert.Equal(t, "1", resultOf(tx.QueryContext(datasource.AllowDirty(ctx), "SELECT count(*) FROM pg_fees")))
			}
			result := resultOf(tx.QueryContext(ctx, text, args...))
			assert.Equal(t, "1", resultOf(tx.QueryContext(ctx, "SELECT 1")), "the transaction can go on")
			assert.NoError(t, tx.Commit())
			return result
		}
	}
	ways := b.ways(t, text, args)
	all := map[string]func(context.Context) string{"autocommit": ways["autocommit"], "prepared": ways["prepared"], "first": inTx(sql.LevelDefault, false)}
	if b.driver != "sqlite" {
		all["later, read committed"] = inTx(sql.LevelReadCommitted, true)
		all["later, repeatable read"] = inTx(sql.LevelRepeatableRead, true)
	}
	return all
}

func TestTheFallbackLocksWhatItCanAndRunsTheRest(t *testing.T) {
	inEachBank(t, func(t *testing.T, b *bank) {
		w := b.useFallback(t, fallbackMode{}, datasource.Config{})
		b.createFunctions(t)
		for _, q := range queries {
			if q.drivers != "" && !strings.Contains(q.drivers, b.driver) {
				continue
			}
			text, args := b.withArguments(q.text)
			want := b.plainResult(t, text, args)
			for way, query := range b.writableWays(t, text, args...) {
				ctx, end := b.begin(t)
				assert.Equal(t, want, query(ctx), "%s: %s", way, text)
				if strings.HasSuffix(text, "code = 9") { // A unique value that no row has is locked by its digest.
					assert.Regexp(t, `^a~\w+$`, b.locked(ctx), "%s: %s", way, text)
				} else if q.locks != refused {
					assert.Equal(t, q.locks, b.locked(ctx), "%s: %s", way, text)
				}
				end()
			}
		}
		assert.Empty(t, w.take())
	})
}

func TestOtherSettingsReplaceTheFallback(t *testing.T) {
	b := openBank(t, testDatabase{"PostgreSQL", "pgx", testenv.PostgreSQL(t)}, servertest.Start(t))
	for _, cfg := range []datasource.Config{{Without: client.CommittedReads}, {Mode: datasource.XA}} {
		b.useCoordinator(t, untracked{Coordinator: newRM(t, b.nodes[0])}, cfg)
		ctx, end := b.begin(t)
		run(ctx, t, b.db, "SELECT * FROM owner")
		require.Empty(t, b.locked(ctx))
		end()
	}
	b.useCoordinator(t, untracked{Coordinator: newRM(t, b.nodes[0])}, datasource.Config{Isolation: datasource.LockReads})
	ctx, end := b.begin(t)
	defer end()
	require.ErrorIs(t, autocommit("SELECT * FROM keyless")(ctx, b.db), datasource.ErrUnsupported)
}

func TestAWriteRunsEvenIfItCannotLockWhatItReads(t *testing.T) {
	inEachBank(t, func(t *testing.T, b *bank) {
		w := b.useDefaults(t)
		writes := map[string]string{
			"INSERT INTO pg_fees SELECT n FROM account WHERE code = 2":                                        "a2",
			"UPDATE account SET n = (SELECT count(*) FROM owner WHERE owner.id = account.owner) WHERE id = 3": "",
			"UPDATE account SET n = (SELECT count(*) FROM owner WHERE code = 3) WHERE id = 3":                 "",
		}
		if b.driver == "mysql" {
			writes["UPDATE account JOIN owner o ON o.id = owner SET n = 0 WHERE name = 'bob'"] = ""
		} else {
			writes["UPDATE account SET n = 0 FROM owner o WHERE o.id = account.owner AND name = 'bob'"] = ""
		}
		if b.driver == "pgx" {
			writes["UPDATE account SET n = 0 WHERE id IN (SELECT id FROM account ORDER BY id LIMIT 1 FOR UPDATE SKIP LOCKED)"] = ""
		}
		for text, locks := range writes {
			ctx, end := b.begin(t)
			result, err := b.db.ExecContext(ctx, text)
			require.NoError(t, err, text)
			changed, _ := result.RowsAffected()
			assert.Equal(t, []any{int64(1), locks}, []any{changed, b.locked(ctx)}, text)
			end()
		}
		assert.Empty(t, w.take())
		assert.Equal(t, "1500 1", resultOf(b.db.QueryContext(t.Context(), "SELECT n, id FROM totals, pg_fees")))
	})
}

func TestTheFallbacksReadsWaitForARollback(t *testing.T) {
	inEachBank(t, func(t *testing.T, b *bank) {
		b.useFallback(t, fallbackMode{}, datasource.Config{})
		for _, text := range []string{"SELECT n FROM account WHERE id = 3", "SELECT n FROM account WHERE code = 3", "SELECT (SELECT SUM(n) FROM account WHERE owner = 2)"} {
			for way, query := range b.writableWays(t, text) {
				writer, rollBack := b.begin(t)
				run(writer, t, b.usual, "UPDATE account SET n = 7 WHERE id = 3")
				reader, end := b.begin(t)
				read := make(chan string, 1)
				if b.driver == "pgx" && way == "later, repeatable read" { // its snapshot contains the dirty value 7
					rollBack()
					end()
					continue
				}
				go func() { read <- query(reader) }()
				b.awaitWaitingOr(t, xid.FromContext(reader), read)
				rollBack()
				assert.Equal(t, "300", <-read, "%s: %s", way, text)
				end()
			}
		}
	})
}

func TestNoDepositIsLostUnderTheFallback(t *testing.T) {
	inEachBank(t, func(t *testing.T, b *bank) {
		w := b.useFallback(t, fallbackMode{}, datasource.Config{BusyWait: patience})
		b.deposits(t, b.db, 8, 15, nil)
		require.Equal(t, fmt.Sprint(1500+8*12), resultOf(b.db.QueryContext(t.Context(), "SELECT n FROM totals")))
		require.Empty(t, w.take())
	})
}

// withShortTimeout adds a timeout to ctx, so that a statement that waits for its own transaction fails instead of
// hanging.
func withShortTimeout(t *testing.T, ctx context.Context) context.Context {
	ctx, cancel := context.WithTimeout(ctx, 20*time.Second)
	t.Cleanup(cancel)
	return ctx
}

func TestReadsDoNotWaitForTheirOwnTransaction(t *testing.T) {
	for name, use := range protections {
		t.Run(name, func(t *testing.T) {
			inEachBank(t, func(t *testing.T, b *bank) {
				w := use(b, t, datasource.Config{})
				ctx, end := b.begin(t)
				defer end()
				ctx = withShortTimeout(t, ctx)
				tx, err := b.db.BeginTx(ctx, nil)
				require.NoError(t, err)
				defer tx.Rollback()
				run(ctx, t, tx, "SELECT n FROM account WHERE id = 2")
				run(ctx, t, tx, "UPDATE account SET n = 0 WHERE id = 1")
				for _, text := range []string{"SELECT SUM(n) FROM account WHERE id IN (1, 2)", "SELECT (SELECT SUM(n) FROM account WHERE owner = 1)"} {
					require.Equal(t, "300", resultOf(b.db.QueryContext(ctx, text)), text)
				}
				if b.driver == "pgx" {
					run(ctx, t, b.db, "UPDATE account SET n = 0 WHERE id = 2")
				}
				require.NoError(t, tx.Commit())
				require.Empty(t, w.take())
			})
		})
	}
}

func TestTheFallbackKeepsTransactionsReadOnly(t *testing.T) {
	inEachBank(t, func(t *testing.T, b *bank) {
		w := b.useFallback(t, fallbackMode{}, datasource.Config{})
		ctx, end := b.begin(t)
		defer end()
		ctx = withShortTimeout(t, ctx)
		const read = "SELECT n FROM account WHERE code = 1"
		snapshot, err := b.db.BeginTx(ctx, &sql.TxOptions{ReadOnly: true, Isolation: sql.LevelRepeatableRead})
		require.NoError(t, err)
		defer snapshot.Rollback()
		require.Equal(t, "100", resultOf(snapshot.QueryContext(ctx, read)))
		run(ctx, t, b.db, "UPDATE account SET n = 0 WHERE id = 1")
		require.Equal(t, "100", resultOf(snapshot.QueryContext(ctx, read)))
		require.Len(t, w.take(), 1)
		if b.driver == "sqlite" {
			return
		}
		current, err := b.db.BeginTx(ctx, &sql.TxOptions{ReadOnly: true, Isolation: sql.LevelReadCommitted})
		require.NoError(t, err)
		defer current.Rollback()
		require.Equal(t, "200", resultOf(current.QueryContext(ctx, "SELECT n FROM account WHERE code = 2")))
		require.Equal(t, "a1 a2", b.locked(ctx))
	})
}

func TestTwoTransactionsCanCheckAndThenInsert(t *testing.T) {
	for _, s := range servers[1:] { // SQLite has one writer at a time
		for name, use := range protections {
			t.Run(s.name+"/"+name, func(t *testing.T) {
				b := openBank(t, testDatabase{s.name, s.driver, s.dsn(t)}, servertest.Start(t))
				use(b, t, datasource.Config{})
				var inserts []func()
				for id := 6; id <= 7; id++ {
					ctx, end := b.begin(t)
					defer end()
					ctx = withShortTimeout(t, ctx)
					tx, err := b.db.BeginTx(ctx, nil)
					require.NoError(t, err)
					defer tx.Rollback()
					for _, check := range []string{"SELECT n FROM account WHERE id = %d", "SELECT n FROM account WHERE code = %d", "SELECT EXISTS (SELECT 1 FROM account WHERE code = %d)"} {
						run(ctx, t, tx, fmt.Sprintf(check, id))
					}
					inserts = append(inserts, func() { run(ctx, t, tx, fmt.Sprintf("INSERT INTO account VALUES (%d, %[1]d, NULL, 0, 0)", id)) })
				}
				for _, insert := range inserts {
					insert()
				}
			})
		}
	}
}

func TestTheFallbackLeavesOutPendingDebitsWithoutWaiting(t *testing.T) {
	b := openBank(t, testDatabase{"SQLite", "sqlite", testenv.SQLite(t)}, servertest.Start(t))
	w := b.useFallback(t, fallbackMode{"account.n", true}, datasource.Config{LockWait: time.Second})
	for range 2 {
		ctx, end := b.begin(t)
		defer end()
		run(ctx, t, b.db, "UPDATE account SET n = n - 1 WHERE id = 1")
		require.Equal(t, "99", resultOf(b.db.QueryContext(ctx, "SELECT n FROM account WHERE id = 1")))
	}
	require.Empty(t, w.take())
}

func TestTheFallbackRunsQueriesAfterTheEndAndBeyondTheLimits(t *testing.T) {
	b := openBank(t, testDatabase{"SQLite", "sqlite", testenv.SQLite(t)}, servertest.Start(t))
	w := b.useFallback(t, fallbackMode{}, datasource.Config{})
	ctx, end := b.begin(t)
	for id := range 1010 {
		run(ctx, t, b.db, fmt.Sprint("SELECT n FROM account WHERE id = ", id))
	}
	require.Len(t, strings.Fields(b.locked(ctx)), 1000)
	require.Len(t, w.take(), 1)
	end()

	ctx, end = b.begin(t)
	end()
	late := xid.NewContext(t.Context(), xid.FromContext(ctx))
	require.Equal(t, "ann", resultOf(b.db.QueryContext(late, "SELECT name FROM owner WHERE id = 1")))
	require.Empty(t, w.take())
}

// The query fails at its last row, so the earlier rows arrive only if the result is streamed.
func TestALargeResultIsStreamed(t *testing.T) {
	const rows, query = 100_100, "SELECT 1 / (100101 - g) FROM pg_fees, generate_series(1, 100101) AS g"
	b := openBank(t, testDatabase{"PostgreSQL", "pgx", testenv.PostgreSQL(t)}, servertest.Start(t))
	b.useDefaults(t)
	pool, err := qiaopgx.Open(t.Context(), newRM(t, b.nodes[0]), datasource.Config{DSN: b.dsn})
	require.NoError(t, err)
	defer pool.Close()
	ctx, end := b.begin(t)
	defer end()
	count := func(result interface{ Next() bool }, err error) (n int) {
		require.NoError(t, err)
		for result.Next() {
			n++
		}
		return n
	}
	require.Equal(t, rows, count(b.db.QueryContext(ctx, query)))
	require.Equal(t, rows, count(pool.Query(ctx, query)))
}

func TestAnAnswerThatIsNotDecidedFails(t *testing.T) {
	inEachBank(t, func(t *testing.T, b *bank) {
		b.use(t, datasource.Config{LockWait: 50 * time.Millisecond})
		const missesOne = "UPDATE account SET version = 1 WHERE id IN (1, 2) AND n > 0"
		holder, rollBack := b.begin(t)
		run(holder, t, b.db, "UPDATE account SET n = 0 WHERE id = 1")
		run(holder, t, b.db, "INSERT INTO pg_fees VALUES (2)")
		ctx, end := b.begin(t)
		defer end()
		inTx := func(statements ...string) error {
			tx, err := b.db.BeginTx(ctx, nil)
			require.NoError(t, err)
			for _, statement := range statements {
				_, err = tx.ExecContext(ctx, statement)
			}
			_ = tx.Commit() // a careless program
			return err
		}
		for statement, table := range map[string]string{
			"UPDATE account SET version = 1 WHERE id = 1 AND n > 0": "account", missesOne: "account", "INSERT INTO pg_fees VALUES (2)": "pg_fees",
		} {
			for _, err := range []error{autocommit(statement)(ctx, b.db), inTx(statement), inTx("SELECT 1", statement)} {
				require.ErrorIs(t, err, rm.ErrLockConflict, statement)
				require.ErrorContains(t, err, "table "+table, statement)
			}
		}
		require.Equal(t, "0", resultOf(b.db.QueryContext(t.Context(), "SELECT SUM(version) FROM account")))
		rollBack()
		run(ctx, t, b.db, missesOne)
		require.Equal(t, "2", resultOf(b.db.QueryContext(t.Context(), "SELECT SUM(version) FROM account")))
	})
}

// coordinatorWithoutProofs is a coordinator that knows which transaction holds a row, but not how long a row has been
// free.
type coordinatorWithoutProofs struct{ rm.Coordinator }

func TestAnAnswerThatNobodyCanProveStands(t *testing.T) {
	b := openBank(t, testDatabase{"PostgreSQL", "pgx", testenv.PostgreSQL(t)}, servertest.Start(t))
	db, err := datasource.Open(t.Context(), coordinatorWithoutProofs{newRM(t, b.nodes[0])}, datasource.Config{Driver: b.driver, DSN: b.dsn, Log: slog.New(slog.DiscardHandler)})
	require.NoError(t, err)
	defer db.Close()
	ctx, end := b.begin(t)
	defer end()
	tx, err := db.BeginTx(ctx, nil)
	require.NoError(t, err)
	defer tx.Rollback()
	run(ctx, t, tx, "SELECT 1")
	_, err = tx.ExecContext(ctx, "INSERT INTO pg_fees VALUES (2), (2)")
	require.ErrorContains(t, err, "23505")
	require.NotErrorIs(t, err, rm.ErrLockConflict)
}
