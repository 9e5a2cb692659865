package isolation

import (
	"cmp"
	"context"
	"database/sql"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/datasource"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/rm"
	"github.com/qiao-tx/qiao/rm/tcc"
	"github.com/qiao-tx/qiao/server/operator"
	"github.com/qiao-tx/qiao/server/servertest"
	"github.com/qiao-tx/qiao/tm"
)

// These tests are about the fallback: how queries are protected if the coordinator does not track reads.

// untracked hides a coordinator's tracking of reads. Without shares, it stands for nodes that share a SQL or Redis
// store. With shares, the debits of a counter still share their row's lock.
type untracked struct {
	rm.Coordinator
	shares bool
	// statusRequests may be nil. A statement sends such requests while it waits for rows that it does not lock.
	statusRequests *atomic.Int32
}

func (c untracked) Status(ctx context.Context, x string) (protocol.GlobalStatus, error) {
	if c.statusRequests != nil {
		c.statusRequests.Add(1)
	}
	return c.Coordinator.(interface {
		Status(context.Context, string) (protocol.GlobalStatus, error)
	}).Status(ctx, x)
}

func (c untracked) Unwrap() rm.Coordinator                  { return c.Coordinator }
func (c untracked) SharesLocks(context.Context) bool        { return c.shares }
func (untracked) TracksReads(context.Context) (bool, error) { return false, nil }

func (untracked) CheckRead(context.Context, string, string, string, ext.CheckDecided, ext.CheckRead) (ext.Decided, ext.ReadChecked, error) {
	return ext.Decided{}, ext.ReadChecked{}, errors.ErrUnsupported
}

func (untracked) CheckWrites(context.Context, string, string, ext.CheckWrites) (*ext.StaleWrite, error) {
	return nil, errors.ErrUnsupported
}

// fallbackMode says which counters a data source declares, and whether its coordinator shares locks.
type fallbackMode struct {
	counters string
	shares   bool
}

var fallbackModes = map[string]fallbackMode{
	"ordinary": {}, "exclusive": {"account.n, wallet.n", false}, "shared": {"account.n, wallet.n", true},
}

// useFallback replaces b.db with a data source whose coordinator does not track reads. The result does
// not include the warning about the fallback itself.
func (b *bank) useFallback(t *testing.T, mode fallbackMode, cfg datasource.Config) *warnings {
	cfg.Counters = mode.counters
	w := b.useCoordinator(t, untracked{newRM(t, b.nodes[0]), mode.shares, &b.statusRequests}, cfg)
	ctx, end := b.begin(t)
	defer end()
	run(ctx, t, b.db, "SELECT 1 FROM pg_fees")
	require.Len(t, w.take(), 1)
	return w
}

// inEachFallback runs a test on one database of each kind, for each of the named modes. The bank has the table wallet.
func inEachFallback(t *testing.T, modes string, test func(t *testing.T, b *bank, mode fallbackMode)) {
	for name := range strings.FieldsSeq(modes) {
		for _, s := range servers {
			if s.name == "MySQL" { // MariaDB takes the same paths
				continue
			}
			t.Run(name+"/"+s.name, func(t *testing.T) {
				t.Parallel()
				b := openBank(t, testDatabase{s.name, s.driver, s.dsn(t)}, servertest.Start(t))
				run(t.Context(), t, b.plain, createWallet)
				test(t, b, fallbackModes[name])
			})
		}
	}
}

// fallbackReplica is like replica, for the fallback. Its statements hardly wait for locks.
func (b *bank) fallbackReplica(t *testing.T, mode fallbackMode) *sql.DB {
	cfg := datasource.Config{Driver: b.driver, DSN: b.dsn, LockWait: time.Millisecond, BusyWait: patience, Counters: mode.counters}
	cfg.Log = slog.New(slog.DiscardHandler)
	db, err := datasource.Open(t.Context(), untracked{Coordinator: newRM(t, b.nodes[0]), shares: mode.shares}, cfg)
	require.NoError(t, err)
	t.Cleanup(func() { assert.NoError(t, db.Close()) })
	return db
}

// snapshot begins a read-only local transaction. If started is true, it also runs a query that starts the snapshot.
func (b *bank) snapshot(ctx context.Context, t *testing.T, started bool) *sql.Tx {
	tx, err := b.db.BeginTx(ctx, &sql.TxOptions{ReadOnly: true, Isolation: sql.LevelRepeatableRead})
	require.NoError(t, err)
	if started {
		run(datasource.AllowDirty(ctx), t, tx, "SELECT * FROM pg_fees")
	}
	return tx
}

// allWays adds read-only local transactions to writableWays.
func (b *bank) allWays(t *testing.T, text string, args ...any) map[string]func(context.Context) string {
	ways := b.writableWays(t, text, args...)
	delete(ways, "prepared")
	for way, started := range map[string]bool{"first, read-only": false, "later, read-only": true} {
		ways[way] = func(ctx context.Context) string {
			tx := b.snapshot(ctx, t, started)
			defer tx.Rollback()
			return resultOf(tx.QueryContext(ctx, text, args...))
		}
	}
	return ways
}

func TestTheFallbackGivesThePlainResultWithLocks(t *testing.T) {
	inEachFallback(t, "ordinary shared", func(t *testing.T, b *bank, mode fallbackMode) {
		w := b.useFallback(t, mode, datasource.Config{})
		b.createFunctions(t)
		for _, q := range queries {
			hasClause := strings.Contains(q.text, " FOR ") || strings.Contains(q.text, " LOCK ")
			if hasClause || (q.drivers != "" && !strings.Contains(q.drivers, b.driver)) {
				continue
			}
			text, args := b.withArguments(q.text)
			want := resultOf(b.plain.QueryContext(t.Context(), text, args...))
			for way, query := range b.allWays(t, text, args...) {
				ctx, end := b.begin(t)
				assert.Equal(t, want, query(ctx), "%s: %s", way, text)
				if q.locks != refused {
					assert.Subset(t, strings.Fields(b.locked(ctx)), strings.Fields(q.locks), "%s: %s", way, text)
				}
				end()
			}
			assert.Empty(t, w.take(), text)
		}
	})
}

func TestTheFallbackReturnsNoValueThatIsRolledBack(t *testing.T) {
	inEachFallback(t, "ordinary shared", func(t *testing.T, b *bank, mode fallbackMode) {
		w := b.useFallback(t, mode, datasource.Config{})
		cases := slices.Concat(undecidedReads, [][3]string{
			{"UPDATE account SET version = 7 WHERE id = 3", "SELECT version FROM account WHERE id = 3", "0"},
			{"UPDATE account SET n = n - 1 WHERE id = 3", "SELECT n FROM account WHERE id = 3", "300"},
		})
		if b.driver != "sqlite" {
			cases = append(cases, [3]string{"UPDATE account SET owner = 1 WHERE id = 3", "SELECT n FROM owned ORDER BY n", "100 200"})
		}
		for _, c := range cases {
			for way, query := range b.allWays(t, c[1]) {
				if b.driver == "pgx" && way == "later, repeatable read" { // PostgreSQL aborts the transaction
					continue
				}
				holder := b.hold(t, c[0])
				reader, end := b.begin(t)
				read := make(chan string, 1)
				go func() { read <- query(reader) }()
				b.awaitWaitingOr(t, xid.FromContext(reader), read)
				require.NoError(t, holder.Rollback(t.Context()))
				assert.Equal(t, c[2], <-read, "%s: %s", way, c)
				end()
			}
		}
		assert.Empty(t, w.take())
	})
}

// awaitWaitingOr waits until the transaction x waits for a row, or has sent its result.
func (b *bank) awaitWaitingOr(t *testing.T, x string, result chan string) {
	const requestsOfAWait = 5
	b.statusRequests.Store(0)
	require.Eventually(t, func() bool {
		waits, _ := (&operator.Client{Server: b.nodes[0]}).Waits(t.Context())
		return len(result) > 0 || b.statusRequests.Load() >= requestsOfAWait ||
			slices.ContainsFunc(waits.Items, func(w operator.Wait) bool { return w.XID == x })
	}, patience, 5*time.Millisecond)
}

// Where the coordinator's memory would refuse a save, the fallback keeps the other transaction from making its change.
func TestTheFallbackBlocksChangesOfValuesThatWereRead(t *testing.T) {
	inEachFallback(t, "ordinary exclusive shared", func(t *testing.T, b *bank, mode fallbackMode) {
		w := b.useFallback(t, mode, datasource.Config{})
		replica := b.fallbackReplica(t, mode)
		fill := b.newWallet(t, 1)
		cases := map[[2]string]bool{
			{load, debit}: true,
			{"SELECT note FROM wallet WHERE id = #", "UPDATE wallet SET note = note - 1 WHERE id = #"}: true,
		}
		for _, c := range overwrites {
			if c.refused {
				cases[[2]string{c.read, c.other}] = true
			}
		}
		for c := range cases {
			for way, query := range b.allWays(t, fill(c[0])) {
				reader, endReader := b.begin(t)
				writer, endWriter := b.begin(t)
				query(reader)
				assert.ErrorIs(t, inLocalTx(fill(c[1]))(writer, replica), rm.ErrLockConflict, "%s: %s", way, c)
				endWriter()
				endReader()
			}
		}
		assert.Empty(t, w.take())
	})
}

const debit = "UPDATE wallet SET n = n - 1 WHERE id = #"

func inAutocommit(statements string) sale {
	return func(ctx context.Context, db *sql.DB) error {
		for statement := range strings.SplitSeq(statements, ";") {
			if _, err := db.ExecContext(ctx, statement); err != nil {
				return err
			}
		}
		return nil
	}
}

func TestTheFallbackRefusesOnlyStaleOverwrites(t *testing.T) {
	inEachFallback(t, "ordinary exclusive", func(t *testing.T, b *bank, mode fallbackMode) {
		w := b.useFallback(t, mode, datasource.Config{})
		id := 100
		for _, write := range []func(string) sale{inLocalTx, inAutocommit} {
			for _, c := range overwrites {
				for _, own := range []bool{false, true} {
					if own && !c.refused {
						continue
					}
					id++
					fill := b.newWallet(t, id)
					ctx, end := b.begin(t)
					run(ctx, t, b.db, fill(c.read))
					// The writer is a program without Qiao, or another service in the same transaction.
					writer := map[bool]*sql.DB{false: b.plain, true: b.usual}[own]
					if c.other != "" {
						require.NoError(t, inAutocommit(fill(c.other))(ctx, writer))
					}
					err := write(fill(c.write))(ctx, b.db)
					// As with the coordinator's memory, a second load counts after such a writer.
					reloads := strings.HasPrefix(c.write, load+";")
					onlyLocks := mode.counters == "" && (strings.Contains(c.read, "DISTINCT") || strings.Contains(c.read, "count(*)"))
					if c.refused && !own && !reloads && !onlyLocks {
						assert.ErrorIs(t, err, rm.ErrLockConflict, c)
					} else {
						assert.NoError(t, err, "own %v: %v", own, c)
					}
					end()
				}
			}
		}
		assert.Empty(t, w.take())
	})
}

func TestTheFallbackAcceptsASaveAfterItsOwnTCCAction(t *testing.T) {
	inEachFallback(t, "ordinary", func(t *testing.T, b *bank, mode fallbackMode) {
		b.useFallback(t, mode, datasource.Config{})
		b.newWallet(t, 101)
		nothing := func(context.Context, int) error { return nil }
		reserve, err := tcc.Register(t.Context(), newRM(t, b.nodes[0]), tcc.Action[int]{
			Name: "reserve", Confirm: nothing, Cancel: nothing,
			Try: func(ctx context.Context, _ int) error {
				return inAutocommit("UPDATE wallet SET n = 1 WHERE id = 101")(datasource.AllowLocal(ctx), b.usual)
			},
		})
		require.NoError(t, err)
		ctx, end := b.begin(t)
		defer end()
		run(ctx, t, b.db, "SELECT n FROM wallet WHERE id = 101")
		require.NoError(t, reserve.Try(ctx, 0))
		assert.NoError(t, inAutocommit("UPDATE wallet SET n = 2 WHERE id = 101")(ctx, b.db))
	})
}

func TestTheFallbackRecognizesItsOwnValuesOfEveryType(t *testing.T) {
	inEachFallback(t, "ordinary", func(t *testing.T, b *bank, mode fallbackMode) {
		var columns, values []string
		for i, c := range typedValues[b.driver] {
			columns = append(columns, fmt.Sprintf("c%d %s", i, c[0]))
			values = append(values, c[1])
		}
		run(t.Context(), t, b.plain, "CREATE TABLE typed (id INT PRIMARY KEY, "+strings.Join(columns, ", ")+")")
		run(t.Context(), t, b.plain, "INSERT INTO typed VALUES (1, "+strings.Join(values, ", ")+")")
		b.useFallback(t, mode, datasource.Config{})
		ctx, end := b.begin(t)
		defer end()
		run(ctx, t, b.db, "SELECT * FROM typed")
		for i, c := range typedValues[b.driver] {
			run(ctx, t, b.usual, fmt.Sprintf("UPDATE typed SET c%d = %s", i, c[2]))
			assert.NoError(t, autocommit(fmt.Sprintf("UPDATE typed SET c%d = %s", i, c[1]))(ctx, b.db), c[0])
		}
	})
}

func TestTheFallbackLeavesCountersSharedAndProtectsTheirSaves(t *testing.T) {
	inEachFallback(t, "shared", func(t *testing.T, b *bank, mode fallbackMode) {
		w := b.useFallback(t, mode, datasource.Config{})
		replica := b.fallbackReplica(t, mode)
		const price = "SELECT note FROM wallet WHERE id = #"
		for id, c := range []struct {
			elsewhere string
			here      func(string) sale
			order     string
		}{
			{"SELECT 1", inAutocommit, price + ";" + load + ";" + debit},
			{"SELECT 1", inLocalTx, price + ";" + debit + ";" + load},
			{"SELECT 1", inLocalTx, debit + ";" + load},
			{debit, inAutocommit, load},
		} {
			fill := b.newWallet(t, id+1)
			debitor := b.hold(t)
			first := xid.NewContext(t.Context(), debitor.XID())
			second, endSecond := b.begin(t)
			for _, ctx := range []context.Context{first, second} {
				run(ctx, t, replica, fill(c.elsewhere))
				require.NoError(t, c.here(fill(c.order))(withShortTimeout(t, ctx), b.db), c.order)
			}
			require.NoError(t, debitor.Commit(t.Context()))
			assert.ErrorContains(t, inAutocommit(fill(load+";"+save))(second, b.db), "column n of row wallet", c.order)
			assert.NoError(t, inAutocommit(fill(load+";"+save))(second, b.db), "a new load helps")
			endSecond()
		}
		assert.Empty(t, w.take())
	})
}

func TestTheFallbackKeepsACommittedSnapshot(t *testing.T) {
	inEachFallback(t, "ordinary", func(t *testing.T, b *bank, mode fallbackMode) {
		w := b.useFallback(t, mode, datasource.Config{})
		earlier := b.hold(t, "UPDATE account SET n = 7 WHERE id = 1")
		ctx, end := b.begin(t)
		defer end()
		tx := b.snapshot(ctx, t, true)
		defer tx.Rollback()
		require.NoError(t, earlier.Commit(t.Context()))
		require.NoError(t, b.hold(t, "UPDATE account SET n = 8 WHERE id = 2").Commit(t.Context()))
		assert.Equal(t, "7", resultOf(tx.QueryContext(ctx, "SELECT n FROM account WHERE id = 1")))
		assert.Empty(t, w.take())
		assert.Equal(t, "200", resultOf(tx.QueryContext(ctx, "SELECT n FROM account WHERE id = 2")))
		assert.Len(t, w.take(), 1)
		assert.ErrorContains(t, autocommit("UPDATE account SET n = 201 WHERE id = 2")(ctx, b.db), "column n of row account:2")
	})
}

func TestTheFallbackReadsItsOwnDebitInASnapshot(t *testing.T) {
	inEachFallback(t, "exclusive", func(t *testing.T, b *bank, mode fallbackMode) {
		w := b.useFallback(t, mode, datasource.Config{})
		ctx, end := b.begin(t)
		defer end()
		tx, err := b.db.BeginTx(ctx, &sql.TxOptions{Isolation: sql.LevelRepeatableRead})
		require.NoError(t, err)
		defer tx.Rollback()
		run(ctx, t, tx, "UPDATE account SET n = n - 1 WHERE id = 1")
		assert.Equal(t, "99", resultOf(tx.QueryContext(ctx, "SELECT n FROM account WHERE id = 1")))
		run(ctx, t, tx, "UPDATE account SET n = 109 WHERE id = 1")
		assert.NoError(t, tx.Commit())
		assert.Empty(t, w.take())
	})
}

func TestTheFallbackChecksQueriesBeyondTheLimitOfBranches(t *testing.T) {
	b := openBank(t, testDatabase{"SQLite", "sqlite", testenv.SQLite(t)}, servertest.Start(t))
	run(t.Context(), t, b.plain, createWallet)
	w := b.useFallback(t, fallbackModes["ordinary"], datasource.Config{})
	ctx, end := b.begin(t)
	defer end()
	for id := range 1000 {
		run(ctx, t, b.db, fmt.Sprint("SELECT id FROM pg_fees WHERE id = ", id))
	}
	for _, c := range undecidedReads {
		holder := b.hold(t, c[0])
		read := make(chan string, 1)
		go func() { read <- resultOf(b.db.QueryContext(ctx, c[1])) }()
		b.awaitWaitingOr(t, xid.FromContext(ctx), read)
		require.NoError(t, holder.Rollback(t.Context()))
		assert.Equal(t, c[2], <-read, c)
	}
	require.NoError(t, b.hold(t, "UPDATE account SET n = 7 WHERE id = 3").Commit(t.Context()))
	assert.ErrorContains(t, autocommit("UPDATE account SET n = 301 WHERE id = 3")(ctx, b.db), "column n of row account:3")
	assert.Len(t, strings.Fields(b.locked(ctx)), 1000)
	assert.Contains(t, strings.Join(w.take(), ""), "1000 queries")
}

func TestAWriteCopiesNoUndecidedValueFromATableWithCounters(t *testing.T) {
	const copyVersion = "INSERT INTO pg_fees SELECT version + 10 FROM account WHERE code = 1"
	inEachBank(t, func(t *testing.T, b *bank) {
		b.use(t, datasource.Config{Counters: "account.n"})
		for _, write := range []func(string) sale{inLocalTx, inAutocommit} {
			holder := b.hold(t, "UPDATE account SET version = 7 WHERE id = 1")
			ctx, end := b.begin(t)
			done := make(chan string, 1)
			go func() { done <- fmt.Sprint(write(copyVersion)(ctx, b.db)) }()
			b.awaitWaitingOr(t, xid.FromContext(ctx), done)
			require.NoError(t, holder.Rollback(t.Context()))
			assert.Equal(t, "<nil>", <-done)
			assert.Equal(t, "10", resultOf(b.plain.QueryContext(t.Context(), "SELECT MAX(id) FROM pg_fees")))
			assert.Empty(t, b.locked(ctx))
			end()
		}
		defer b.hold(t, "UPDATE account SET n = n - 1 WHERE id = 1").Rollback(t.Context())
		ctx, end := b.begin(t)
		defer end()
		run(withShortTimeout(t, ctx), t, b.db, copyVersion)
	})
}

func TestAQueryWithSideEffectsSharesARowWithDebits(t *testing.T) {
	b := openBank(t, testDatabase{"PostgreSQL", "pgx", testenv.PostgreSQL(t)}, servertest.Start(t))
	run(t.Context(), t, b.plain, "CREATE SEQUENCE s")
	b.use(t, datasource.Config{Counters: "account.n", LockWait: time.Millisecond})
	defer b.hold(t, "UPDATE account SET version = 7 WHERE id = 2").Rollback(t.Context())
	pending := b.hold(t, "UPDATE account SET n = n - 1 WHERE id = 1")
	ctx, end := b.begin(t)
	defer end()
	assert.ErrorIs(t, autocommit("SELECT nextval('s'), version FROM account WHERE id = 2")(ctx, b.db), rm.ErrLockConflict)
	assert.Equal(t, "1 0", resultOf(b.db.QueryContext(ctx, "SELECT nextval('s'), version FROM account WHERE id = 1")))
	assert.Equal(t, "2 99", resultOf(b.db.QueryContext(ctx, "SELECT nextval('s'), n FROM account WHERE id = 1")))
	require.NoError(t, pending.Rollback(t.Context()))
	assert.ErrorContains(t, autocommit("UPDATE account SET n = 109 WHERE id = 1")(ctx, b.replica(t)), "column n of row account:1")
}

// sellAndEdit runs orders of one product beside edits that load and save it. Nothing is retried, so nothing may fail.
func (b *bank) sellAndEdit(t *testing.T) {
	const sellers, rounds = 6, 5
	var all sync.WaitGroup
	repeat := func(work func(ctx context.Context) error) {
		for i := range rounds {
			outcome := map[bool]error{true: errDeclined}[i == 2]
			err := b.tm.Run(t.Context(), tm.Options{Timeout: patience}, func(ctx context.Context) error { return cmp.Or(work(ctx), outcome) })
			assert.ErrorIs(t, err, outcome)
		}
	}
	for i := range sellers {
		way := []func(string) sale{inAutocommit, inLocalTx}[i%2]
		order := way("SELECT version FROM account WHERE id = 1;UPDATE account SET n = n - 1 WHERE id = 1 AND n >= 1")
		all.Go(func() { repeat(func(ctx context.Context) error { return order(ctx, b.db) }) })
	}
	repeat(func(ctx context.Context) error {
		var n, version int
		if err := b.db.QueryRowContext(ctx, "SELECT n, version FROM account WHERE id = 1").Scan(&n, &version); err != nil {
			return err
		}
		return autocommit(fmt.Sprintf("UPDATE account SET n = %d, version = %d WHERE id = 1", n, version+1))(ctx, b.usual)
	})
	all.Wait()
	assert.Equal(t, fmt.Sprint(100-sellers*(rounds-1), rounds-1), resultOf(b.db.QueryContext(t.Context(), "SELECT n, version FROM account WHERE id = 1")))
}

func TestTheFallbackKeepsTheStockOfAProductThatIsEdited(t *testing.T) {
	inEachFallback(t, "exclusive shared", func(t *testing.T, b *bank, mode fallbackMode) {
		w := b.useFallback(t, mode, datasource.Config{BusyWait: patience})
		b.sellAndEdit(t)
		assert.Empty(t, w.take())
	})
	t.Run("beside an outsider", func(t *testing.T) {
		b := openBank(t, testDatabase{"MariaDB", "mysql", testenv.MariaDB(t)}, startBesideAnOutsider(t)[0])
		b.use(t, datasource.Config{Counters: "account.n"})
		b.sellAndEdit(t)
	})
}

// withoutExtensions hides all optional interfaces of a coordinator, as Seata's server lacks them.
type withoutExtensions struct {
	rm.Coordinator
	// refusals counts the registrations that have met a lock.
	refusals *atomic.Int32
}

func (c withoutExtensions) RegisterBranch(ctx context.Context, r rm.Registration) (int64, error) {
	r.Wait = 0
	id, err := c.Coordinator.RegisterBranch(ctx, r)
	if errors.Is(err, rm.ErrLockConflict) {
		c.refusals.Add(1)
	}
	return id, err
}

func TestAQueryOfACounterOutwaitsARollbackWithoutAQueue(t *testing.T) {
	b := openBank(t, testDatabase{"MariaDB", "mysql", testenv.MariaDB(t)}, servertest.Start(t))
	c := withoutExtensions{newRM(t, b.nodes[0]), new(atomic.Int32)}
	b.useCoordinator(t, c, datasource.Config{Counters: "account.n"})
	ctx, end := b.begin(t)
	run(ctx, t, b.db, "SELECT n FROM account")
	end()
	for way, query := range b.allWays(t, "SELECT n FROM account WHERE id = 3") {
		holder := b.hold(t, updateAccount)
		reader, end := b.begin(t)
		read := make(chan string, 1)
		c.refusals.Store(0)
		go func() { read <- query(reader) }()
		require.Eventually(t, func() bool { return c.refusals.Load() > 1 || len(read) > 0 }, patience, time.Millisecond)
		require.NoError(t, holder.Rollback(t.Context()))
		assert.Equal(t, "300", <-read, way)
		end()
	}
}
